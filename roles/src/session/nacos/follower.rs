//! Whoever on this core reads services as plain JSON: lists are handed to it, and nothing goes over a wire for that.

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::model::version::DatumVersion;
use rollcall_core::session::request::Request;
use rollcall_io::net::EndedBy;

use super::{Connection, Nacos};

/// A list on its way to a reader.
pub(crate) struct List {
    /// By which the session knows that it was taken.
    pub(super) number: u32,
    pub(crate) version: DatumVersion,
    pub(crate) json: Bytes,
    /// For which registrations of the reader it is.
    pub(crate) register_ids: Vec<RegisterId>,
}

/// Where lists go.
pub(crate) trait Lists {
    /// The newest of a service. True if it is taken at once, and the next may come.
    fn put(&self, list: List) -> bool;
    /// There will be no more.
    fn end(&self);
}

/// Somebody who follows any number of services.
pub(crate) struct Follower {
    nacos: Rc<Nacos>,
    connection: Rc<Connection>,
}

impl Follower {
    /// One of this core, that is known to operators by an address.
    pub(crate) fn new(
        nacos: &Rc<Nacos>,
        address: SocketAddr,
        lists: Rc<dyn Lists>,
    ) -> Result<Self, String> {
        let connection = nacos.visit((address, address), None)?;
        connection.reader.replace(Some(lists));
        Ok(Self {
            nacos: Rc::clone(nacos),
            connection,
        })
    }

    /// Begins to follow a service, or ends that.
    pub(crate) fn follow(&self, service: &DataInfoId, id: &RegisterId, registers: bool) {
        let declared = self.nacos.declared(&self.connection, service, id.clone());
        let request = Request::Plain {
            declared,
            registers,
        };
        // Whoever waits for a list that never comes has a bound of its own.
        drop(self.nacos.ask(&self.connection, request));
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.connection.line.cut(EndedBy::Peer);
    }
}

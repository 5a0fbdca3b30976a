//! The queries that one node's admin server sends to another node.
//!
//! They are separate from the code that answers them because the `Node` trait sends them. They are
//! serialized on peer links, so the order of variants and fields is fixed.

use std::net::SocketAddr;

use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::dns::Sought;
use serde::{Deserialize, Serialize};

/// What one node asks of another for somebody who asked it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Digest {
    /// Who registered for a service on the connections of that node.
    Registrations(Kinds, DataInfoId),
    /// A service with all its publishers, if it lies there.
    Datum(DataInfoId),
    /// The names of the services that lie there and have publishers, of the group of this one.
    Services(DataInfoId),
    /// What the console shows of it.
    Console(Survey),
    /// What lies there that these names may mean.
    Named(Vec<Sought>),
}

/// Which kinds of registrations are asked for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Kinds {
    pub(super) subscribers: bool,
    pub(super) watchers: bool,
    pub(super) publishers: bool,
}

/// What is asked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Survey {
    /// Which services there are.
    Services(Search),
    /// Who publishes one, and who subscribes to it.
    Service(DataInfoId),
    /// Who is connected.
    Connections(Wanted),
    /// Which services change most, with this in their names.
    Busiest(String),
    /// How many clients subscribe to each of these.
    Followed(Vec<DataInfoId>),
    /// How busy its cores are.
    Load,
}

/// Which services are meant.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Search {
    /// What stands in their names, in any case.
    pub(super) named: String,
    /// Only those behind this one.
    pub(super) after: String,
}

/// Which connections are meant; what is empty means all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Wanted {
    /// An address, with or without port, or how it begins.
    pub(super) address: String,
    /// All of it, or what stands in it in any case.
    pub(super) app: Text,
    pub(super) zone: String,
    pub(super) protocol: String,
    /// Only those behind this one.
    pub(super) after: Option<SocketAddr>,
}

/// A text to look for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Text {
    Part(String),
    Whole(String),
}

impl Default for Text {
    fn default() -> Self {
        Self::Part(String::new())
    }
}

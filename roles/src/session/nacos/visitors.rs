//! Clients that hold no connection: to the session each is one, for as long as somebody here answers for it.

use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::rc::Rc;

use rollcall_core::limits;
use rollcall_core::protocol::nacos::datagram;
use rollcall_io::datagrams::Datagrams;
use rollcall_io::executor::rt;
use rollcall_io::grpc::Service as _;
use rollcall_io::net::{EndedBy, Place};

use super::{Connection, Ends, Heard, Nacos};

/// Longest word by which a client takes a datagram.
const ACKNOWLEDGEMENT_BYTES_MAX: usize = 256;

impl Nacos {
    /// Has the session know a client that holds no connection. What it is told goes by datagram, if it takes any.
    pub(super) fn visit(
        self: &Rc<Self>,
        (peer, local): Ends,
        datagrams: Option<Datagrams>,
    ) -> Result<Rc<Connection>, String> {
        let place = Place::take(&self.admission, peer.ip()).map_err(|it| it.to_string())?;
        {
            let mut visitors = self.visitors.borrow_mut();
            let of_address = visitors.entry(peer.ip()).or_default();
            if *of_address >= limits::NACOS_VISITORS_PER_ADDRESS_MAX {
                return Err(format!(
                    "too many HTTP clients from {}: limit is {of_address}",
                    peer.ip()
                ));
            }
            *of_address += 1;
        }
        let connection = self.opened(peer, local, Rc::default());
        connection.datagrams.replace(datagrams.map(Rc::new));
        let (nacos, visitor) = (Rc::clone(self), Rc::clone(&connection));
        rt::spawn(async move {
            let ended_by = nacos.attend(&visitor).await;
            visitor.line.cut(ended_by);
            nacos.closed(&visitor, ended_by);
            nacos.forget(peer.ip());
            drop(place);
        });
        Ok(connection)
    }

    fn forget(&self, address: IpAddr) {
        let mut visitors = self.visitors.borrow_mut();
        if let Entry::Occupied(mut of_address) = visitors.entry(address) {
            *of_address.get_mut() -= 1;
            if *of_address.get() == 0 {
                of_address.remove();
            }
        }
    }

    /// Hears what a client without a connection takes of what it is told, until it is forgotten.
    async fn attend(&self, visitor: &Rc<Connection>) -> EndedBy {
        let datagrams = visitor.datagrams.borrow().clone();
        let mut answer = [0; ACKNOWLEDGEMENT_BYTES_MAX];
        loop {
            let answer = async {
                match &datagrams {
                    Some(datagrams) => datagrams.receive(&mut answer).await,
                    None => std::future::pending().await,
                }
            };
            match visitor.line.unless_cut(answer).await {
                Ok(Ok(answer)) => {
                    if let Some(number) = datagram::taken(answer) {
                        let is_taken = true;
                        self.note(visitor, Heard::Acknowledged { number, is_taken });
                    }
                }
                // Nobody is there any more who takes datagrams.
                Ok(Err(_)) => return EndedBy::Peer,
                Err(ended_by) => return ended_by,
            }
        }
    }
}

//! Which node keeps a client that holds no connection. Such clients send each request to another server of theirs: what concerns an instance that is
//! kept alive by beats is passed on to where all of them are heard.
//!
//! ```text
//! request ──► any node ──► control executor ──link──► control executor ──► first core of the home
//!                └── the home does not answer: it is done here, until a beat finds the new home
//! ```

use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_core::model::names::NodeId;
use rollcall_core::protocol::nacos::Instance;
use rollcall_io::executor::rt;
use serde::{Deserialize, Serialize};

use crate::runtime::messages::{Ask, AskResponse, Ticket, ToControl, Visit};
use crate::session::gateway::Endpoints;

use super::Nacos;

/// Where clients ask servers of which they know no port.
const USUAL_PORT: u16 = 8848;

/// What it is answered.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(super) status: u16,
    pub(super) is_json: bool,
    pub(super) text: String,
}

impl Nacos {
    /// The other node where the client of this instance is heard; nothing if that is here.
    pub(super) fn home_of(&self, instance: &Instance) -> Option<NodeId> {
        let neighbours = self.neighbours.borrow();
        let neighbours = neighbours.as_ref()?;
        let Instance { ip, port, .. } = instance;
        let sessions = neighbours.table.sessions().iter();
        // The same on every node, and the same as before for most clients when nodes come or go.
        let home = sessions.map(|session| session.node).max_by_key(|node| {
            let place = format!("{ip}:{port} {}", node.0);
            (crc32fast::hash(place.as_bytes()), node.0)
        })?;
        let is_elsewhere = neighbours.others.iter().any(|(other, ..)| *other == home);
        is_elsewhere.then_some(home)
    }

    /// Where clients may ask, this node first: as those that look for a list of servers read it, without the port that is usual.
    pub(super) fn servers(&self, here: SocketAddr) -> Vec<String> {
        let neighbours = self.neighbours.borrow();
        let sessions = neighbours.iter().flat_map(|neighbours| {
            let sessions = neighbours.table.sessions();
            let others = neighbours.others.iter();
            let others =
                others.filter(|(node, ..)| sessions.iter().any(|session| session.node == *node));
            others.map(|(_, address, _)| address.rsplit_once(':').map_or(&**address, |it| it.0))
        });
        let own = here.ip().to_string();
        let hosts = std::iter::once(own.as_str()).chain(sessions);
        let port = match here.port() {
            USUAL_PORT => String::new(),
            port => format!(":{port}"),
        };
        hosts.map(|host| format!("{host}{port}")).collect()
    }

    /// Has another node follow a request; nothing if it does not answer.
    pub(super) async fn pass_on(&self, home: NodeId, visit: &Visit) -> Option<Reply> {
        match self
            .gateway
            .control
            .ask_control(Ask::Visit(home, visit.clone()))
            .await?
        {
            AskResponse::Visit(reply) => serde_json::from_slice(&reply).ok(),
            _ => None,
        }
    }

    /// Follows a request that another node has passed on.
    pub(crate) fn receive(self: &Rc<Self>, ticket: Ticket, visit: Visit) {
        let nacos = Rc::clone(self);
        rt::spawn(async move {
            let reply = nacos.keep(&visit, Endpoints::both(visit.peer)).await;
            let reply = serde_json::to_vec(&reply).expect("texts and numbers");
            nacos
                .gateway
                .control
                .tell_control(ToControl::Visited(ticket, reply));
        });
    }
}

//! Selects the clients that move to another node, and the node for each.
//!
//! All cores get the same request, and each selects among its own clients. They share a tally,
//! because rounding on each core would move nobody from a node with many cores and few clients.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use rollcall_meta_core::balance::MovedClients;
use rollcall_protocol::model::names::ConnectId;

use crate::sdk_answers::{MoveCause, MoveMethod};

/// The Nacos address of a node as `host:port`. Without one, a client picks a node itself.
pub type MoveTarget = Option<Arc<str>>;

/// A request to move clients to other nodes.
#[derive(Clone, Debug)]
pub enum ClientMove {
    /// The client with this remote address.
    One(SocketAddr, MoveTarget),
    /// A part of all clients, oldest connection first.
    Part(Arc<PartialMove>),
}

/// The fraction of a node's clients that goes to one other node.
#[derive(Clone, Debug, PartialEq)]
pub struct Redirect {
    /// The node.
    pub to: MoveTarget,
    /// The fraction, from 0 to 1.
    pub fraction: f64,
}

/// The move of a part of a node's clients.
#[derive(Debug)]
pub struct PartialMove {
    /// Applies to the clients that can be redirected.
    pub redirects: Vec<Redirect>,
    /// The fraction of the other clients to disconnect.
    closed: f64,
    /// Clients that connected after this stamp have moved already, and stay.
    before: u64,
    cause: MoveCause,
    tally: Mutex<Tally>,
}

/// What the cores have selected so far.
#[derive(Debug)]
struct Tally {
    /// The clients that are due but not selected, which the next core makes up for.
    owed: f64,
    /// The number of clients for each redirect.
    redirected: Vec<u32>,
    moved: MovedClients,
}

/// A client that reconnects when its connection closes.
#[derive(Clone, Copy, Debug)]
pub struct MovableClient {
    pub id: ConnectId,
    /// When it connected.
    pub stamp: u64,
    /// The client's address, if known.
    pub peer: Option<SocketAddr>,
    /// How it is moved.
    pub method: MoveMethod,
}

impl ClientMove {
    /// Moves the sum of these fractions, whatever the clients' protocol and age.
    pub fn exactly(redirects: Vec<Redirect>, cause: MoveCause) -> Self {
        let closed = redirects.iter().map(|it| it.fraction).sum();
        Self::with_cause(redirects, closed, u64::MAX, cause)
    }

    /// A round of balancing. It redirects the clients that support that, and disconnects the
    /// fraction `closed` of the others.
    pub fn part(redirects: Vec<Redirect>, closed: f64, before: u64) -> Self {
        Self::with_cause(redirects, closed, before, MoveCause::Balancing)
    }

    fn with_cause(redirects: Vec<Redirect>, closed: f64, before: u64, cause: MoveCause) -> Self {
        let tally = Mutex::new(Tally {
            owed: 0.0,
            moved: MovedClients::default(),
            redirected: vec![0; redirects.len()],
        });
        Self::Part(Arc::new(PartialMove { redirects, closed, before, cause, tally }))
    }

    /// Why the clients are moved.
    pub fn cause(&self) -> MoveCause {
        match self {
            Self::One(..) => MoveCause::Operator,
            Self::Part(part) => part.cause,
        }
    }

    /// The clients that the cores have selected so far, if this moves a part of them.
    pub fn moved(&self) -> MovedClients {
        match self {
            Self::One(..) => MovedClients::default(),
            Self::Part(part) => part.tally.lock().unwrap_or_else(PoisonError::into_inner).moved,
        }
    }

    /// Selects among the movable clients of one core, which are given oldest first. `connections`
    /// also counts those that cannot move.
    pub fn select(
        &self,
        movable: &[MovableClient],
        connections: usize,
    ) -> Vec<(ConnectId, MoveTarget)> {
        match self {
            Self::One(peer, to) => {
                let client = movable.iter().filter(|it| it.peer == Some(*peer));
                let target =
                    |it: &MovableClient| to.clone().filter(|_| it.method == MoveMethod::Redirect);
                client.map(|it| (it.id, target(it))).take(1).collect()
            }
            Self::Part(part) => part.select(movable, connections),
        }
    }
}

impl PartialMove {
    fn select(
        &self,
        movable: &[MovableClient],
        connections: usize,
    ) -> Vec<(ConnectId, MoveTarget)> {
        let mut tally = self.tally.lock().unwrap_or_else(PoisonError::into_inner);
        let redirected: f64 = self.redirects.iter().map(|it| it.fraction).sum();
        if movable.is_empty() {
            tally.owed += redirected * connections as f64;
        }
        // Each movable client also stands for its share of those that cannot move.
        let weight = connections as f64 / movable.len().max(1) as f64;
        let mut selected = Vec::new();
        for (method, fraction) in
            [(MoveMethod::Close, self.closed), (MoveMethod::Redirect, redirected)]
        {
            let clients = movable.iter();
            let clients = clients.filter(|it| it.method == method);
            tally.owed += fraction * weight * clients.clone().count() as f64;
            let older = clients.take_while(|it| it.stamp < self.before);
            for client in older.take(tally.owed.round() as usize) {
                tally.owed -= 1.0;
                let to = match method {
                    MoveMethod::Redirect => self.next_target(&mut tally),
                    MoveMethod::Close => None,
                };
                match to {
                    Some(_) => tally.moved.redirected += 1,
                    None => tally.moved.closed += 1,
                }
                selected.push((client.stamp, client.id, to));
            }
        }
        selected.sort_unstable();
        selected.into_iter().map(|(_, id, to)| (id, to)).collect()
    }

    /// The target that is furthest behind its fraction.
    fn next_target(&self, tally: &mut Tally) -> MoveTarget {
        let progress =
            |redirect: &Redirect, count: u32| (f64::from(count) + 0.5) / redirect.fraction;
        let targets = self.redirects.iter().zip(&mut tally.redirected);
        let (redirect, count) =
            targets.min_by(|a, b| progress(a.0, *a.1).total_cmp(&progress(b.0, *b.1)))?;
        *count += 1;
        redirect.to.clone()
    }
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::model::names::CoreId;

    use super::*;

    const BOLT: u32 = 0;
    const NACOS: u32 = ConnectId::FIRST_VIRTUAL_SLOT;

    /// Clients whose stamps count from 0.
    fn clients(first_slot: u32, count: u32) -> Vec<MovableClient> {
        let client = |number: u32| MovableClient {
            id: ConnectId { core: CoreId(0), slot: first_slot + number, generation: 1 },
            stamp: number.into(),
            peer: None,
            method: if first_slot == NACOS { MoveMethod::Redirect } else { MoveMethod::Close },
        };
        (0..count).map(client).collect()
    }

    fn to(address: &str, fraction: f64) -> Redirect {
        let to = Some(address.into());
        Redirect { to, fraction }
    }

    fn count(selected: &[(ConnectId, MoveTarget)], target: Option<&str>) -> usize {
        let targets = selected.iter().map(|(_, to)| to.as_deref());
        targets.filter(|to| *to == target).count()
    }

    #[test]
    fn cores_with_one_client_each_select_the_exact_numbers() {
        let request =
            ClientMove::exactly(vec![to("a:1", 0.3), to("b:1", 0.1)], MoveCause::EvenLoad);

        let cores = (0..20).flat_map(|_| request.select(&clients(NACOS, 1), 1));

        let selected: Vec<_> = cores.collect();
        let counts = [Some("a:1"), Some("b:1"), None].map(|to| count(&selected, to));
        assert_eq!(counts, [6, 2, 0]);
    }

    #[test]
    fn movable_clients_make_up_for_the_others() {
        let request = ClientMove::exactly(vec![to("a:1", 0.25)], MoveCause::EvenLoad);

        assert!(request.select(&[], 8).is_empty());
        assert_eq!(request.select(&clients(BOLT, 10), 20).len(), 7);
    }

    #[test]
    fn clients_that_cannot_be_redirected_have_their_own_fraction() {
        let request = ClientMove::part(vec![to("a:1", 0.5)], 0.75, u64::MAX);

        let selected = request.select(&[clients(BOLT, 8), clients(NACOS, 8)].concat(), 16);

        assert_eq!([None, Some("a:1")].map(|to| count(&selected, to)), [6, 4]);
        assert_eq!((request.moved().closed, request.moved().redirected), (6, 4));
    }

    #[test]
    fn clients_that_connected_lately_stay() {
        let selected = ClientMove::part(Vec::new(), 1.0, 2).select(&clients(BOLT, 5), 5);

        let slots: Vec<_> = selected.iter().map(|(id, _)| id.slot).collect();
        assert_eq!(slots, [0, 1]);
    }
}

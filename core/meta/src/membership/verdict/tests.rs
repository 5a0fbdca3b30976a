//! Checks the rule for every way to split a small cluster in two and to kill any of its nodes.

use super::*;

/// One letter for each node: all roles, both serving roles (`w`), or only meta, data or session.
const SHAPES: [&str; 10] =
    ["a", "aa", "aaa", "aaaaa", "aaawww", "aww", "aaads", "mds", "mmmmmww", "mmmddddsss"];

/// A cluster some time after a fault. A frozen node behaves like one on the other side.
#[derive(Debug)]
struct Outage {
    roles: Vec<Roles>,
    /// The side of each node, or `None` if it was killed.
    sides: Vec<Option<bool>>,
}

fn outages() -> impl Iterator<Item = Outage> {
    let roles_of = |it| Roles {
        session: "aws".contains(it),
        data: "awd".contains(it),
        meta: "am".contains(it),
    };
    SHAPES.into_iter().flat_map(move |shape| {
        let nodes = shape.len() as u32;
        (0..3_usize.pow(nodes)).map(move |number| {
            let side_of = |node| [Some(true), Some(false), None][number / 3_usize.pow(node) % 3];
            Outage {
                roles: shape.chars().map(roles_of).collect(),
                sides: (0..nodes).map(side_of).collect(),
            }
        })
    })
}

impl Outage {
    fn nodes(&self, has_role: fn(Roles) -> bool) -> impl Iterator<Item = usize> {
        (0..self.roles.len()).filter(move |&node| has_role(self.roles[node]))
    }

    fn running_sessions(&self) -> impl Iterator<Item = usize> {
        self.nodes(|it| it.session).filter(|&node| self.sides[node].is_some())
    }

    fn reaches(&self, node: usize, other: usize) -> bool {
        self.sides[node] == self.sides[other]
    }

    fn has_leader(&self, node: usize) -> bool {
        let reached = self.nodes(|it| it.meta).filter(|&it| self.reaches(node, it));
        2 * reached.count() > self.nodes(|it| it.meta).count()
    }

    fn is_majority_up(&self) -> bool {
        let running = self.nodes(|it| it.meta).filter_map(|it| self.sides[it]);
        2 * running.count() > self.nodes(|it| it.meta).count()
    }

    /// A leader gives all slots to the data nodes that it reaches. Without one, each keeps its share.
    fn confirms_all(&self, node: usize) -> bool {
        let mut reached = self.nodes(|it| it.data).map(|it| self.reaches(node, it));
        if self.has_leader(node) { reached.any(|it| it) } else { reached.all(|it| it) }
    }

    fn verdict(&self, node: usize, has_fault: bool, has_waited: bool) -> Verdict {
        let reaches_majority = self.has_leader(node);
        let others = self.nodes(|it| it.session || it.data).filter(|&it| it != node);
        let peers = Vec::from_iter(others.map(|other| PeerView {
            roles: self.roles[other],
            is_member: !reaches_majority || self.reaches(node, other),
            is_ready: reaches_majority,
            contact: match self.sides[other] {
                None => Contact::Down,
                Some(_) if self.reaches(node, other) => Contact::Linked,
                Some(_) => Contact::Silent,
            },
        }));
        let roles = self.roles[node];
        let majority_may_be_up = self.is_majority_up();
        ClusterView {
            roles,
            has_fault,
            reaches_majority,
            majority_may_be_up,
            has_waited,
            peers: &peers,
        }
        .verdict()
    }

    fn settled_verdict(&self, node: usize) -> Verdict {
        self.verdict(node, false, true)
    }
}

fn for_each_session(check: impl Fn(&Outage, usize) -> bool) {
    for outage in outages() {
        for node in outage.running_sessions() {
            assert!(check(&outage, node), "node {node} in {outage:?}");
        }
    }
}

#[test]
fn a_node_is_ready_if_it_confirms_every_registration_and_degraded_otherwise() {
    for_each_session(|outage, node| match outage.settled_verdict(node) {
        Verdict::Ready => outage.confirms_all(node),
        Verdict::Isolated(_) => !outage.confirms_all(node),
        Verdict::Unready(_) => false,
    });
}

#[test]
fn only_one_side_is_ready_and_no_client_stops_on_the_other() {
    for_each_session(|outage, node| {
        let (near, far): (Vec<_>, Vec<_>) =
            outage.running_sessions().partition(|&it| outage.reaches(node, it));
        let policy =
            if near == [node] { ClientPolicy::SendAway } else { ClientPolicy::SendAwayAndRefuse };
        far.iter().all(|&it| outage.settled_verdict(it) != Verdict::Ready)
            || outage.settled_verdict(node) == Verdict::Isolated(policy)
    });
}

#[test]
fn no_client_is_sent_away_while_all_running_session_nodes_reach_each_other() {
    for_each_session(|outage, node| {
        outage.running_sessions().any(|it| !outage.reaches(node, it))
            || [Verdict::Ready, Verdict::Isolated(ClientPolicy::Keep)]
                .contains(&outage.settled_verdict(node))
    });
}

#[test]
fn in_a_meta_outage_clients_are_sent_away_only_if_another_node_is_ready() {
    for_each_session(|outage, node| {
        outage.is_majority_up()
            || outage.running_sessions().any(|it| outage.confirms_all(it))
            || outage.settled_verdict(node) == Verdict::Isolated(ClientPolicy::Keep)
    });
}

#[test]
fn nothing_changes_in_the_time_of_a_failover() {
    for_each_session(|outage, node| outage.verdict(node, false, false) == Verdict::Ready);
}

#[test]
fn a_node_with_a_fault_sends_its_clients_away_only_if_the_leader_knows_a_better_one() {
    for_each_session(|outage, node| {
        let has_better = outage.has_leader(node)
            && outage.running_sessions().any(|it| it != node && outage.reaches(node, it));
        let policy = if has_better { ClientPolicy::SendAway } else { ClientPolicy::Keep };
        !outage.confirms_all(node) || outage.verdict(node, true, true) == Verdict::Unready(policy)
    });
}

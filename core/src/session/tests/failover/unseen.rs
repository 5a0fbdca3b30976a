//! A remote list that this node has never received.

use std::sync::Arc;
use std::time::Duration;

use rollcall_meta_core::centers::CenterOptions;
use rollcall_meta_core::{MetaCommand, Switch};
use rollcall_protocol::model::version::DatumVersion;

use super::{SOON, Site, service, serving};
use crate::limits;
use crate::session::{CenterListState, ClosedBy, Event, ListFinding, SoughtList};

const LONG: Duration = Duration::from_secs(30);

impl Site {
    /// A node whose consumers subscribe while the west is unreachable. The service has had an instance if it `is_known`.
    fn cut_off(is_known: bool) -> Self {
        let mut site = Self::new(2, &["west"]);
        if is_known {
            site.publish(1, "a:1");
            site.unpublish(2);
        }
        site.subscribe();
        site.fail(CenterListState::Unseen);
        site
    }

    fn fail(&mut self, state: CenterListState) {
        self.report("west", DatumVersion::UNKNOWN.number(), state, &[]);
    }

    /// Answers the search that the node has begun.
    fn find(&mut self, finding: ListFinding) {
        let (center, service) = self.node.sought.pop_first().expect("a search");
        let home = self.node.session(0).home(&service).0;
        self.node.send(home, Event::Sought(Box::new(SoughtList { center, service, finding })));
        self.node.advance(SOON);
    }
}

/// What a node with a working link serves.
fn served_elsewhere() -> ListFinding {
    let mut other = serving(1);
    other.unpublish(2);
    let queries = other.node.session(0).service_side.queries();
    let (_, publishers) = queries.failover_of(&service("s")).unwrap();
    ListFinding::Served(publishers.iter().map(Arc::clone).collect())
}

#[test]
fn consumers_get_no_list_until_another_node_has_one_and_then_the_current_one() {
    let mut site = Site::cut_off(true);
    site.find(ListFinding::NotNamed);
    site.node.advance(LONG);
    assert_eq!(site.lists(), [""; 0]);

    site.find(served_elsewhere());
    assert_eq!(site.lists(), ["w@west"]);
    site.deliver("west", 71, true, &["x:1"]);

    assert_eq!(site.lists(), ["x@west"]);
}

#[test]
fn a_silent_center_is_not_taken_for_an_empty_one() {
    let mut site = Site::new(1, &["west"]);
    site.publish(1, "a:1");
    site.unpublish(2);
    site.subscribe();

    site.node.advance(LONG);

    assert_eq!(site.lists(), [""; 0]);
    site.find(served_elsewhere());
    assert_eq!(site.lists(), ["w@west"]);
}

#[test]
fn a_pause_a_refusal_or_a_local_instance_ends_the_wait() {
    for ending in 0..3 {
        let mut site = Site::cut_off(true);
        site.node.advance(LONG);
        let paused = CenterOptions { failover: vec!["s".into()], rank: 1, is_paused: true };

        match ending {
            0 => site.set("west", paused),
            1 => site.fail(CenterListState::Refused),
            _ => site.publish(3, "b:1"),
        }

        assert_eq!(site.lists(), [["", "", "b"][ending]]);
    }
}

#[test]
fn a_service_without_a_version_is_absent_unless_the_center_may_have_it() {
    for (finding, answered) in
        [(ListFinding::NotNamed, 2), (ListFinding::Nothing, 1), (ListFinding::Named, 0)]
    {
        let mut site = Site::cut_off(false);

        site.find(finding);
        site.node.advance(limits::FAILOVER_ANSWER_TIMEOUT);

        let pushes = &site.node.json_pushes;
        assert_eq!(pushes.len(), answered);
        assert!(pushes.iter().all(|(_, it)| it.version == DatumVersion::UNKNOWN));
        assert!(answered != 1 || pushes[0].0 == site.consumers[1], "only DNS cannot wait");
    }
}

#[test]
fn the_last_local_instance_leaves_its_list_after_the_other_nodes_were_asked() {
    for is_served in [false, true] {
        let mut site = Site::cut_off(true);
        site.publish(3, "a:1");
        assert_eq!(site.lists(), ["a"]);
        site.node.sought.clear();

        site.unpublish(4);
        site.find(if is_served { served_elsewhere() } else { ListFinding::Nothing });
        site.node.advance(limits::FAILOVER_SEARCH_TIMEOUT);

        assert_eq!(site.lists(), [if is_served { "w@west" } else { "" }]);
    }
}

#[test]
fn a_last_known_list_outlasts_its_consumers() {
    let mut site = serving(1);
    site.unpublish(2);
    site.deliver("west", 70, false, &["w:1"]);
    site.lists();
    site.consumers.into_iter().for_each(|it| site.node.close(it, ClosedBy::Client));
    site.node.advance(3 * limits::IDLE_INTEREST_TTL);

    (site.consumers, site.times) = ([(); 2].map(|()| site.node.open(0)), [0; 2]);
    site.subscribe();

    assert_eq!(site.lists(), ["w@west"]);
}

#[test]
fn a_lookup_waits_for_the_remote_list_if_the_node_had_none_when_pushes_were_stopped() {
    for is_known in [false, true] {
        let mut site = Site::new(1, &["west"]);
        if is_known {
            site.publish(1, "a:1");
            site.unpublish(2);
        }
        site.apply(&MetaCommand::SetSwitch { switch: Switch::StopPush, on: true, version: 1 });
        assert_eq!(site.pinned(), None);

        site.subscribe();
        site.deliver("west", 70, true, &["w:1"]);

        assert_eq!(site.pinned().unwrap(), "w@west");
        site.deliver("west", 71, true, &[]);
        assert_eq!(site.pinned().unwrap(), "w@west");
    }
}

//! What a session reports about the publishers that left its views, after all copies of a slot are
//! lost.

use rollcall_cluster::resync::{departure_of, version_floor};
use rollcall_protocol::model::publisher::{Holder, Precedence};

use super::*;

const OTHER_ID: &str = "other";

impl ClusterFixture {
    /// A publisher of the same service on the node `NEXT`.
    fn remote(&self, version: i64) -> Arc<Publisher> {
        let mut publisher = Publisher::clone(&self.put().1);
        publisher.register_id = RegisterId::new(OTHER_ID);
        publisher.holder.node = NEXT;
        publisher.precedence.version = version;
        Arc::new(publisher)
    }

    fn snapshot(&mut self, version: u64, publishers: &[&Arc<Publisher>]) {
        self.reply(ToSession::Snapshot {
            data_info_id: service("s"),
            version: DatumVersion::new(version),
            publishers: publishers.iter().copied().cloned().collect(),
        });
    }

    fn notice(&mut self, from: u64, changes: &[DatumChange]) {
        self.reply(ToSession::Notice {
            data_info_id: service("s"),
            from: DatumVersion::new(from),
            to: DatumVersion::new(from + 1),
            changes: changes.into(),
        });
    }

    /// The removals that the next owner receives.
    fn reported(&mut self) -> Vec<Precedence> {
        let removed = self.resync_to_next().removed.into_iter();
        removed.map(|(.., removal)| removal).collect()
    }
}

fn removed(id: &str) -> DatumChange {
    DatumChange::Removed(RegisterId::new(id))
}

/// The report of a session whose own claim is superseded.
fn superseded(claim: &Publisher) -> [Precedence; 2] {
    let claim = claim.precedence;
    [departure_of(claim), claim.lowest_superseding()]
}

#[test]
fn an_own_claim_that_a_notice_removes_is_reported() {
    let mut fixture = ClusterFixture::publishing();
    let (_, own) = fixture.put();
    fixture.confirm();

    fixture.lose();

    assert_eq!(fixture.reported(), superseded(&own));
}

#[test]
fn an_own_claim_that_a_snapshot_lacks_is_reported() {
    for was_in_view in [true, false] {
        let mut fixture = ClusterFixture::publishing();
        let (_, own) = fixture.put();
        fixture.confirm();
        if was_in_view {
            fixture.snapshot(7, &[&own]);
        }

        fixture.snapshot(8, &[]);

        assert_eq!(fixture.reported(), superseded(&own));
    }
}

#[test]
fn an_own_claim_that_is_confirmed_after_the_list_is_not_reported() {
    let mut fixture = ClusterFixture::publishing();
    fixture.snapshot(7, &[]);

    fixture.confirm();
    fixture.snapshot(7, &[]);

    assert_eq!(fixture.reported(), []);
}

#[test]
fn a_publisher_that_is_listed_again_is_not_reported() {
    let mut fixture = ClusterFixture::publishing();
    let (_, own) = fixture.put();
    fixture.confirm();
    fixture.lose();

    fixture.notice(8, &[DatumChange::Put(own)]);

    assert_eq!(fixture.reported(), []);
}

#[test]
fn the_first_version_of_a_remote_publisher_is_reported() {
    for by_snapshot in [true, false] {
        let mut fixture = ClusterFixture::publishing();
        let remote = fixture.remote(1);
        fixture.snapshot(7, &[&remote]);

        if by_snapshot {
            fixture.snapshot(8, &[]);
        } else {
            fixture.notice(7, &[removed(OTHER_ID)]);
        }

        assert_eq!(fixture.reported(), [departure_of(remote.precedence)]);
    }
}

#[test]
fn a_version_that_comes_and_goes_in_one_notice_is_reported() {
    let mut fixture = ClusterFixture::publishing();
    let (first, second) = (fixture.remote(1), fixture.remote(2));
    fixture.snapshot(7, &[&first]);
    let expected = departure_of(second.precedence);

    fixture.notice(7, &[DatumChange::Put(second), removed(OTHER_ID)]);

    assert_eq!(fixture.reported(), [expected]);
}

#[test]
fn the_claim_of_a_session_that_was_declared_dead_may_return_in_its_version() {
    let mut fixture = ClusterFixture::publishing();
    let mut remote = fixture.remote(3);
    Arc::make_mut(&mut remote).holder.incarnation -= 1;
    fixture.snapshot(7, &[&remote]);

    fixture.notice(7, &[removed(OTHER_ID)]);

    assert_eq!(fixture.reported(), Vec::from_iter(version_floor(&remote)));
}

#[test]
fn a_session_with_an_outdated_table_assumes_that_the_holder_was_declared_dead() {
    let mut fixture = ClusterFixture::publishing();
    let remote = fixture.remote(1);
    fixture.snapshot(7, &[&remote]);

    fixture.epoch = fixture.epoch.next();
    fixture.notice(7, &[removed(OTHER_ID)]);

    assert_eq!(fixture.reported(), []);
}

#[test]
fn a_recovered_publisher_may_return_in_any_version() {
    let mut fixture = ClusterFixture::publishing();
    let mut recovered = fixture.remote(3);
    Arc::make_mut(&mut recovered).holder = Holder::RESTORED;
    fixture.snapshot(7, &[&recovered]);

    fixture.notice(7, &[removed(OTHER_ID)]);

    assert_eq!(fixture.reported(), []);
}

#[test]
fn an_owner_that_was_first_replica_gets_no_departures() {
    let mut fixture = ClusterFixture::publishing();
    fixture.confirm();
    fixture.lose();

    fixture.hand_over(None);
    fixture.handle(Event::Linked(NEXT));

    assert_eq!(fixture.take_resync().expect("it has a claim").removed, []);
}

//! Tests of the leases that a shard has restored from its journal.

use rollcall_cluster::lease::LeaseOutcome;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::nacos::Instance;

use super::journal::JournaledShard;
use super::*;
use crate::access::{Caller, Guard, Protocol};
use crate::engine::tests::fixture::texts;
use crate::leases::LeaseRequest;

const DISABLED: &str = "10.0.0.7:80?nacos.cluster=E&nacos.enabled=false";
const PLAIN: &str = "10.0.0.7:80";

fn instance(text: &str) -> Instance {
    Instance::parse(text).expect("an instance")
}

/// Sends a request with the shard's latest date as its ticket.
fn send(node: &mut JournaledShard, request: LeaseRequest) -> LeaseOutcome {
    let caller = Caller::anonymous(([10, 0, 0, 7], 5_000).into(), Protocol::NacosHttp);
    let grant = Guard::default().authorize(&caller, Permission::Publish, &id("s")).unwrap();
    let call = Arc::new(request.into_call(&grant, |_| "z".into()).unwrap());
    let standing = Standing::Waiting { ticket: node.data.lease_date(0).date };
    let message = ToData::Lease { token: Token(1), sent: SentCall { call, standing } };
    node.handle(Event::FromSession { session: SESSION, message });
    node.settle();
    assert_eq!(node.data.check_invariants(), Ok(()));
    match node.sent.pop() {
        Some(ToSession::LeaseDone { response, .. }) => response.outcome,
        other => panic!("{other:?}"),
    }
}

fn listed(node: &JournaledShard) -> Vec<Instance> {
    let publishers = node.data.datum(&id("s")).into_iter().flat_map(|it| it.publishers().iter());
    publishers.flat_map(|it| texts(&it.boxes)).map(|text| instance(&text)).collect()
}

/// A shard that has restarted this long after the registration of a disabled instance.
fn restarted_after(seconds: u64) -> JournaledShard {
    let mut node = JournaledShard::new();
    send(&mut node, LeaseRequest::put_instance(id("s"), &instance(DISABLED)));
    node.advance(Duration::from_secs(seconds));
    node.kill()
}

#[test]
fn a_disabled_instance_stays_disabled_whatever_its_heartbeats_describe() {
    for (silent_s, is_full) in [(0, false), (0, true), (20, false), (20, true)] {
        let mut node = restarted_after(silent_s);

        for _ in 0..20 {
            let beat = LeaseRequest::renew_instance(id("s"), &instance(PLAIN), is_full);
            assert!(matches!(send(&mut node, beat), LeaseOutcome::Renewed { .. }));
            assert_eq!(listed(&node), [instance(DISABLED)]);
            node.advance(Duration::from_secs(5));
        }

        assert_eq!(node.data.awaited_count(), 0);
        assert_eq!(listed(&node.kill()), [instance(DISABLED)]);
    }
}

#[test]
fn a_restored_instance_expires_by_its_timers_after_its_first_heartbeat() {
    let mut node = restarted_after(0);
    let version = node.version("s");

    send(&mut node, LeaseRequest::renew_instance(id("s"), &instance(PLAIN), false));

    assert_eq!(node.version("s"), version);
    node.advance(Duration::from_secs(29));
    assert_eq!(listed(&node), [Instance { healthy: false, ..instance(DISABLED) }]);
    node.advance(Duration::from_secs(1));
    assert_eq!(listed(&node), []);
}

#[test]
fn a_write_replaces_or_ends_a_restored_instance_even_after_the_clock_was_set_back() {
    let same_cluster = instance("10.0.0.7:80?nacos.cluster=E");
    let writes = [Some(same_cluster), Some(instance(PLAIN)), None];
    for written in writes {
        let mut node = restarted_after(0);
        node.now.wall_ms -= 3_600_000;

        let (request, outcome) = match &written {
            Some(it) => (LeaseRequest::put_instance(id("s"), it), LeaseOutcome::Changed),
            None => (LeaseRequest::end_instance(id("s"), &instance(PLAIN)), LeaseOutcome::Ended),
        };
        assert_eq!(send(&mut node, request), outcome);

        assert_eq!(node.data.awaited_count(), 0);
        assert_eq!(listed(&node), written.as_slice());
        assert_eq!(listed(&node.kill()), written.as_slice());
    }
}

#[test]
fn a_restored_provider_has_the_ttl_of_its_last_renewal() {
    let put = |ttl_s| LeaseRequest::put_provider(id("s"), "p", "x", Duration::from_secs(ttl_s));
    let mut node = JournaledShard::new();
    for ttl_s in [300, 100] {
        send(&mut node, put(ttl_s));
    }

    let mut node = node.kill();

    let stay_s = (1..=400).find(|_| {
        node.advance(Duration::from_secs(1));
        node.stored("s") == 0
    });
    assert_eq!(stay_s, Some(100));
}

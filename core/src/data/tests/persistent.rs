//! A persistent instance that both its owner and an earlier home publish.

use rollcall_cluster::history::Cause;

use super::*;
use crate::persistent::{Author, InstanceChange, InstanceKey, RegisteredInstance};

#[test]
fn a_late_removal_spares_the_next_registration_that_a_home_has_published() {
    let text = |weight| format!("10.0.0.7:80?weight={weight}&nacos.ephemeral=false");
    for (weight_at_home, remaining) in [(2, 0), (3, 1)] {
        let mut shard = TestShard::new();
        shard.data.list_persistent_standalone(shard.now);
        let key = InstanceKey { service: id("s"), register_id: RegisterId::new("a") };
        let registered = RegisteredInstance {
            boxes: publisher("a", 1, 1, &text(2)).boxes,
            zone: "z".into(),
            has_own_zone: false,
            is_healthy: true,
        };
        shard.data.change_persistent(shard.now, &key, InstanceChange::Registered(registered));
        shard.put(Publisher {
            address: Author::ADDRESS.into(),
            precedence: Precedence::unversioned_at(shard.now.wall_ms + 90),
            ..publisher("a", 1, 1, &text(weight_at_home))
        });

        shard.data.change_persistent(shard.now, &key, InstanceChange::Removed(Cause::Deregistered));

        assert_eq!(shard.stored().len(), remaining);
    }
}

//! The leader compares the wall clocks of all members, because not all of them are linked to each other.
//!
//! Its next request tells each member the result. A member with a skew reports itself as degraded, and
//! corrects the time that it gives to the lists of new subscribers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use rollcall_cluster::clock_skew::{ClockReading, ClockSkew, skews_from_reference};
use rollcall_core::worker::ToCore;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::database::{decode, encode};

use super::member::ClusterMember;
use super::messages::READ_CLOCK;

/// How often the leader reads the clocks.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// How long a member reports a result that no leader repeats.
const RESULT_TTL: Duration = READ_INTERVAL.saturating_mul(3);

impl ClusterMember {
    pub(super) async fn compare_clocks(self: Rc<Self>) {
        let mut skews = BTreeMap::<NodeId, ClockSkew>::new();
        loop {
            if !self.is_leader() {
                skews.clear();
                self.wait_until(|| self.is_leader()).await;
            }
            let readings = Rc::new(RefCell::new(Vec::new()));
            for node in self.state().nodes().map(|it| it.id) {
                let (member, readings) = (Rc::clone(&self), Rc::clone(&readings));
                let skew = skews.remove(&node);
                rt::spawn(async move {
                    let reading = member.read_clock(node, skew).await;
                    readings.borrow_mut().extend(reading);
                });
            }
            rt::sleep(READ_INTERVAL).await;
            skews = skews_from_reference(&readings.take(), self.me().id);
            // In a tie, the other nodes adopt the leader's time.
            let own = skews.get(&self.me().id).filter(|it| !skews.contains_key(&it.peer));
            self.correct_clock(own.copied());
        }
    }

    async fn read_clock(&self, node: NodeId, skew: Option<ClockSkew>) -> Option<ClockReading> {
        let sent_at = Clock::monotonic();
        let wall_ms = if node == self.me().id {
            self.on_read_clock(skew)
        } else {
            decode(
                &self.links.request(node, READ_CLOCK, &encode(&skew), READ_INTERVAL).await.ok()?,
            )?
        };
        Some(ClockReading { node, wall_ms, sent_at, received_at: Clock::monotonic() })
    }

    /// Records the result of the previous reading, and returns the Unix time in milliseconds.
    pub(super) fn on_read_clock(&self, skew: Option<ClockSkew>) -> u64 {
        let now = Clock::now();
        self.clock_skew.set(skew.map(|it| (it, now.monotonic)));
        if !self.is_leader() {
            self.correct_clock(skew);
        }
        now.wall_ms
    }

    fn correct_clock(&self, skew: Option<ClockSkew>) {
        let correction_ms = skew.map_or(0, ClockSkew::correction_ms);
        // It is repeated, because the cores may not have started yet.
        if self.is_clock_corrected.replace(skew.is_some()) || skew.is_some() {
            self.node.broadcast(|| ToCore::ClockCorrection(correction_ms));
        }
    }

    /// The skew of this node's clock, if it is above the tolerance.
    pub(super) fn clock_skew(&self) -> Option<ClockSkew> {
        let (skew, received_at) = self.clock_skew.get()?;
        (Clock::monotonic().since(received_at) < RESULT_TTL).then_some(skew)
    }

    /// That skew, as a reason why the node is degraded.
    pub(crate) fn clock_warning(&self) -> Option<Message> {
        let (skew, state) = (self.clock_skew()?, self.state());
        let seconds = Duration::from_millis(skew.difference_ms).as_secs_f64();
        let seconds = format!("{seconds:.0}");
        let peer = state
            .node(skew.peer)
            .map_or(message!("another_node", "another node"), |it| it.name.to_message());
        Some(match skew.is_ahead {
            true => message!(
                "health_clock_ahead",
                "its clock is {seconds} s ahead of that of {peer}; synchronize the clocks",
                seconds,
                peer
            ),
            false => message!(
                "health_clock_behind",
                "its clock is {seconds} s behind that of {peer}; synchronize the clocks",
                seconds,
                peer
            ),
        })
    }
}

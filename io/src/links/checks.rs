//! The periodic checks of one executor's links: heartbeats, timeouts, and the decisions that other
//! executors have made about them.

use std::time::Duration;

use rollcall_protocol::machine::Instant;

use super::errors::LinkEnd;
use super::link::NodeLink;
use super::liveness::{SILENCE_MAX, heartbeat_interval};
use super::{Links, cut};
use crate::clock::Clock;
use crate::executor::rt;

/// Deadlines that are closer together than this share a check.
const CHECK_DELAY_MIN: Duration = Duration::from_millis(20);

/// Checks the links whenever a heartbeat or a deadline is due. Heartbeats are aligned to the wall
/// clock, so that those of all peers arrive together.
pub(super) async fn run(links: Links) {
    let period = heartbeat_interval(links.0.purpose);
    let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
    let mut checked = Clock::now();
    let mut next_deadline = period;
    loop {
        let next_heartbeat = Duration::from_millis(period_ms - checked.wall_ms % period_ms);
        let due = checked.monotonic + next_heartbeat.min(next_deadline.max(CHECK_DELAY_MIN));
        links.0.check_due.set(due);
        rt::sleep(due.since(Clock::monotonic())).await;
        // A heartbeat that has arrived during a long turn must be seen before the silence is judged.
        if let Some(sockets) = &links.0.sockets {
            sockets.borrow_mut().poll_between_turns();
        }
        let now = Clock::now();
        let is_heartbeat_due = now.wall_ms / period_ms != checked.wall_ms / period_ms;
        checked = now;
        next_deadline = period;
        // A timeout must not expire merely because this executor was not running.
        let stall = now.monotonic.since(due);
        // While a node is slow, the most recent part of a silence does not count.
        let counted_until = now.monotonic - links.0.local.timeout_extension();
        for link in links.all() {
            link.liveness().excuse(stall, now.monotonic);
            apply_decisions(&link);
            check_liveness(&link, counted_until);
            link.check_backlog();
            next_deadline = next_deadline.min(link.liveness().next_deadline(counted_until));
            if is_heartbeat_due {
                link.send_heartbeat();
            }
        }
    }
}

/// Applies what any executor may have decided: this node's cluster id, or that a path is cut.
pub(super) fn apply_decisions(link: &NodeLink) {
    link.verify_cluster();
    if link.is_cut() {
        link.end(LinkEnd::Cut);
    }
}

fn check_liveness(link: &NodeLink, counted_until: Instant) {
    let silence = link.liveness().silence(counted_until);
    if let Some(failure) = link.liveness().failure(counted_until) {
        link.end(failure);
    } else if silence >= SILENCE_MAX && link.is_bypassed() {
        link.end(LinkEnd::Silent(silence));
    } else if link.liveness().is_overdue(counted_until) {
        cut::suspect(link, Clock::monotonic());
    }
}

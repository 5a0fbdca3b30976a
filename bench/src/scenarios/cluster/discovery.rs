//! Keeps the server lists of a fleet's Bolt clients as fresh as those of the SOFARegistry SDKs, while
//! a step waits. The nodes balance such clients through these lists.

use std::io;
use std::time::{Duration, Instant};

use super::nodes::Nodes;
use crate::load::fleet::Fleet;

/// The number of cached server lists. Each is refreshed every 30 s, a few every second. With fewer
/// lists, chance would spread clients less evenly than real clients, which each have their own.
const LISTS: usize = 30 * LISTS_PER_REFRESH;
const LISTS_PER_REFRESH: usize = 20;
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The server lists cached by groups of clients, refreshed at different times.
pub(super) struct Discovery<'a> {
    fleet: &'a Fleet,
    lists: Vec<Vec<usize>>,
    next: usize,
    refreshed_at: Instant,
}

impl<'a> Discovery<'a> {
    /// The clients begin with a list of all nodes, and reconnect without delay.
    pub(super) fn start(nodes: &Nodes, fleet: &'a Fleet) -> Self {
        let lists = vec![Vec::from_iter(0..nodes.count()); LISTS];
        fleet.set_server_lists(&lists);
        fleet.set_reconnect_spread(Duration::ZERO);
        Self { fleet, lists, next: 0, refreshed_at: Instant::now() }
    }

    /// Like [`Nodes::wait_until`], and refreshes the lists that are due.
    pub(super) fn wait_until(
        &mut self,
        nodes: &Nodes,
        what: &str,
        is_done: impl Fn(&Nodes) -> io::Result<bool>,
    ) -> io::Result<()> {
        nodes.wait_until(what, |nodes| {
            if self.refreshed_at.elapsed() >= REFRESH_INTERVAL {
                self.refresh(nodes);
            }
            is_done(nodes)
        })
    }

    pub(super) fn wait_for(&mut self, nodes: &Nodes, time: Duration) -> io::Result<()> {
        let start = Instant::now();
        self.wait_until(nodes, "the observation ends", |_| Ok(start.elapsed() >= time))
    }

    fn refresh(&mut self, nodes: &Nodes) {
        self.refreshed_at += REFRESH_INTERVAL;
        for _ in 0..LISTS_PER_REFRESH {
            self.next = (self.next + 1) % LISTS;
            let servers = nodes.servers();
            // Clients ignore an empty list.
            if !servers.is_empty() {
                self.lists[self.next] = servers;
            }
        }
        self.fleet.set_server_lists(&self.lists);
    }
}

impl Drop for Discovery<'_> {
    fn drop(&mut self) {
        self.fleet.set_server_lists(&[]);
    }
}

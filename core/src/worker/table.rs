//! Gives the table of virtual connections its share of a turn: its timeouts, and its events
//! for the engine.

use rollcall_protocol::machine::{Instant, Now};

use super::{WorkerEffect, WorkerHost, turn_time};
use crate::limits;
use crate::virtual_connections::VirtualConnections;

/// The event loop's side of the table of virtual connections.
pub(super) struct TableDriver {
    stamp: Box<dyn FnMut(Now) -> u64>,
    /// When the front ends last did their periodic work.
    swept_at: Instant,
    observes_clock_at: Instant,
}

impl TableDriver {
    pub(super) fn new(stamp: Box<dyn FnMut(Now) -> u64>) -> Self {
        Self { stamp, swept_at: Instant::default(), observes_clock_at: Instant::default() }
    }

    /// Handles what is due, and passes on what the table has queued. Returns false if it passed on
    /// nothing.
    pub(super) fn poll(&mut self, host: &mut impl WorkerHost) -> bool {
        let now = host.engine().now();
        if self.observes_clock_at <= now.monotonic {
            self.observes_clock_at = now.monotonic + limits::NACOS_IDLE_CHECK_INTERVAL;
            host.update_table(|table, _| table.observe_clock(now));
        }
        if host.table_timeout().is_some_and(|at| at <= now.monotonic) {
            self.handle_timeout(host);
        }
        if !host.has_frontend_work() || !host.has_room() {
            return false;
        }
        host.send_frontend_messages();
        for change in host.update_table(|table, engine| table.feed(engine, || (self.stamp)(now))) {
            host.perform(WorkerEffect::Connection(change));
        }
        true
    }

    /// Timeouts are handled only in a turn, because only a turn notices a stall.
    fn handle_timeout(&mut self, host: &mut impl WorkerHost) {
        let input_lag = host.grpc_input_lag();
        host.update_table(|table, _| {
            table.set_grpc_input_lag(input_lag);
            table.handle_timeout();
        });
        let now = turn_time(host);
        if now.since(self.swept_at) >= limits::NACOS_IDLE_CHECK_INTERVAL / 2 {
            self.swept_at = now;
            host.perform(WorkerEffect::Sweep);
            host.update_listeners(|listeners| listeners.handle_timeout(now));
        }
    }
}

/// Gives the table an input that may start a timer. It reads the clock, so that a long turn does
/// not shorten that timer.
pub(super) fn update<H: WorkerHost>(
    host: &mut H,
    input: impl FnOnce(&mut VirtualConnections<H::Outlets>),
) {
    let now = host.read_clock();
    host.update_table(|table, _| {
        table.set_time(now);
        input(table);
    });
}

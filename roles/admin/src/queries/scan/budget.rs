//! Bounds the time and the memory that a scan may take.

use std::cell::Cell;
use std::sync::Arc;

use rollcall_core::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::listing_memory::ListingMemory;
use rollcall_protocol::support::transfer_memory::TransferReservation;

use crate::node::{AdminNode, LargeResponsePermit, QueryError};
use crate::queries::gather::large_response_busy;

/// The timers of one read.
pub(crate) struct Pacer<'a> {
    pub node: &'a dyn AdminNode,
    until: Instant,
    yielded_at: Cell<Instant>,
}

impl<'a> Pacer<'a> {
    pub(crate) fn new(node: &'a dyn AdminNode) -> Self {
        let now = node.monotonic();
        Self { node, until: now + limits::CATALOG_TIMEOUT, yielded_at: Cell::new(now) }
    }

    /// A time that is at most one slice of work old. It saves a clock reading for each row.
    pub(crate) fn recent_time(&self) -> Instant {
        self.yielded_at.get()
    }

    /// Lets the node's other tasks run from time to time, among them the renewal of its lease. Fails
    /// once the request has taken too long.
    pub(crate) async fn pace(&self) -> Result<(), Refusal> {
        let now = self.node.monotonic();
        if now >= self.until {
            let seconds = limits::CATALOG_TIMEOUT.as_secs();
            return Err(unavailable(message!(
                "scan_timeout",
                "it took more than {seconds} s",
                seconds
            )));
        }
        if now.since(self.yielded_at.get()) >= limits::CATALOG_WORK_SLICE {
            self.node.yield_now().await;
            self.yielded_at.set(self.node.monotonic());
        }
        Ok(())
    }
}

/// Bounds the memory of a result that is collected before it is sent.
pub struct ResultBudget<'a> {
    node: &'a dyn AdminNode,
    bytes: usize,
    permit: Option<LargeResponsePermit>,
    listings: Arc<ListingMemory>,
    reserved: TransferReservation,
}

impl<'a> ResultBudget<'a> {
    pub fn new(node: &'a dyn AdminNode) -> Self {
        Self {
            node,
            bytes: 0,
            permit: None,
            listings: node.facts().listings,
            reserved: TransferReservation::default(),
        }
    }

    /// Accounts for one more row with this much text.
    pub fn add(&mut self, text_bytes: usize) -> Result<(), QueryError> {
        self.bytes += text_bytes + limits::LISTING_ROW_BYTES;
        if self.bytes > limits::LISTING_LARGE_BYTES && self.permit.is_none() {
            self.permit = self.node.large_response_permit();
            if self.permit.is_none() {
                return Err(large_response_busy());
            }
        }
        if self.bytes <= limits::LISTING_BYTES_MAX {
            let grown = self.listings.grow(self.node.monotonic(), &mut self.reserved, self.bytes);
            return grown.map_err(|_| large_response_busy());
        }
        let limit = limits::LISTING_BYTES_MAX >> 20;
        Err(QueryError {
            core: None,
            why: message!(
                "scan_too_large",
                "the result exceeds {limit} MiB; narrow the search by name or address",
                limit
            ),
        })
    }
}

/// The refusal of a request that cannot be answered completely.
pub(crate) fn unavailable(why: impl ToMessage) -> Refusal {
    let message =
        message!("no_complete_answer", "no complete answer is available: {why}; retry", why);
    Refusal::new(RefusalKind::Unavailable, message)
}

/// The refusal of a request that a core of this node did not answer.
pub(crate) fn core_failure(error: QueryError) -> Refusal {
    unavailable(error.to_string())
}

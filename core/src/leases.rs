//! Leases: registrations that last as long as their client renews them, such as Nacos instances with HTTP heartbeats and
//! `/v1` providers with a TTL.
//!
//! **Only the owner of the slot has a lease, and only a waiting client can make a write new.** A lease is a claim without a
//! session, which is replicated and journaled like any other. Each write gives it a *date*, in which no clock has a part.
//!
//! ```text
//! request ──► any core ──► the service's home core ──link──► the owner ──► its replicas
//!             retries      tickets, outbox, overlay          dates, timers
//! ```
//!
//! 1. **Ticket.** A session gives each request the latest date that it had received from the slot's owner when it read the
//!    request. Responses, replication streams and announcements carry dates. The slot table does not.
//! 2. **Write.** The owner applies a write only if the lease's date is not later than the ticket, and confirms it once the first
//!    replica has it. A delayed or stored write therefore replaces nothing that was written after its node had read it.
//! 3. **Stale.** Otherwise the owner returns its latest date. The write is repeated with that ticket only if its client has
//!    just sent it, and still waits.
//! 4. **Floor.** A lease that ends leaves a tombstone with its date. Forgetting one raises the slot's *floor*, which is the date
//!    of every unknown lease. Replicas keep only the floor, and journals only the latest date of the slot.
//! 5. **Heartbeat.** It restarts the timers. The session reports success at once if its copy has the lease, or while the owner is
//!    silent. A full heartbeat is a write only if it describes a value that the lease has never had: that registration was lost.
//! 6. **Expiry.** Only a complete owner runs timers. Marking and removing are replicated, so a deposed owner can do neither.
//! 7. **Outbox.** A session keeps each applied write for a while, and sends it in its resyncs. The later date wins. This covers
//!    the loss of an owner together with its first replica.
//! 8. **Isolation.** An isolated node holds each write with its ticket, and shows it in its degraded lists. When it heals, rule 2
//!    decides. The owner returns the age of the state that makes it stale, and the node repeats it with a new ticket only if it is
//!    younger. No delay can make that wrong. Of two held writes the younger one wins, and in doubt a deregistration.
//!
//! This module has what all those places share.

mod caller;
mod claim;
mod request;
mod ticket;

pub(crate) use caller::{adopt_credentials, has_login_of};
pub(crate) use claim::{
    LeaseKey, claim_for, digest_of, find_claim, redescribed, retimed, terms_of, with_health,
};
pub(crate) use request::first_timeout;
pub use request::{LeaseReply, LeaseRequest};
pub(crate) use ticket::UNAWAITED;
pub use ticket::{KnownDate, LeaseAttempt, LeaseResult};

#[cfg(test)]
mod tests;

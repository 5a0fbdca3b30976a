//! The decisions that all client protocols share: who a caller is, what it may do, and how wrong
//! secrets and refusals are limited.
//!
//! ```text
//! credential ──► Guard::verify ──► Throttle::judge ──► Caller ──► Guard::authorize ──► Grant
//! ```
//!
//! A [`Grant`] is needed to register or subscribe. A [`KeyChange`] ends the grants that it no longer
//! allows.

pub mod cut_offs;
mod fair_queue;
mod grants;
mod guard;
mod identity;
pub(crate) mod list_times;
mod refusal_limiter;
mod revocation;
mod throttle;

pub use fair_queue::FairQueue;
pub use grants::{GrantTable, HeldRegistration, ListFormat};
#[cfg(test)]
pub(crate) use guard::tests;
pub use guard::{ConfigGrant, Credential, Grant, Guard, Verification, check_name, check_service};
pub use identity::ConnectionIdentity;
pub use refusal_limiter::RefusalLimiter;
pub use revocation::{BoltPrincipals, KeyChange, Revocation};
pub use rollcall_protocol::model::caller::{Caller, Principal, Protocol};
pub use throttle::{Attempt, EstablishedKeys, GuessTarget, SecretKind, Throttle, Verdict};

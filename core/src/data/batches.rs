//! The owner's part in a gRPC batch that sends only its changed instances.
//!
//! Repeating an instance would make it the newest registration of its address. Only the owner knows
//! whether that matters, so the session first repeats one stored claim as a check.

use std::sync::Arc;

use crate::cluster::exchange::{Denial, OwnerLimit, Token};
use crate::machine::Now;
use crate::model::names::DataInfoId;
use crate::model::publisher::{Holder, Publisher};

use super::datum::Datum;
use super::topology::Topology;
use super::{Effect, ShardWriter, memory};

/// Handles a `Put` with a partial token, and returns the fields of its `Done`.
#[cold]
pub(super) fn on_partial_put<T: Topology>(
    writer: &mut ShardWriter<'_, T>,
    now: Now,
    service: DataInfoId,
    publisher: Arc<Publisher>,
    token: Token,
    out: &mut Vec<Effect>,
) -> (Token, Option<Denial>) {
    if writer.state.is_listed(&service, &publisher) {
        let datum = writer.state.datums.get(&service);
        return (datum.map_or(token, |it| mark_if_listed(it, publisher.holder, token)), None);
    }
    match check_free_room(writer, &service, &publisher) {
        Ok(()) => (token, writer.put(now, service, publisher, Some(out))),
        Err(bound) => (token, Some(Denial::NoRoom(bound))),
    }
}

/// Reports the claims of a connection in the token, if nothing can be hiding one of them.
fn mark_if_listed(datum: &Datum, holder: Holder, token: Token) -> Token {
    let claims = Vec::from_iter(datum.claims().filter(|it| it.holder == holder));
    if claims.iter().any(|it| datum.is_contested(&it.register_id)) {
        return token;
    }
    token.with_listed(claims.into_iter())
}

/// Checks that a publisher fits although all other claims of its connection stay.
fn check_free_room<T: Topology>(
    writer: &mut ShardWriter<'_, T>,
    service: &DataInfoId,
    publisher: &Publisher,
) -> Result<(), OwnerLimit> {
    let state = &mut *writer.state;
    let exceeded = writer.topology.exceeded_memory_limit(service, publisher, state.stored_bytes());
    if let Some(limit) = exceeded
        && !memory::admit_renewal(state, service, publisher)
    {
        return Err(OwnerLimit::Memory { limit });
    }
    match state.datums.get_mut(service) {
        Some(datum) => datum.check_capacity(service, publisher, &state.capacity),
        None => Ok(()),
    }
}

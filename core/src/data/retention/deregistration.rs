//! Ends the grace period of a registration that its client has removed over a newer connection.
//!
//! A Bolt client does that with a higher version. The other protocols have no versions, and two live
//! clients may register the same instance, so only the claims without a connection end.

use crate::cluster::exchange::{Removal, ToSession};
use crate::data::topology::Topology;
use crate::data::{Effect, ShardWriter};
use crate::history::Cause;
use crate::limits;
use crate::machine::Now;
use crate::model::names::{DataInfoId, NodeCore, RegisterId};
use crate::model::publisher::Precedence;

/// A client's own removal of a claim that has no versions.
pub(in crate::data) struct Deregistration {
    service: DataInfoId,
    id: RegisterId,
    precedence: Precedence,
}

impl Deregistration {
    #[inline]
    pub(in crate::data) fn of(
        service: &DataInfoId,
        id: &RegisterId,
        removal: &Removal,
        cause: Cause,
    ) -> Option<Self> {
        (removal.holder.connect_id.is_gateway() && cause == Cause::Deregistered).then(|| Self {
            service: service.clone(),
            id: id.clone(),
            precedence: removal.precedence,
        })
    }

    /// Removes the claims of sessions that are down. Any other session knows its connections, and decides itself.
    pub(in crate::data) fn end_older_claims<T: Topology>(
        self,
        writer: &mut ShardWriter<'_, T>,
        now: Now,
        sender: NodeCore,
        out: &mut Vec<Effect>,
    ) {
        let datum = writer.state.datums.get(&self.service).into_iter();
        let claims = datum.flat_map(|it| it.claims_to(&self.id));
        let is_unclaimed = self.precedence == Precedence::UNCLAIMED;
        let latest = self
            .precedence
            .timestamp
            .saturating_add(limits::DEREGISTRATION_SKEW_MS);
        let older = claims.filter(|it| is_unclaimed || it.precedence.timestamp <= latest);
        for (holder, precedence) in Vec::from_iter(older.map(|it| (it.holder, it.precedence))) {
            let (data_info_id, register_id) = (self.service.clone(), self.id.clone());
            if let Some(session) = writer.topology.session_of(holder, sender) {
                if !is_unclaimed && precedence > self.precedence {
                    continue;
                }
                let message = ToSession::Deregistered {
                    data_info_id,
                    register_id,
                    precedence,
                };
                writer
                    .topology
                    .route(Effect::ToSession { session, message }, out);
            } else {
                let removal = Removal {
                    holder,
                    precedence,
                    may_return: false,
                    successor: None,
                };
                writer.remove(
                    now,
                    data_info_id,
                    register_id,
                    &removal,
                    Cause::Deregistered,
                );
            }
        }
        // Only the owner knows that the instance is gone everywhere, so that its overrides can end.
        let datum = writer.state.datums.get(&self.service);
        if is_unclaimed && datum.is_none_or(|it| it.claims_to(&self.id).next().is_none()) {
            let message = ToSession::Deregistered {
                data_info_id: self.service,
                register_id: self.id,
                precedence: self.precedence,
            };
            writer.topology.route(
                Effect::ToSession {
                    session: sender,
                    message,
                },
                out,
            );
        }
    }
}

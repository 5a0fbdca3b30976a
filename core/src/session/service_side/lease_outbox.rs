//! The writes of leases that this session has answered, and that an owner may lack.
//!
//! A *confirmed* write has a date. Only the owner and its first replica are known to have it. A *held* write was answered by
//! this node alone, while it was isolated, and has only its ticket. Sending either again can undo nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::lease::{LeaseCall, LeaseDate, Standing, StoredWrite};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::RemovalAllowance;

use crate::leases::LeaseKey;
use crate::limits;

/// A call, and the service of its lease.
pub(super) type ServiceCall = (DataInfoId, Arc<LeaseCall>);

#[derive(Debug)]
struct ConfirmedWrite {
    write: ServiceCall,
    date: LeaseDate,
    version: DatumVersion,
    confirmed_at: Instant,
}

#[derive(Debug)]
struct HeldWrite {
    write: ServiceCall,
    ticket: LeaseDate,
    /// The client's last request.
    renewed_at: Instant,
    held_at: Instant,
}

/// The stored writes of the services whose home is this core.
#[derive(Debug, Default)]
pub(super) struct LeaseOutbox {
    confirmed: VecDeque<ConfirmedWrite>,
    confirmed_bytes: usize,
    allowance: RemovalAllowance,
    /// No confirmed write is dropped for its age before this.
    kept_until: Instant,
    held: BTreeMap<Token, HeldWrite>,
    /// Only the latest write of each lease is held.
    held_tokens: BTreeMap<(DataInfoId, LeaseKey), Token>,
    held_bytes: usize,
    last_token: u64,
}

impl LeaseOutbox {
    pub(super) fn new(allowance: RemovalAllowance) -> Self {
        Self { allowance, ..Self::default() }
    }

    /// Numbers the calls and the held writes.
    pub(super) fn next_token(&mut self) -> Token {
        self.last_token += 1;
        Token(self.last_token)
    }

    pub(super) fn bytes(&self) -> usize {
        self.confirmed_bytes + self.held_bytes
    }

    pub(super) fn on_confirmed(
        &mut self,
        now: Instant,
        write: ServiceCall,
        date: LeaseDate,
        version: DatumVersion,
    ) {
        self.confirmed_bytes += bytes_of(&write.0, &write.1);
        // Bounded by the allowance, below.
        self.confirmed.push_back(ConfirmedWrite { write, date, version, confirmed_at: now });
        while 2 * self.confirmed_bytes > self.allowance.bytes() && self.drop_oldest() {}
    }

    fn drop_oldest(&mut self) -> bool {
        let Some(ConfirmedWrite { write: (service, call), .. }) = self.confirmed.pop_front() else {
            return false;
        };
        self.confirmed_bytes -= bytes_of(&service, &call);
        true
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let oldest = self.confirmed.front()?;
        Some(self.kept_until.max(oldest.confirmed_at + limits::LEASE_OUTBOX_TIME))
    }

    /// Drops the confirmed writes that all replicas have by now. While the node is isolated, no new owner can get them.
    pub(super) fn expire(&mut self, now: Instant, is_isolated: bool) {
        if is_isolated {
            self.kept_until = now + limits::LEASE_OUTBOX_TIME;
        }
        while self.next_timeout().is_some_and(|at| at <= now) {
            self.drop_oldest();
            if self.confirmed.is_empty() {
                self.confirmed.shrink_to_fit();
            }
        }
    }

    /// The confirmed writes, oldest first, each with the version of the list that has it.
    pub(super) fn confirmed(&self) -> impl Iterator<Item = (&ServiceCall, DatumVersion)> {
        self.confirmed.iter().map(|it| (&it.write, it.version))
    }

    /// Whether there is room to hold a call, if it turns out to be a write.
    pub(super) fn can_hold(&self, service: &DataInfoId, call: &LeaseCall) -> bool {
        self.held_bytes + bytes_of(service, call) <= limits::LEASE_HELD_BYTES_MAX
            || self.held_tokens.contains_key(&key_of(service, call))
                && self.held_bytes <= limits::LEASE_HELD_BYTES_MAX
    }

    /// Holds a write in place of the lease's earlier one. `now` is the time of the client's request.
    pub(super) fn hold(
        &mut self,
        now: Instant,
        token: Token,
        write: ServiceCall,
        ticket: LeaseDate,
    ) {
        let key = key_of(&write.0, &write.1);
        if let Some(&earlier) = self.held_tokens.get(&key) {
            self.release(earlier);
        }
        self.held_bytes += bytes_of(&write.0, &write.1);
        self.held_tokens.insert(key, token);
        self.held.insert(token, HeldWrite { write, ticket, renewed_at: now, held_at: now });
    }

    /// Records a heartbeat for the write that is held for its lease, if there is one.
    pub(super) fn on_heartbeat(&mut self, now: Instant, service: &DataInfoId, call: &LeaseCall) {
        let token = self.held_tokens.get(&key_of(service, call));
        if let Some(held) = token.and_then(|token| self.held.get_mut(token)) {
            held.renewed_at = now;
        }
    }

    /// Stops holding a write, and returns it.
    pub(super) fn release(&mut self, token: Token) -> Option<ServiceCall> {
        let (service, call) = self.held.remove(&token)?.write;
        self.held_bytes -= bytes_of(&service, &call);
        self.held_tokens.remove(&key_of(&service, &call));
        Some((service, call))
    }

    /// The held writes of the selected services, as requests that their owners answer.
    pub(super) fn held_messages(
        &self,
        now: Instant,
        is_selected: impl Fn(&DataInfoId) -> bool,
    ) -> Vec<ToData> {
        let held = self.held.iter().filter(|(_, held)| is_selected(&held.write.0));
        held.filter_map(|(&token, _)| self.held_message(now, token)).collect()
    }

    pub(super) fn held_message(&self, now: Instant, token: Token) -> Option<ToData> {
        let held = self.held.get(&token)?;
        let (data_info_id, call) = held.write.clone();
        Some(ToData::Lease { data_info_id, token, call, standing: held.standing(now) })
    }

    /// All writes, for the resyncs of their slots.
    pub(super) fn all(&self, now: Instant) -> impl Iterator<Item = (&ServiceCall, Standing)> {
        let confirmed = self.confirmed.iter().map(move |it| {
            let (date, version, age_ms) = (it.date, it.version, age_ms(now, it.confirmed_at));
            (&it.write, Standing::Confirmed { date, version, age_ms })
        });
        confirmed.chain(self.held.values().map(move |held| (&held.write, held.standing(now))))
    }
}

impl HeldWrite {
    fn standing(&self, now: Instant) -> Standing {
        let (age_ms, held_for_ms) = (age_ms(now, self.renewed_at), age_ms(now, self.held_at));
        Standing::Held { ticket: self.ticket, age_ms, held_for_ms }
    }
}

/// The form in which a resync carries a write.
pub(super) fn stored((service, call): &ServiceCall, standing: Standing) -> StoredWrite {
    StoredWrite { service: service.clone(), call: Arc::clone(call), standing }
}

fn age_ms(now: Instant, since: Instant) -> u32 {
    u32::try_from(now.since(since).as_millis()).unwrap_or(u32::MAX)
}

fn key_of(service: &DataInfoId, call: &LeaseCall) -> (DataInfoId, LeaseKey) {
    (service.clone(), LeaseKey::of(&call.id))
}

fn bytes_of(service: &DataInfoId, call: &LeaseCall) -> usize {
    let value_bytes = call.action.terms().map_or(0, |terms| terms.boxes.bytes().len());
    limits::LEASE_BYTES + service.len() + 2 * call.id.text_bytes() + value_bytes
}

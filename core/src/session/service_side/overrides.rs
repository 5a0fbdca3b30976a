//! The overrides of the services whose home is this core: the index that lists are encoded with,
//! and the timers that end them.

use std::collections::BTreeMap;

use rollcall_meta_core::auth::{Permission, Proof};
use rollcall_meta_core::membership::lacks_session_node;
use rollcall_meta_core::overrides::{self, Author, Override, OverrideEnds, ServiceOverrides};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Publisher, Publishers};
use rollcall_protocol::model::version::DatumVersion;

use crate::access::{Guard, Principal};
use crate::data::Data;
use crate::limits;
use crate::session::context::SessionContext;
use crate::session::event::Effect;

/// The overridden services of one core. It is empty, and has no timer, while there are none.
#[derive(Debug, Default)]
pub(super) struct HomeOverrides {
    services: BTreeMap<DataInfoId, ServiceOverrides>,
    ends: OverrideEnds,
    /// The services whose overrides have changed since the last timeout, with the bytes that the
    /// overrides add to their lists.
    changed: BTreeMap<DataInfoId, usize>,
    /// The access keys at the last review.
    guard: Guard,
    /// How many deregistrations of the shard were compared with the overrides.
    compared: usize,
    next_review: Instant,
    due_at: Option<Instant>,
}

impl HomeOverrides {
    pub(super) fn of(&self, service: &DataInfoId) -> Option<&ServiceOverrides> {
        self.services.get(service)
    }

    /// The current overrides, without their timers.
    pub(super) fn snapshot(&self) -> Self {
        Self { services: self.services.clone(), ..Self::default() }
    }

    #[inline]
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.due_at
    }

    /// Reads the stored override of an address, which may have been removed.
    pub(super) fn reload(
        &mut self,
        context: &SessionContext,
        service: &DataInfoId,
        address: InstanceAddress,
    ) {
        let stored = Override::load(&context.meta, &overrides::id(service, &address));
        self.ends.on_changed(service, &address, &stored);
        let entry = self.services.entry(service.clone());
        let overrides = entry.or_insert_with(|| ServiceOverrides::new(service.clone()));
        overrides.set(address, stored);
        self.changed.insert(service.clone(), overrides.metadata_bytes());
        if overrides.is_empty() {
            self.services.remove(service);
            self.ends.forget(service);
        }
        self.due_at = Some(Instant::default());
    }

    /// Ends the overrides of a registration that its provider has removed. `publisher` is `None` if
    /// this node did not hold it.
    pub(super) fn on_deregistered(
        &mut self,
        service: &DataInfoId,
        register_id: &RegisterId,
        publisher: Option<&Publisher>,
    ) {
        if let Some(overrides) = self.services.get(service) {
            self.ends.on_deregistered(overrides, register_id, publisher);
            self.due_at = Some(Instant::default());
        }
    }

    /// `shard` is `None` until a cluster node has joined.
    pub(super) fn handle_timeout(
        &mut self,
        now: Instant,
        context: &SessionContext,
        shard: Option<&Data>,
        out: &mut Vec<Effect>,
    ) {
        if let Some(shard) = shard {
            self.end_deregistered(shard);
        }
        if self.due_at.is_none_or(|at| at > now) {
            return;
        }
        for (data_info_id, bytes) in std::mem::take(&mut self.changed) {
            out.push(Effect::ReserveInList { data_info_id, bytes });
        }
        if self.next_review <= now {
            self.next_review = now + limits::OVERRIDE_REVIEW_INTERVAL;
            if let Some(shard) = shard {
                self.review(now, context, shard);
            }
        }
        let endings = self.ends.take_due(now).into_iter();
        out.extend(endings.map(|ending| Effect::EndOverride(Box::new(ending))));
        self.due_at = (!self.services.is_empty()).then_some(self.next_review);
    }

    /// Ends the overrides that the node of a deregistration may not have had yet.
    fn end_deregistered(&mut self, shard: &Data) {
        let recent = shard.deregistered();
        let compared = std::mem::replace(&mut self.compared, recent.count());
        let earlier = recent.after(if self.changed.is_empty() { recent.count() } else { 0 });
        let earlier = earlier.filter(|(service, _)| self.changed.contains_key(service));
        for (service, publisher) in recent.after(compared).chain(earlier) {
            if let Some(overrides) = self.services.get(service) {
                let successor = shard.datum(service).and_then(|it| it.find(&publisher.register_id));
                self.ends.on_removed_at_owner(overrides, publisher, successor);
                self.due_at = Some(Instant::default());
            }
        }
    }

    /// Finds the overrides that must end, among those of the services that this core owns.
    fn review(&mut self, now: Instant, context: &SessionContext, shard: &Data) {
        if let Some(guard) = self.guard.reloaded(&context.meta) {
            self.guard = guard;
        }
        let guard = &self.guard;
        // Neither side of a partition knows which instances are registered on the other.
        let is_partitioned = context.is_isolated || lacks_session_node(&context.meta);
        let counts_absences = !is_partitioned && !context.meta.is_expiry_paused();
        let unpublished = Publishers::default();
        self.ends.begin_review();
        for (service, overrides) in &self.services {
            let is_owner = shard.is_complete(service);
            if is_owner {
                let may_publish = |author: &Author| may_publish(guard, author, service);
                self.ends.check_authors(overrides, may_publish);
            }
            if !(is_owner && counts_absences) {
                self.ends.forget(service);
                continue;
            }
            let datum = shard.datum(service);
            let version = datum.map_or(DatumVersion::UNKNOWN, |it| it.version());
            let publishers = datum.map_or(&unpublished, |it| it.publishers());
            self.ends.review(now, overrides, version, publishers);
        }
    }
}

fn may_publish(guard: &Guard, author: &Author, service: &DataInfoId) -> bool {
    let principal = match author {
        Author::Operator => return true,
        Author::Anonymous => None,
        Author::Key { name, generation } => {
            Some(Principal { name: name.clone(), generation: *generation, proof: Proof::Lasting })
        }
    };
    guard.allows(principal.as_ref(), Permission::Publish, service)
}

//! Answers a query for a service that is not watched, from the copy in this core's shard.
//!
//! A replica can lag, or hold a change that its owner has not confirmed. So the owner checks the version of the copy,
//! after the query has arrived. It agrees only if it would have sent that same list, and its response waits for the
//! first replica like any other. In every other case, and if the owner is late, the query subscribes.
//!
//! The list then becomes the view of an idle service if the cache takes it. That view shares the publishers of the copy.

use std::collections::BTreeMap;

use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::resync::VisibleList;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::{self, Publishers};
use rollcall_protocol::model::version::DatumVersion;

use super::interests::{ListRules, QueriedList};
use super::list_source::{ListSource, QueryStage};
use super::reads::Lookup;
use super::{ServiceHandler, prefetch};
use crate::data::Data;
use crate::limits;

/// The lookups in progress. Each core has at most `LOOKUPS_MAX`.
#[derive(Debug, Default)]
pub(super) struct CopyReads {
    /// Those that wait for the shard, until the end of the turn.
    pub(super) queued: Vec<Lookup>,
    /// The copies that replicas have sent. They also wait for the shard, until the end of the turn.
    pub(super) arrived: Vec<VisibleList>,
    /// The lookups that wait for an owner, oldest first.
    checks: BTreeMap<Token, CopyCheck>,
    last_token: u64,
}

#[derive(Debug)]
struct CopyCheck {
    lookup: Lookup,
    version: DatumVersion,
    publishers: Publishers,
    until: Instant,
    /// This node has acknowledged a change that the list may lack, so no later query may get it.
    is_overtaken: bool,
}

impl CopyReads {
    #[inline]
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if !self.queued.is_empty() || !self.arrived.is_empty() {
            return Some(Instant::default());
        }
        self.checks.first_key_value().map(|(_, it)| it.until)
    }

    /// Notes a change that the owner has confirmed to another node. The confirmations for this node
    /// arrive in order with the results of the checks.
    pub(super) fn on_write(&mut self, service: &DataInfoId) {
        for check in self.checks.values_mut() {
            check.is_overtaken |= check.lookup.service == *service;
        }
    }
}

impl ServiceHandler<'_> {
    /// Takes the copies of replicas, has those of the queued lookups checked, and gives up the checks that are late.
    pub(in crate::session) fn serve_copy_reads(&mut self, shard: &Data) {
        for list in std::mem::take(&mut self.side.copy_reads.arrived) {
            self.on_copy(list, shard);
        }
        let now = self.now.monotonic;
        while let Some(oldest) = self.side.copy_reads.checks.first_entry()
            && oldest.get().until <= now
        {
            let check = oldest.remove();
            self.answer_lookup(&check.lookup, None);
        }
        let mut queued = std::mem::take(&mut self.side.copy_reads.queued);
        for lookup in queued.drain(..) {
            let datum = shard.owners_datum(&lookup.service).filter(|it| is_short(it.publishers()));
            let Some(datum) = datum else {
                self.answer_lookup(&lookup, None);
                continue;
            };
            prefetch::records_of(datum.publishers());
            let reads = &mut self.side.copy_reads;
            reads.last_token += 1;
            let (token, version) = (Token(reads.last_token), datum.version());
            let data_info_id = lookup.service.clone();
            let (publishers, until) =
                (datum.publishers().clone(), now + limits::COPY_CHECK_TIMEOUT);
            let check = CopyCheck { lookup, version, publishers, until, is_overtaken: false };
            reads.checks.insert(token, check);
            self.send_to_owner(ToData::CheckCopy { data_info_id, token, version });
        }
        // It keeps its capacity. No answer queues another lookup.
        self.side.copy_reads.queued = queued;
    }

    pub(super) fn on_copy_checked(&mut self, token: Token, is_current: bool) {
        let Some(check) = self.side.copy_reads.checks.remove(&token) else {
            return;
        };
        let CopyCheck { lookup, version, publishers, is_overtaken, .. } = check;
        let service = &lookup.service;
        // A refresh gets a time that the next list must exceed, which takes a watched service.
        let is_refresh = lookup.list.is_refresh;
        if !is_current || is_refresh && is_overtaken {
            return self.answer_lookup(&lookup, None);
        }
        match self.side.list_source(self.context, service, QueryStage::Checked) {
            ListSource::CheckedCopy => {}
            ListSource::View => return self.read_cache(&lookup),
            _ => return self.answer_lookup(&lookup, None),
        }
        prefetch::texts_of(&publishers);
        let is_cached = !is_overtaken && (is_refresh || self.side.interests.admits_queried());
        if is_cached && let Some(mut cluster) = self.cluster() {
            cluster.record_missing(service, version, &Vec::from_iter(publishers.iter().cloned()));
        }
        let (side, context) = (&mut *self.side, &mut *self.context);
        let overrides = Some(&side.overrides);
        let rules = ListRules { options: &context.options, meta: &context.meta, overrides };
        let projection = &lookup.list.projection;
        let list = QueriedList::encode(
            rules,
            (service, projection),
            version,
            publishers,
            &mut context.stats,
        );
        let body = list.body();
        if is_cached {
            side.interests.insert_queried(self.now.monotonic, list, &mut side.interest_actions);
            // The owner may not have applied a recent change yet.
            if side.overrides.of(service).is_some() {
                side.interests.mark_outdated(service);
            }
            self.perform_interest_actions(None);
        }
        self.answer_lookup(&lookup, Some(body));
    }
}

/// Whether a list is cheap enough to encode for each query. An empty one may need a new version first.
fn is_short(list: &Publishers) -> bool {
    let bytes = list.len() * publisher::OVERHEAD_BYTES + list.pushed_bytes();
    !list.is_empty() && bytes <= limits::COPY_READ_BYTES_MAX
}

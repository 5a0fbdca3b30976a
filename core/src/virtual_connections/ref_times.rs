//! Decides which lists reach a gRPC client with a later `lastRefTime` than their own.
//!
//! Only a list that follows its owner gets the current time. An unknown service must not empty the
//! client's list, and a replica's copy or the last known list may be older than the client's.
//!
//! A node corrects that time by its measured clock skew. Otherwise a client that changes nodes could discard later
//! lists. On a single node whose clock is set back, the time runs at half speed until the two agree.
//!
//! A later change has its own time, but at least one more than the previous list had. A query of a subscribed list
//! gets at least the time of the last push. Once the owner confirms a list that kept its own time, it is pushed
//! with the current one.

use bytes::Bytes;
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::InstanceFilter;
use rollcall_protocol::nacos::ref_time::{self, TimeScale};

use super::lists::OfferedList;
use super::{Reply, TableHost, VirtualConnections};
use crate::access::list_times::ListTimes;
use crate::sdk_answers;

impl<H: TableHost> VirtualConnections<H> {
    /// Sets what this node's wall clock lacks to agree with the other nodes.
    pub fn set_clock_correction(&mut self, correction_ms: i64) {
        self.list_clock.correction_ms = correction_ms;
    }

    /// Takes a reading of the wall clock. Even an idle core needs a recent one when that clock is set back.
    pub(crate) fn observe_clock(&mut self, now: Now) {
        self.list_clock.steady_ms(now);
    }

    /// Gives the next list of a subscription the current time.
    pub(super) fn renew_ref_time(
        &mut self,
        id: ConnectId,
        service: &DataInfoId,
        name: &RegisterId,
    ) {
        if let Some(times) = self.times_of(id, service, name) {
            times.needs_current_time = true;
        }
    }

    /// Sets the time with which a subscription gets a list. Returns `None` if the subscription has ended.
    #[inline]
    pub(super) fn date_list<'a>(
        &mut self,
        id: ConnectId,
        service: &DataInfoId,
        name: &RegisterId,
        list: OfferedList<'a>,
    ) -> Option<OfferedList<'a>> {
        let times = self.times_of(id, service, name)?;
        let encoded_ms = TimeScale::Milliseconds.ref_time(list.version);
        let mut sent_ms = times.on_list(encoded_ms);
        if times.needs_current_time
            && times.is_confirmed
            && let Some(now_ms) = self.current_time_for(list.version)
        {
            let times = self.times_of(id, service, name)?;
            times.needs_current_time = false;
            sent_ms = times.raise(encoded_ms, now_ms);
        }
        // A value of the legacy scale is above every time.
        let is_raised =
            sent_ms > encoded_ms && ref_time::read(list.json).is_some_and(|it| it < sent_ms);
        Some(OfferedList { ref_time: is_raised.then_some(sent_ms), ..list })
    }

    /// The response to a query. SDKs store it in the same cache as the lists of their subscription.
    pub(super) fn query_reply(
        &mut self,
        id: ConnectId,
        service: &DataInfoId,
        filter: &InstanceFilter,
        list: Bytes,
        follows_owner: bool,
    ) -> Reply {
        let Some(connection) = self.connections.get(id).filter(|_| id.is_grpc()) else {
            return Reply::List(list);
        };
        let is_refresh = follows_owner && sdk_answers::redates_lists(connection.sdk);
        let may_subscribe = !filter.only_healthy && connection.grants.subscribes(service);
        let Some(encoded) = (is_refresh || may_subscribe).then(|| ref_time::read(&list)).flatten()
        else {
            return Reply::List(list);
        };
        let floor =
            if is_refresh { ref_time::refreshed(encoded, self.now.wall_ms) } else { encoded };
        let version = DatumVersion::first_at(encoded);
        if encoded >= ref_time::LEGACY_MIN || version.issued_ms().is_none() {
            return Reply::with_time(list, (floor > encoded).then_some(floor));
        }
        let now_ms = is_refresh.then(|| self.current_time_for(version)).flatten().unwrap_or(0);
        let name = may_subscribe.then(|| self.subscription_name(id, &filter.clusters));
        let sent = match name.and_then(|it| self.times_of(id, service, &it)) {
            Some(times) if !times.is_confirmed => times.on_list(encoded),
            Some(times) => {
                let next_ms = now_ms.min(times.on_list(encoded) + 1);
                times.raise(encoded, floor.max(next_ms))
            }
            // Go refreshes the lists of its cache files without a subscription.
            None => floor.max(now_ms),
        };
        Reply::with_time(list, (sent > encoded).then_some(sent))
    }

    /// The current time, if a list with this version may have it.
    fn current_time_for(&mut self, version: DatumVersion) -> Option<u64> {
        version.issued_ms()?;
        if version.is_degraded() || self.condition.is_cut_off || self.may_be_deposed() {
            return None;
        }
        let has_peers = self.cluster.has_peers;
        let clock = &mut self.list_clock;
        Some(match has_peers || clock.correction_ms != 0 {
            true => clock.corrected_ms(self.now),
            false => clock.steady_ms(self.now),
        })
    }

    fn times_of(
        &mut self,
        id: ConnectId,
        service: &DataInfoId,
        name: &RegisterId,
    ) -> Option<&mut ListTimes> {
        self.connections.get_mut(id)?.grants.times_mut(service, name)
    }
}

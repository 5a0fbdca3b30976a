//! Loads the memory that a batch of messages from other nodes will need, so that the cache misses overlap.

use std::hint::black_box;
use std::sync::Arc;

use rollcall_cluster::exchange::ToData;
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::replication::ToReplica;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};

use super::Data;
use crate::limits::PREFETCH_BATCH;

impl Data {
    /// Works in passes, each of which follows one pointer for all messages. It changes nothing.
    pub(crate) fn prefetch(&self, messages: [Option<&PeerMessage>; PREFETCH_BATCH]) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        cluster.prefetch(messages.map(|it| Some(it?.slot)));
        let changed = messages.map(|it| changed_registration(it?));
        let datums = changed.map(|it| self.state.datums.get(it?.0).zip(it));
        for (datum, _) in datums.iter().flatten() {
            black_box(datum.publishers().is_empty());
        }
        let stored = datums.map(|it| it.and_then(|(datum, (_, id))| datum.publishers().find(id)));
        for publisher in stored.iter().flatten() {
            black_box((Arc::strong_count(publisher), publisher.precedence.stamp));
            black_box(publisher.boxes.bytes().first().copied());
        }
    }
}

/// The first registration that a message changes.
fn changed_registration(message: &PeerMessage) -> Option<(&DataInfoId, &RegisterId)> {
    match &message.content {
        PeerPayload::ToData(ToData::Put { data_info_id, publisher, .. }) => {
            Some((data_info_id, &publisher.register_id))
        }
        PeerPayload::ToReplica(ToReplica::Entries { entries, .. }) => {
            let entry = entries.first()?;
            Some((&entry.data_info_id, &entry.registration.as_ref()?.register_id))
        }
        _ => None,
    }
}

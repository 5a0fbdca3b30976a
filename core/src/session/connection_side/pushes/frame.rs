//! Encodes a push: a small prefix for the group, followed by the body that all groups share.

use std::rc::Rc;

use bytes::Bytes;
use rollcall_protocol::bolt::{FrameError, Head, Protocol, Shared};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::{received_config_data, received_data};
use rollcall_protocol::support::shared_body::SharedBody;

use super::PushScheduler;
use crate::limits;
use crate::query::topic::{Projection, TopicKey};
use crate::session::connection_side::index::{ConnectionIndex, TableIndex};

/// What must be sent after the per-connection bytes of a push.
#[derive(Debug)]
pub struct PushSuffix {
    /// The body, shared by all pushes of this version.
    pub body: Rc<SharedBody>,
    /// The checksum that follows the body, if the protocol has one.
    pub checksum: Option<[u8; 4]>,
}

/// A push without protocol framing.
#[derive(Debug)]
pub struct PushContent {
    pub key: TopicKey,
    /// The version of the body.
    pub version: DatumVersion,
    /// The version since which the list is unchanged.
    pub changed: DatumVersion,
    /// The encoded list, shared by all subscribers of the topic.
    pub body: Bytes,
    /// The registrations of the connection that the push addresses.
    pub register_ids: Vec<RegisterId>,
}

impl PushScheduler {
    /// The content and receivers of a push. `None` if its connection or topic is gone.
    pub(in crate::session) fn push_content(
        &mut self,
        connection: ConnectionIndex,
        request_id: u32,
    ) -> Option<PushContent> {
        let push = &mut self.in_flight.find(connection, request_id)?.target;
        let group = &self.groups[push.group.position()];
        let topic = &self.topics[group.topic.position()];
        // The topic holds only its latest body, so the push takes that version.
        push.version = topic.version?;
        let subscribers = group.subscribers.iter();
        let addressed = subscribers.filter(|it| it.push_in_flight == Some(request_id));
        Some(PushContent {
            key: topic.key.clone(),
            version: push.version,
            changed: topic.changed,
            body: topic.body.as_ref()?.bytes(),
            register_ids: addressed.map(|it| it.register_id.clone()).collect(),
        })
    }

    /// The service and version of a push.
    pub(in crate::session) fn pushed_version(
        &mut self,
        connection: ConnectionIndex,
        request_id: u32,
    ) -> Option<(&DataInfoId, DatumVersion)> {
        let push = &self.in_flight.find(connection, request_id)?.target;
        let topic = self.groups[push.group.position()].topic;
        let id = &self.topics[topic.position()].key.data_info_id;
        Some((id, push.version))
    }

    /// Appends the per-connection bytes of a push to `out`. Returns `None` if its connection or
    /// topic is gone, and an error if the list exceeds the frame limit.
    pub(in crate::session) fn write(
        &mut self,
        connection: ConnectionIndex,
        protocol: Protocol,
        request_id: u32,
        out: &mut Vec<u8>,
    ) -> Result<Option<PushSuffix>, FrameError> {
        let Some(push) = self.in_flight.find(connection, request_id) else {
            return Ok(None);
        };
        let push = &mut push.target;
        let group = &self.groups[push.group.position()];
        let topic = &mut self.topics[group.topic.position()];
        let (Some(body), Some(version)) = (topic.body.as_ref(), topic.version) else {
            return Ok(None);
        };
        // The topic holds only its latest body, so the push takes that version.
        push.version = version;
        let crc = match topic.crc {
            Some(crc) => crc,
            None if protocol.has_crc() => *topic.crc.insert(crc32fast::hash(body)),
            None => 0,
        };
        let addressed = group
            .subscribers
            .iter()
            .filter(|subscriber| subscriber.push_in_flight == Some(request_id));
        let register_ids = addressed.map(|subscriber| &subscriber.register_id);
        let id = &topic.key.data_info_id;
        let class = match topic.key.projection {
            Projection::Config => received_config_data::CLASS,
            Projection::All
            | Projection::Zone(_)
            | Projection::Compressed(..)
            | Projection::Center(_)
            | Projection::Empty => received_data::CLASS,
            // Bolt clients cannot subscribe to these projections.
            Projection::Instances(_) | Projection::Json => return Ok(None),
        };
        let timeout_ms = i32::try_from(limits::PUSH_TIMEOUT.as_millis())
            .expect("the push timeout in milliseconds fits in 32 bits");
        let partial = Head::request(protocol, request_id, timeout_ms, class).begin(out);
        match topic.key.projection {
            Projection::Config => {
                received_config_data::write_prefix(out, id, push.version.wire(), register_ids)
            }
            _ => {
                let prefix = received_data::Prefix {
                    data_info_id: id,
                    segment: topic.key.projection.center().unwrap_or(&self.data_center),
                    scope: group.scope,
                    version: push.version.wire(),
                    local_zone: &group.zone,
                };
                received_data::write_prefix(out, &prefix, register_ids);
            }
        }
        let checksum = partial.finish_with_shared(out, Shared { len: body.len(), crc })?;
        Ok(Some(PushSuffix { body: Rc::clone(body), checksum }))
    }
}

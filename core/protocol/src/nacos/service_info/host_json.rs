//! Writes the JSON of an instance straight from its published value.
//!
//! The bytes are those of a serialized `NacosHost`, which takes several times as long to build and
//! write. A query that misses the cache pays this for each instance.

use std::borrow::Cow;
use std::ops::Range;

use crate::json::{append_text, append_value};
use crate::model::names::DataInfoId;
use crate::nacos::GROUP_SEPARATOR;
use crate::nacos::instance::{InstanceFields, InstanceText};
use crate::nacos::timers::HeartbeatTimer;

/// A metadata key and its value.
pub(super) type MetadataPair<'a> = (Cow<'a, str>, Cow<'a, str>);

/// The parts of an instance in a list.
pub(super) struct HostJson<'a> {
    pub(super) service: &'a DataInfoId,
    pub(super) address: InstanceText<'a>,
    pub(super) fields: &'a InstanceFields<'a>,
    /// In the order of the keys. The last value of a key counts.
    pub(super) metadata: &'a [MetadataPair<'a>],
}

impl HostJson<'_> {
    /// The object and a comma. `json` is scratch space.
    pub(super) fn encode(&self, is_healthy: bool, json: &mut Vec<u8>) -> Box<[u8]> {
        // The parts of a generated id come first, so that each is escaped only once.
        json.clear();
        let ip = written(json, |json| self.append_ip(json));
        json.push(b'#');
        let port = written(json, |json| append_value(json, &self.address.port));
        json.push(b'#');
        let cluster = written(json, |json| append_text(json, &self.fields.cluster));
        json.push(b'#');
        let service = written(json, |json| append_grouped(json, self.service));
        let start = json.len();

        json.extend_from_slice(br#"{"instanceId":""#);
        match &self.fields.id {
            Some(id) => append_text(json, id),
            None => json.extend_from_within(..start),
        }
        json.extend_from_slice(br#"","ip":""#);
        json.extend_from_within(ip);
        json.extend_from_slice(br#"","port":"#);
        json.extend_from_within(port);
        json.extend_from_slice(br#","weight":"#);
        // Nearly every instance has the default weight, and formatting a float is slow.
        match self.fields.weight.to_bits() == 1.0_f64.to_bits() {
            true => json.extend_from_slice(b"1.0"),
            false => append_value(json, &self.fields.weight),
        }
        json.extend_from_slice(br#","healthy":"#);
        append_value(json, &is_healthy);
        json.extend_from_slice(br#","enabled":"#);
        append_value(json, &self.fields.enabled);
        json.extend_from_slice(br#","ephemeral":"#);
        append_value(json, &self.fields.ephemeral);
        json.extend_from_slice(br#","clusterName":""#);
        json.extend_from_within(cluster);
        json.extend_from_slice(br#"","serviceName":""#);
        json.extend_from_within(service);
        json.extend_from_slice(br#"","metadata":{"#);
        self.append_metadata(json);
        json.extend_from_slice(br#"},"instanceHeartBeatInterval":"#);
        append_value(json, &self.milliseconds(HeartbeatTimer::Interval));
        json.extend_from_slice(br#","instanceHeartBeatTimeOut":"#);
        append_value(json, &self.milliseconds(HeartbeatTimer::Unhealthy));
        json.extend_from_slice(br#","ipDeleteTimeout":"#);
        append_value(json, &self.milliseconds(HeartbeatTimer::Removed));
        json.extend_from_slice(br#","instanceIdGenerator":"simple"},"#);
        Box::from(&json[start..])
    }

    fn append_ip(&self, json: &mut Vec<u8>) {
        json.extend(self.fields.has_brackets.then_some(b'['));
        append_text(json, self.address.host);
        json.extend(self.fields.has_brackets.then_some(b']'));
    }

    fn append_metadata(&self, json: &mut Vec<u8>) {
        let by_key = self.metadata.chunk_by(|one, other| one.0 == other.0);
        for (key, value) in by_key.filter_map(|it| it.last()) {
            json.push(b'"');
            append_text(json, key);
            json.extend_from_slice(b"\":\"");
            append_text(json, value);
            json.extend_from_slice(b"\",");
        }
        json.pop_if(|last| *last == b',');
    }

    #[inline]
    fn milliseconds(&self, timer: HeartbeatTimer) -> u32 {
        let pair = self.metadata.iter().rfind(|it| it.0 == timer.key());
        timer.milliseconds(pair.map(|it| &*it.1))
    }
}

/// Appends `group@@name` to a JSON string.
pub(super) fn append_grouped(json: &mut Vec<u8>, service: &DataInfoId) {
    append_text(json, service.group());
    json.extend_from_slice(GROUP_SEPARATOR.as_bytes());
    append_text(json, service.data_id());
}

/// Where the bytes lie that `append` adds.
fn written(json: &mut Vec<u8>, append: impl FnOnce(&mut Vec<u8>)) -> Range<usize> {
    let start = json.len();
    append(json);
    start..json.len()
}

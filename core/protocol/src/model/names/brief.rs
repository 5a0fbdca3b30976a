//! The compact serialization of a dataInfoId between nodes. Default parts are sent empty, and the
//! ring hash is recomputed.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId};

#[derive(Serialize, Deserialize)]
#[serde(rename = "Parts")]
struct CompactDataInfoId<'a> {
    group: &'a str,
    instance_id: &'a str,
    data_id: &'a str,
}

/// Serializes an id in the brief form.
pub fn serialize<S: Serializer>(id: &DataInfoId, serializer: S) -> Result<S::Ok, S::Error> {
    let unless = |default, text| if text == default { "" } else { text };
    let parts = CompactDataInfoId {
        group: unless(DEFAULT_GROUP, id.group()),
        instance_id: unless(DEFAULT_INSTANCE_ID, id.instance_id()),
        data_id: id.data_id(),
    };
    parts.serialize(serializer)
}

/// Deserializes an id from the brief form.
pub fn deserialize<'a, D: Deserializer<'a>>(deserializer: D) -> Result<DataInfoId, D::Error> {
    let parts = CompactDataInfoId::deserialize(deserializer)?;
    Ok(DataInfoId::new(parts.data_id, parts.instance_id, parts.group))
}

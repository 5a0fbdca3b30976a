//! The push of a service's publishers to a subscriber.
//!
//! Fields on the wire: `dataId`, `group`, `instanceId`, `segment`, `scope`, `version`, `localZone`,
//! `subscriberRegistIds`, `data` (zone → list of `DataBox`).
//!
//! The encoding has two parts. The *prefix* is small and differs per connection: everything up to
//! and including the registration ids. The *body* is the `data` map, encoded once per version and
//! shared by all connections. Neither names a list type or uses references, so the body does not
//! depend on the prefix. `DataBox` is class definition 1, and precedes the first box. A long body
//! is compressed for clients that accept it; see [`packed`].

use std::borrow::Cow;

use super::boxes;
use super::fields::{begin_message, read_fields, read_string, read_text};
use super::{MessageError, packed};
use crate::encoding::hessian::{Definition, Reader, Writer, definition, definition_len, text_len};
use crate::model::boxes::Boxes;
use crate::model::names::{DataInfoId, RegisterId, Scope};

/// The Java class name.
pub const CLASS: &str = "com.alipay.sofa.registry.core.model.ReceivedData";

const FIELDS: &[&str] = &[
    "dataId",
    "group",
    "instanceId",
    "segment",
    "scope",
    "version",
    "localZone",
    "subscriberRegistIds",
    "data",
];
const DEFINITION: [u8; definition_len(CLASS, FIELDS)] = definition(CLASS, FIELDS);

/// The definitions that all known servers send.
static EXPECTED: [Definition; 2] = [Definition::new(&DEFINITION, CLASS, FIELDS), boxes::EXPECTED];

/// The fields common to all subscribers of a connection that share a push.
#[derive(Clone, Copy, Debug)]
pub struct Prefix<'a> {
    /// The subscribed service.
    pub data_info_id: &'a DataInfoId,
    /// The data center name, as listed in `availableSegments`.
    pub segment: &'a str,
    /// The subscribers' scope.
    pub scope: Scope,
    /// The list's version, higher than every version pushed before.
    pub version: i64,
    /// The subscribers' zone.
    pub local_zone: &'a str,
}

/// Appends everything before the body.
pub fn write_prefix<'a>(
    out: &mut Vec<u8>,
    prefix: &Prefix<'_>,
    register_ids: impl Iterator<Item = &'a RegisterId> + Clone,
) {
    let mut writer = Writer::new(out);
    writer.raw(&DEFINITION);
    writer.object(0);
    let id = prefix.data_info_id;
    writer.texts([id.data_id(), id.group(), id.instance_id(), prefix.segment]);
    writer.ascii(prefix.scope.as_str().as_bytes());
    writer.long(prefix.version);
    writer.text(prefix.local_zone);
    write_register_ids(&mut writer, register_ids);
}

#[inline]
pub(super) fn write_register_ids<'a>(
    writer: &mut Writer<'_>,
    register_ids: impl Iterator<Item = &'a RegisterId> + Clone,
) {
    writer.list(register_ids.clone().count());
    for register_id in register_ids {
        match register_id {
            RegisterId::Uuid(uuid) => writer.ascii(&uuid.text()),
            RegisterId::Text(text) => writer.text(text),
        }
    }
    writer.end();
}

/// Encodes the body for these zones and their publishers' strings, in this order, into a buffer of
/// the exact size.
pub fn encode_body<'a, P>(zones: impl Iterator<Item = (&'a str, P)> + Clone) -> Vec<u8>
where
    P: Iterator<Item = &'a Boxes> + Clone,
{
    let len = body_len(zones.clone());
    let mut out = Vec::with_capacity(len);
    write_body(&mut out, zones);
    debug_assert_eq!(out.len(), len, "the body must have its precomputed length");
    out
}

/// Returns the length of the result of [`encode_body`].
pub fn body_len<'a, P>(zones: impl Iterator<Item = (&'a str, P)>) -> usize
where
    P: Iterator<Item = &'a Boxes>,
{
    let mut is_defined = false;
    let zones = zones.map(|(zone, boxes)| text_len(zone) + boxes::list_len(boxes, &mut is_defined));
    2 + zones.sum::<usize>()
}

fn write_body<'a, P>(out: &mut Vec<u8>, zones: impl Iterator<Item = (&'a str, P)>)
where
    P: Iterator<Item = &'a Boxes> + Clone,
{
    let mut is_defined = false;
    Writer::new(out).map();
    for (zone, publishers) in zones {
        Writer::new(out).text(zone);
        boxes::write_list(out, publishers, &mut is_defined);
    }
    Writer::new(out).end();
}

/// The offset of a compressed body, and its bytes.
type CompressedBody = (usize, Vec<u8>);

/// A push as a client reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceivedData<'a> {
    /// The data id.
    pub data_id: Cow<'a, str>,
    /// The group.
    pub group: Cow<'a, str>,
    /// The instance id (tenant).
    pub instance_id: Cow<'a, str>,
    /// The data center.
    pub segment: Cow<'a, str>,
    /// The subscribers' scope.
    pub scope: Cow<'a, str>,
    /// Clients accept the push only if this is higher than their version.
    pub version: Option<i64>,
    /// The subscribers' zone.
    pub local_zone: Cow<'a, str>,
    /// The registration ids of the receiving subscribers.
    pub subscriber_regist_ids: Vec<Cow<'a, str>>,
    /// The strings of all publishers by zone, in the order received.
    pub data: Vec<(String, Boxes)>,
}

impl<'a> ReceivedData<'a> {
    /// Reads the content of a frame: prefix and body together.
    pub fn decode(content: &'a [u8]) -> Result<Self, MessageError> {
        let (mut push, compressed) = Self::read(content)?;
        if let Some((at, compressed)) = compressed {
            // The compressed body relies on the class definitions before it.
            let whole = [&content[..at], &packed::decompress(&compressed)?].concat();
            push.data = match ReceivedData::read(&whole)? {
                (whole, None) => whole.data,
                _ => return Err(MessageError::NotPacked),
            };
        }
        Ok(push)
    }

    /// Decodes a push, and also returns its body if that is compressed.
    fn read(content: &'a [u8]) -> Result<(Self, Option<CompressedBody>), MessageError> {
        let (mut push, mut compressed) = (Self::default(), None);
        let (class, mut reader) = begin_message(content, CLASS, &EXPECTED)?;
        read_fields(class, &mut reader, |name, reader| {
            let mut text =
                |field| Ok::<_, MessageError>(read_text(reader, field)?.unwrap_or_default());
            match name {
                b"dataId" => push.data_id = text("dataId")?,
                b"group" => push.group = text("group")?,
                b"instanceId" => push.instance_id = text("instanceId")?,
                b"segment" => push.segment = text("segment")?,
                b"scope" => push.scope = text("scope")?,
                b"localZone" => push.local_zone = text("localZone")?,
                b"version" => push.version = reader.long()?,
                b"subscriberRegistIds" => push.subscriber_regist_ids = read_register_ids(reader)?,
                b"data" => {
                    let at = reader.offset();
                    match reader.binary()? {
                        Some(bytes) => compressed = Some((at, bytes)),
                        None => push.data = read_zones(reader, content)?,
                    }
                }
                _ => return Ok(false),
            }
            Ok(true)
        })?;
        Ok((push, compressed))
    }
}

fn read_register_ids<'a>(reader: &mut Reader<'a>) -> Result<Vec<Cow<'a, str>>, MessageError> {
    reader.follow(|reader| {
        let mut ids = Vec::new();
        let Some(mut list) = reader.list()? else {
            return Ok(ids);
        };
        while reader.has_item(&mut list)? {
            ids.extend(read_text(reader, "subscriberRegistIds")?);
        }
        Ok(ids)
    })
}

/// Reads a map from zones to lists of boxes; null is an empty map.
pub(super) fn read_zones(
    reader: &mut Reader<'_>,
    content: &[u8],
) -> Result<Vec<(String, Boxes)>, MessageError> {
    reader.follow(|reader| {
        let mut zones = Vec::new();
        if reader.map()?.is_none() {
            return Ok(zones);
        }
        while reader.has_entry()? {
            let zone = read_string(reader, "data")?.unwrap_or_default();
            zones.push((zone, boxes::read_any_number(reader, content)?));
        }
        Ok(zones)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sent by the Java server 5.4.2 after a publisher changed.
    const TWO_BOXES: &[u8] =
        b"O\xc80com.alipay.sofa.registry.core.model.ReceivedData\x99\x06dataId\x05group\x0ainstanc\
        eId\x07segment\x05scope\x07version\x09localZone\x13subscriberRegistIds\x04datao\x90\x18c\
        om.demo.Svc:1.0@DEFAULT\x0dDEFAULT_GROUP\x13DEFAULT_INSTANCE_ID\x11DefaultDataCenter\x0a\
        dataCenterL\x00\x1c\xfeJT\xad\x00\x00\x0cDEFAULT_ZONEVn\x01S\x00$1935ae4c-63bf-47d0-b359\
        -6d4f97c00492zM\x0cDEFAULT_ZONEVn\x02O\xbbcom.alipay.sofa.registry.core.model.DataBox\
        \x91\x04datao\x91\x0e10.0.0.1:12200o\x91\x0e10.0.0.2:12200zz";

    /// Sent by the Java server 5.4.2 after the last publisher of the zone left.
    const EMPTY_ZONE: &[u8] =
        b"O\xc80com.alipay.sofa.registry.core.model.ReceivedData\x99\x06dataId\x05group\x0ainstanc\
        eId\x07segment\x05scope\x07version\x09localZone\x13subscriberRegistIds\x04datao\x90\x18c\
        om.demo.Svc:1.0@DEFAULT\x0dDEFAULT_GROUP\x13DEFAULT_INSTANCE_ID\x11DefaultDataCenter\x0a\
        dataCenterL\x00\x1c\xfeJ^q\x00\x00\x0cDEFAULT_ZONEVn\x01S\x00$1935ae4c-63bf-47d0-b359-6d\
        4f97c00492zM\x0cDEFAULT_ZONEVn\x00zz";

    fn encoded(version: i64, zones: &[(&str, &Boxes)]) -> Vec<u8> {
        let id = DataInfoId::new("com.demo.Svc:1.0@DEFAULT", "", "");
        let register_id = RegisterId::new("1935ae4c-63bf-47d0-b359-6d4f97c00492");
        let prefix = Prefix {
            data_info_id: &id,
            segment: "DefaultDataCenter",
            scope: Scope::DataCenter,
            version,
            local_zone: "DEFAULT_ZONE",
        };
        let mut out = Vec::new();
        write_prefix(&mut out, &prefix, [register_id].iter());
        out.extend(encode_body(zones.iter().map(|(zone, boxes)| (*zone, std::iter::once(*boxes)))));
        out
    }

    fn two_boxes() -> Boxes {
        ["10.0.0.1:12200", "10.0.0.2:12200"].into_iter().collect()
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(encoded(8160894549557248, &[("DEFAULT_ZONE", &two_boxes())]), TWO_BOXES);
        assert_eq!(
            encoded(8_160_894_713_397_248, &[("DEFAULT_ZONE", &Boxes::default())]),
            EMPTY_ZONE
        );
    }

    #[test]
    fn round_trip() {
        let push = ReceivedData::decode(TWO_BOXES).unwrap();

        assert_eq!(push.data_id, "com.demo.Svc:1.0@DEFAULT");
        assert_eq!(push.group, "DEFAULT_GROUP");
        assert_eq!(push.instance_id, "DEFAULT_INSTANCE_ID");
        assert_eq!(push.segment, "DefaultDataCenter");
        assert_eq!(push.scope, "dataCenter");
        assert_eq!(push.version, Some(8160894549557248));
        assert_eq!(push.local_zone, "DEFAULT_ZONE");
        assert_eq!(push.subscriber_regist_ids, ["1935ae4c-63bf-47d0-b359-6d4f97c00492"]);
        assert_eq!(push.data, [("DEFAULT_ZONE".to_owned(), two_boxes())]);
    }

    #[test]
    fn nothing_published_is_an_empty_map() {
        let nothing = encoded(1, &[]);

        let push = ReceivedData::decode(&nothing).unwrap();

        assert_eq!(push.data, []);
    }

    #[test]
    fn a_compressed_list_decodes_like_the_original() {
        let texts: Vec<_> = (0..1_000)
            .map(|number| format!("10.0.{}.{}:12200", number / 250, number % 250))
            .collect();
        let boxes: Boxes = texts.iter().map(String::as_str).collect();
        let whole = encoded(7, &[("DEFAULT_ZONE", &boxes)]);
        let zones = [("DEFAULT_ZONE", std::iter::once(&boxes))];
        let body = encode_body(zones.into_iter());
        let prefix = &whole[..whole.len() - body.len()];

        for format in [packed::Compression::Zstd, packed::Compression::Snappy] {
            let compressed = packed::compress(body.clone().into(), format);
            let push = [prefix, &compressed].concat();

            assert!(push.len() < whole.len() / 2, "{format:?}");
            assert_eq!(ReceivedData::decode(&push), ReceivedData::decode(&whole));
            let twice = packed::compress(vec![0x20; 10_000].into(), format);
            assert!(ReceivedData::decode(&[prefix, &twice].concat()).is_err());
        }
    }

    #[test]
    fn every_truncation_is_an_error() {
        for len in 0..TWO_BOXES.len() {
            assert!(ReceivedData::decode(&TWO_BOXES[..len]).is_err(), "{len}");
        }
    }
}

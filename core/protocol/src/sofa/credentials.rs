//! The credentials with which a client authenticates a registration.
//!
//! They are entries of the `attributes` map, which is parsed only when access keys are required.

use std::borrow::Cow;

use super::base_register::ATTRIBUTES;
use super::fields::{read_message, read_name};
use crate::bolt::Frame;
use crate::encoding::hessian::Writer;

/// The signature algorithm.
const ALGORITHM: &str = "HmacSHA256";

/// A key name and a signature: the Base64 HMAC-SHA256 of the instance id and the timestamp, keyed
/// with the key's secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials<'a> {
    /// `!AccessKey`.
    pub access_key: Cow<'a, str>,
    /// The instance id of the registration; empty if it has none.
    pub instance_id: Cow<'a, str>,
    /// `!Timestamp`, in Unix milliseconds.
    pub timestamp: Cow<'a, str>,
    /// `!Signature`.
    pub signature: Cow<'a, str>,
}

impl<'a> Credentials<'a> {
    /// Returns the credentials of the registration in this frame, if it has readable ones.
    pub fn of(frame: &Frame<'a>) -> Option<Self> {
        let class = std::str::from_utf8(frame.class).ok()?;
        let (mut instance_id, mut algorithm) = (None, None);
        let [mut access_key, mut timestamp, mut signature] = [None, None, None];
        let read = read_message(frame.content, class, |field, reader| {
            if field == b"instanceId" {
                instance_id = read_name(reader, "instanceId")?;
                return Ok(true);
            }
            if field != ATTRIBUTES.as_bytes() {
                return Ok(false);
            }
            if reader.map()?.is_none() {
                return Ok(true);
            }
            while reader.has_entry()? {
                let name = read_name(reader, ATTRIBUTES)?.unwrap_or_default();
                let value = match &*name {
                    "!AccessKey" => &mut access_key,
                    "!Timestamp" => &mut timestamp,
                    "!Signature" => &mut signature,
                    // A known client misspells the name.
                    "!Algorithm" | "!Algothrim" => &mut algorithm,
                    _ => {
                        reader.skip()?;
                        continue;
                    }
                };
                *value = read_name(reader, ATTRIBUTES)?;
            }
            Ok(true)
        });
        read.ok()?;
        let is_known = algorithm.is_none_or(|name| name == ALGORITHM);
        is_known.then_some(())?;
        Some(Self {
            access_key: access_key?,
            instance_id: instance_id.unwrap_or_default(),
            timestamp: timestamp?,
            signature: signature?,
        })
    }

    /// Appends the credentials to an encoded registration, by filling its last field, an empty map.
    pub fn append_to(&self, out: &mut Vec<u8>) {
        let end = out.pop();
        debug_assert_eq!(end, Some(b'z'), "the attributes must end with a map terminator");
        let mut writer = Writer::new(out);
        for (name, value) in [
            ("!AccessKey", &*self.access_key),
            ("!Algorithm", ALGORITHM),
            ("!Timestamp", &*self.timestamp),
            ("!Signature", &*self.signature),
        ] {
            writer.text(name);
            writer.text(value);
        }
        writer.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bolt::{CODEC_HESSIAN, Kind, Protocol};
    use crate::sofa::subscriber_register::CLASS;

    fn parsed(attributes: &[(&str, Option<&str>)]) -> Option<[String; 4]> {
        let mut content = Vec::new();
        let mut writer = Writer::new(&mut content);
        writer.class(CLASS, ["instanceId", "dataId", "attributes"].into_iter());
        writer.object(0);
        writer.text("instance");
        writer.text("shop");
        writer.map();
        for (name, value) in attributes {
            writer.text(name);
            writer.optional_text(*value);
        }
        writer.end();
        let frame = Frame {
            protocol: Protocol::V1,
            kind: Kind::Request { timeout_ms: 1_000 },
            codec: CODEC_HESSIAN,
            request_id: 1,
            class: CLASS.as_bytes(),
            header: &[],
            content: &content,
        };
        let credentials = Credentials::of(&frame)?;
        let Credentials { access_key, instance_id, timestamp, signature } = credentials;
        Some([access_key, instance_id, timestamp, signature].map(Cow::into_owned))
    }

    #[test]
    fn credentials_need_all_their_attributes() {
        let all = [
            ("!AccessKey", Some("orders")),
            ("other", None),
            ("!Algothrim", Some("HmacSHA256")),
            ("!Timestamp", Some("1800")),
            ("!Signature", Some("c2ln")),
        ];
        let expected = ["orders", "instance", "1800", "c2ln"].map(str::to_owned);
        assert_eq!(parsed(&all), Some(expected.clone()));
        assert_eq!(parsed(&[all[0], all[3], all[4]]), Some(expected));

        for lacking in [0, 3, 4] {
            let mut some = all.to_vec();
            some.remove(lacking);
            assert_eq!(parsed(&some), None);
        }
        let mut other = all;
        other[2].1 = Some("none");
        assert_eq!(parsed(&other), None);
        assert_eq!(parsed(&[]), None);
    }
}

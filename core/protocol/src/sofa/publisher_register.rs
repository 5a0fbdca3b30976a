//! A client's request to publish its addresses, or to unpublish them.
//!
//! Fields on the wire: the 14 of [`BaseRegister`], `dataList`, `attributes`. The Node client swaps
//! the last two and names the list's type. `dataList` is null when the event type is `UNREGISTER`.

use super::base_register::{RegistrationFields, with_base, write_no_attributes};
use super::fields::{begin_message, read_fields};
use super::{BaseRegister, EventType, MessageError, boxes};
use crate::encoding::hessian::{Definition, Skim, Writer, definition, definition_len};
use crate::model::boxes::Boxes;

/// The Java class name.
pub const CLASS: &str = "com.alipay.sofa.registry.core.model.PublisherRegister";

const FIELDS: [&str; 16] = with_base(&[], &["dataList"]);
const DEFINITION: [u8; definition_len(CLASS, &FIELDS)] = definition(CLASS, &FIELDS);

/// The header of an object of this class.
const OBJECT: [u8; 2] = [b'o', 0x90];
/// An empty map.
const NO_ATTRIBUTES: &[u8] = b"Mz";
/// The definitions that all versions of the Java client send.
static EXPECTED: [Definition; 2] = [Definition::new(&DEFINITION, CLASS, &FIELDS), boxes::EXPECTED];

/// A registration of a publisher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublisherRegister<'a> {
    /// The common registration fields.
    pub base: BaseRegister<'a>,
    /// The published strings.
    pub boxes: Boxes,
}

/// A registration as the Java client nearly always writes it: ASCII names and strings, and no
/// attributes.
#[derive(Debug)]
pub struct PlainPublisherRegister<'a> {
    /// The fields that all registrations have.
    pub registration: RegistrationFields<'a>,
    /// The published values.
    pub boxes: Boxes,
}

impl<'a> PlainPublisherRegister<'a> {
    /// Decodes a frame's content if it has this form, several times faster than
    /// [`PublisherRegister::decode`].
    #[inline]
    pub fn skim(content: &'a [u8]) -> Option<Self> {
        let mut skim = Skim(content.strip_suffix(NO_ATTRIBUTES)?);
        skim.consume(&DEFINITION)?;
        skim.consume(&OBJECT)?;
        let registration = RegistrationFields::skim(&mut skim)?;
        let boxes = boxes::skim(&mut skim)?;
        skim.0.is_empty().then_some(Self { registration, boxes })
    }
}

impl<'a> PublisherRegister<'a> {
    /// Returns the value of a message without any fields.
    pub fn empty() -> Self {
        Self { base: BaseRegister::empty(), boxes: Boxes::default() }
    }

    /// Reads the content of a frame.
    pub fn decode(content: &'a [u8]) -> Result<Self, MessageError> {
        let mut register = Self::empty();
        register.read(content)?;
        Ok(register)
    }

    /// Decodes a frame's content into an empty value, in place. The value has 250 bytes, and moving
    /// it costs as much as decoding it.
    pub fn read(&mut self, content: &'a [u8]) -> Result<(), MessageError> {
        let (class, mut reader) = begin_message(content, CLASS, &EXPECTED)?;
        if class.is_expected() {
            self.base.read_fields(&mut reader)?;
            self.boxes = boxes::read(&mut reader, content)?;
            return Ok(reader.skip()?);
        }
        read_fields(class, &mut reader, |name, reader| {
            if name == b"dataList" {
                self.boxes = boxes::read(reader, content)?;
                return Ok(true);
            }
            self.base.read_field(name, reader)
        })
    }

    /// Appends the content as the Java client writes it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut writer = Writer::new(out);
        writer.raw(&DEFINITION);
        writer.object(0);
        self.base.write_fields(&mut writer);
        if self.base.event_type == EventType::Unregister {
            writer.null();
        } else {
            boxes::write_list(out, std::iter::once(&self.boxes), &mut false);
        }
        write_no_attributes(&mut Writer::new(out));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sent by the Java client 5.4.2: two boxes.
    const REPUBLISH: &[u8] =
        b"O\xc85com.alipay.sofa.registry.core.model.PublisherRegister\xa0\x0ainstanceId\x04zone\
        \x07appName\x06dataId\x05group\x09processId\x08registId\x08clientId\x0adataInfoId\x02ip\
        \x04port\x09eventType\x07version\x09timestamp\x08dataList\x0aattributeso\x90N\x0cDEFAULT\
        _ZONE\x08demo-app\x18com.demo.Svc:1.0@DEFAULT\x0dDEFAULT_GROUPNS\x00$6ed653d2-e57c-4947-\
        a14d-f8d1319bf4d4NNNN\x08REGISTER\xe2L\x00\x00\x01\xa2\x01\x92\xf1VVn\x02O\xbbcom.alipay\
        .sofa.registry.core.model.DataBox\x91\x04datao\x91\x0e10.0.0.1:12200o\x91\x0e10.0.0.2:12\
        200zMz";

    /// Sent by the Java client 5.4.2.
    const UNPUBLISH: &[u8] =
        b"O\xc85com.alipay.sofa.registry.core.model.PublisherRegister\xa0\x0ainstanceId\x04zone\
        \x07appName\x06dataId\x05group\x09processId\x08registId\x08clientId\x0adataInfoId\x02ip\
        \x04port\x09eventType\x07version\x09timestamp\x08dataList\x0aattributeso\x90N\x0cDEFAULT\
        _ZONE\x08demo-app\x18com.demo.Svc:1.0@DEFAULT\x0dDEFAULT_GROUPNS\x00$6ed653d2-e57c-4947-\
        a14d-f8d1319bf4d4NNNN\x0aUNREGISTER\xe3L\x00\x00\x01\xa2\x01\x92\xf1VNMz";

    /// Sent by the Node client, with a different field order and list type.
    const NODE: &[u8] =
        b"O\xc85com.alipay.sofa.registry.core.model.PublisherRegister\xa0\x0ainstanceId\x04zone\
        \x07appName\x06dataId\x05group\x09processId\x08registId\x08clientId\x0adataInfoId\x02ip\
        \x04port\x09eventType\x07version\x09timestamp\x0aattributes\x08dataListo\x90N\x0cDEFAULT\
        _ZONE\x08node-app\x1ccom.demo.NodeSvc:1.0@DEFAULT\x04SOFANS\x00$c2b50535-9087-4e87-90be-\
        3e10fedd2cf9NNNN\x08REGISTER\xe1L\x00\x00\x01\xa2\x01\x95\x1feNVt\x00\x0ejava.util.Listn\
        \x01O\xbbcom.alipay.sofa.registry.core.model.DataBox\x91\x04datao\x91\x0e1.1.1.1:80?a=bz";

    fn base() -> BaseRegister<'static> {
        BaseRegister {
            zone: Some("DEFAULT_ZONE".into()),
            app_name: Some("demo-app".into()),
            data_id: Some("com.demo.Svc:1.0@DEFAULT".into()),
            group: Some("DEFAULT_GROUP".into()),
            regist_id: Some("6ed653d2-e57c-4947-a14d-f8d1319bf4d4".into()),
            version: Some(2),
            timestamp: Some(1_795_322_736_982),
            ..BaseRegister::default()
        }
    }

    fn encoded(message: &PublisherRegister<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        message.encode(&mut out);
        out
    }

    fn republish() -> PublisherRegister<'static> {
        let boxes = ["10.0.0.1:12200", "10.0.0.2:12200"].into_iter().collect();
        PublisherRegister { base: base(), boxes }
    }

    fn unpublish() -> PublisherRegister<'static> {
        let base = BaseRegister { event_type: EventType::Unregister, version: Some(3), ..base() };
        PublisherRegister { base, boxes: Boxes::default() }
    }

    #[test]
    fn round_trip() {
        assert_eq!(PublisherRegister::decode(REPUBLISH).unwrap(), republish());
        assert_eq!(PublisherRegister::decode(UNPUBLISH).unwrap(), unpublish());
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(encoded(&republish()), REPUBLISH);
        assert_eq!(encoded(&unpublish()), UNPUBLISH);
    }

    #[test]
    fn fields_by_name_are_those_in_order() {
        let renamed = |message: &[u8]| {
            let mut message = message.to_vec();
            let offset = message.windows(6).position(|name| name == b"\x04port\x09");
            message[offset.expect("a field of no use") + 1] = b'P';
            message
        };

        for message in [REPUBLISH, UNPUBLISH] {
            assert_eq!(
                PublisherRegister::decode(&renamed(message)),
                PublisherRegister::decode(message)
            );
        }
    }

    #[test]
    fn fields_are_found_by_name_in_any_order() {
        let register = PublisherRegister::decode(NODE).unwrap();

        assert_eq!(register.base.group.as_deref(), Some("SOFA"));
        assert_eq!(register.base.timestamp, Some(1_795_322_879_845));
        assert_eq!(register.boxes, ["1.1.1.1:80?a=b"].into_iter().collect());
    }

    #[test]
    fn a_missing_event_type_is_no_registration() {
        let body = b"O\xc85com.alipay.sofa.registry.core.model.PublisherRegister\x90o\x90";

        let register = PublisherRegister::decode(body).unwrap();

        assert_eq!(register.base.event_type, EventType::Other("null".into()));
    }

    #[test]
    fn every_truncation_is_an_error() {
        for len in 0..REPUBLISH.len() {
            assert!(PublisherRegister::decode(&REPUBLISH[..len]).is_err(), "{len}");
        }
    }

    #[test]
    fn the_fast_path_agrees_with_the_decoder_on_any_corruption() {
        let whole = encoded(&republish());
        let is_skimmed = |content: &[u8]| {
            let Some(plain) = PlainPublisherRegister::skim(content) else {
                return false;
            };
            let read = PublisherRegister::decode(content).expect("what is skimmed is sound");
            assert_eq!(read.base.event_type, EventType::Register);
            assert_eq!(plain.registration, read.base.registration());
            assert_eq!(plain.boxes, read.boxes);
            true
        };

        assert!(is_skimmed(&whole));
        assert!(!is_skimmed(NODE) && !is_skimmed(&encoded(&unpublish())));
        for offset in 0..whole.len() {
            assert!(!is_skimmed(&whole[..offset]));
            is_skimmed(&[&whole[..offset], &whole[offset + 1..]].concat());
            for byte in 0..=u8::MAX {
                is_skimmed(&[&whole[..offset], &[byte], &whole[offset + 1..]].concat());
                is_skimmed(&[&whole[..offset], &[byte], &whole[offset..]].concat());
            }
        }
    }
}

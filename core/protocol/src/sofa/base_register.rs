//! The fields common to publisher, subscriber and configurator registrations.

use std::borrow::Cow;

use super::MessageError;
use super::fields::read_name;
use crate::encoding::hessian::{Reader, Skim, Writer};

/// The fields of the Java class `BaseRegister` that clients set; it is never sent by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BaseRegister<'a> {
    /// The instance id (tenant).
    pub instance_id: Option<Cow<'a, str>>,
    /// The client's zone.
    pub zone: Option<Cow<'a, str>>,
    /// The application name.
    pub app_name: Option<Cow<'a, str>>,
    /// The data id that is published or subscribed to.
    pub data_id: Option<Cow<'a, str>>,
    /// The group.
    pub group: Option<Cow<'a, str>>,
    /// The client's id for this registration, for the lifetime of its process.
    pub regist_id: Option<Cow<'a, str>>,
    /// Whether to register or unregister.
    pub event_type: EventType<'a>,
    /// Increases with each change of this registration. The response must repeat it.
    pub version: Option<i64>,
    /// When the client created or renewed the registration, in milliseconds on its own clock.
    pub timestamp: Option<i64>,
    /// The address that the client reports for itself. It is not trusted.
    pub ip: Option<Cow<'a, str>>,
}

/// The base fields that a session uses. A missing name is empty.
#[derive(Debug, PartialEq, Eq)]
pub struct RegistrationFields<'a> {
    /// The tenant.
    pub instance_id: &'a str,
    /// The client's zone.
    pub zone: &'a str,
    /// The client's application.
    pub app_name: &'a str,
    /// The name of the service.
    pub data_id: &'a str,
    /// The group of the service.
    pub group: &'a str,
    /// The id that the client has given this registration.
    pub regist_id: &'a str,
    /// The client's version of the registration.
    pub version: Option<i64>,
    /// The client's time of the registration, in Unix milliseconds.
    pub timestamp: Option<i64>,
}

impl<'a> RegistrationFields<'a> {
    /// Reads the values of `FIELDS`, if they are simple ASCII and the event type is `REGISTER`.
    #[inline]
    pub fn skim(skim: &mut Skim<'a>) -> Option<Self> {
        let [instance_id, zone, app_name, data_id, group, _, regist_id] = skim.names()?;
        // Clients leave `clientId`, `dataInfoId`, `ip` and `port` to the server.
        skim.consume(b"NNNN\x08REGISTER")?;
        Some(Self {
            instance_id,
            zone,
            app_name,
            data_id,
            group,
            regist_id,
            version: Some(skim.long()?),
            timestamp: Some(skim.long()?),
        })
    }
}

/// The action that a registration request asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum EventType<'a> {
    /// Register.
    #[default]
    Register,
    /// Unregister.
    Unregister,
    /// An unknown event type. A missing one is the text `null`.
    Other(Cow<'a, str>),
}

impl<'a> EventType<'a> {
    /// Returns the text on the wire.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Register => "REGISTER",
            Self::Unregister => "UNREGISTER",
            Self::Other(text) => text,
        }
    }

    fn from_wire(text: Option<Cow<'a, str>>) -> Self {
        match text {
            Some(text) if text == "REGISTER" => Self::Register,
            Some(text) if text == "UNREGISTER" => Self::Unregister,
            Some(text) => Self::Other(text),
            None => Self::Other("null".into()),
        }
    }
}

/// The fields in the order in which Java writes them, without `attributes`, which comes last.
pub(super) const FIELDS: [&str; 14] = [
    "instanceId",
    "zone",
    "appName",
    "dataId",
    "group",
    "processId",
    "registId",
    "clientId",
    "dataInfoId",
    "ip",
    "port",
    "eventType",
    "version",
    "timestamp",
];

/// The map of authentication attributes, after the fields of the subclass.
pub(super) const ATTRIBUTES: &str = "attributes";

impl<'a> BaseRegister<'a> {
    /// Returns the value of a message without any fields.
    pub(super) fn empty() -> Self {
        Self { event_type: EventType::from_wire(None), ..Self::default() }
    }

    /// Returns the fields that a session uses.
    #[inline]
    pub fn registration(&self) -> RegistrationFields<'_> {
        RegistrationFields {
            instance_id: self.instance_id.as_deref().unwrap_or_default(),
            zone: self.zone.as_deref().unwrap_or_default(),
            app_name: self.app_name.as_deref().unwrap_or_default(),
            data_id: self.data_id.as_deref().unwrap_or_default(),
            group: self.group.as_deref().unwrap_or_default(),
            regist_id: self.regist_id.as_deref().unwrap_or_default(),
            version: self.version,
            timestamp: self.timestamp,
        }
    }

    /// Reads the field with this name. For an unknown name, reads nothing and returns false.
    pub(super) fn read_field(
        &mut self,
        name: &[u8],
        reader: &mut Reader<'a>,
    ) -> Result<bool, MessageError> {
        match name {
            b"instanceId" => self.instance_id = read_name(reader, "instanceId")?,
            b"zone" => self.zone = read_name(reader, "zone")?,
            b"appName" => self.app_name = read_name(reader, "appName")?,
            b"dataId" => self.data_id = read_name(reader, "dataId")?,
            b"group" => self.group = read_name(reader, "group")?,
            b"registId" => self.regist_id = read_name(reader, "registId")?,
            b"ip" => self.ip = read_name(reader, "ip")?,
            b"eventType" => self.event_type = EventType::from_wire(read_name(reader, "eventType")?),
            b"version" => self.version = reader.long()?,
            b"timestamp" => self.timestamp = reader.long()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads the values of [`FIELDS`].
    pub(super) fn read_fields(&mut self, reader: &mut Reader<'a>) -> Result<(), MessageError> {
        self.instance_id = read_name(reader, "instanceId")?;
        self.zone = read_name(reader, "zone")?;
        self.app_name = read_name(reader, "appName")?;
        self.data_id = read_name(reader, "dataId")?;
        self.group = read_name(reader, "group")?;
        reader.skip()?;
        self.regist_id = read_name(reader, "registId")?;
        reader.skip()?;
        reader.skip()?;
        self.ip = read_name(reader, "ip")?;
        reader.skip()?;
        self.event_type = EventType::from_wire(read_name(reader, "eventType")?);
        self.version = reader.long()?;
        self.timestamp = reader.long()?;
        Ok(())
    }

    /// Writes the values of [`FIELDS`].
    pub(super) fn write_fields(&self, writer: &mut Writer<'_>) {
        writer.optional_text(self.instance_id.as_deref());
        writer.optional_text(self.zone.as_deref());
        writer.optional_text(self.app_name.as_deref());
        writer.optional_text(self.data_id.as_deref());
        writer.optional_text(self.group.as_deref());
        writer.null();
        writer.optional_text(self.regist_id.as_deref());
        writer.null();
        writer.null();
        writer.optional_text(self.ip.as_deref());
        writer.null();
        writer.text(self.event_type.as_str());
        write_optional_long(writer, self.version);
        write_optional_long(writer, self.timestamp);
    }
}

/// Writes empty attributes as the Java client does.
pub(super) fn write_no_attributes(writer: &mut Writer<'_>) {
    writer.map();
    writer.end();
}

fn write_optional_long(writer: &mut Writer<'_>, value: Option<i64>) {
    match value {
        Some(value) => writer.long(value),
        None => writer.null(),
    }
}

/// Builds a subclass's field list as a constant: `head`, the base fields, `tail`, then the
/// attributes.
pub(super) const fn with_base<'f, const N: usize>(
    head: &[&'f str],
    tail: &[&'f str],
) -> [&'f str; N] {
    let mut fields = [ATTRIBUTES; N];
    let mut at = 0;
    let mut next = 0;
    while next < head.len() {
        fields[at] = head[next];
        (at, next) = (at + 1, next + 1);
    }
    next = 0;
    while next < FIELDS.len() {
        fields[at] = FIELDS[next];
        (at, next) = (at + 1, next + 1);
    }
    next = 0;
    while next < tail.len() {
        fields[at] = tail[next];
        (at, next) = (at + 1, next + 1);
    }
    assert!(at + 1 == N, "the array must hold all fields and the attributes");
    fields
}

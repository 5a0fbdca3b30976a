//! The SOFARegistry client messages that raw clients send and receive.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use rollcall_protocol::sofa::Signer;

use crate::access::Key;
use crate::hessian::Value;
use crate::text::Text;

const PACKAGE: &str = "com.alipay.sofa.registry.core.model";

/// The fully qualified name of a client protocol class.
pub fn class(name: &str) -> String {
    format!("{PACKAGE}.{name}")
}

/// The fields common to all registration requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The service.
    pub data_id: Text,
    /// The service's group.
    pub group: Text,
    /// The tenant. `None` selects the default.
    pub instance: Option<Text>,
    /// The client's zone.
    pub zone: Text,
    /// The client's application.
    pub app: Text,
    /// The registration's ID, which stays the same across reconnects.
    pub regist_id: Text,
    /// The client increments this with each request for the registration.
    pub version: i64,
    /// The client's wall-clock time, in milliseconds.
    pub timestamp: i64,
    /// The attributes, which carry the signature of an access key.
    pub attributes: Vec<(String, String)>,
}

impl Registration {
    /// Creates version 1 of a registration in the default group and zone.
    pub fn new(data_id: &str, regist_id: &str) -> Self {
        Self {
            data_id: data_id.into(),
            group: "DEFAULT_GROUP".into(),
            instance: None,
            zone: "DEFAULT_ZONE".into(),
            app: "raw".into(),
            regist_id: regist_id.into(),
            version: 1,
            timestamp: 1_790_000_000_000,
            attributes: Vec::new(),
        }
    }

    /// Sets the version.
    pub fn version(self, version: i64) -> Self {
        Self { version, ..self }
    }

    /// Sets the zone.
    pub fn zone(self, zone: &str) -> Self {
        Self { zone: zone.into(), ..self }
    }

    /// Sets the application.
    pub fn app(self, app: &str) -> Self {
        Self { app: app.into(), ..self }
    }

    /// Signs the registration with an access key. The signature is valid for the default tenant.
    pub fn signed(self, key: &Key) -> Self {
        let now = UNIX_EPOCH.elapsed().expect("a time after 1970").as_millis();
        let signer = Signer::new(&key.name, &key.secret);
        let credentials = signer.sign("", u64::try_from(now).expect("a time in milliseconds"));
        let attributes = [
            ("!AccessKey", credentials.access_key),
            ("!Timestamp", credentials.timestamp),
            ("!Signature", credentials.signature),
        ];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), value.into_owned()));
        Self { attributes: attributes.into(), ..self }
    }

    /// Builds a `PublisherRegister`. With `None`, it unregisters the publisher.
    pub fn publish(&self, strings: Option<&[Text]>) -> Value {
        let event = if strings.is_some() { "REGISTER" } else { "UNREGISTER" };
        let boxed = |text: &Text| {
            Value::Object(class("DataBox"), vec![("data".into(), Value::Text(text.clone()))])
        };
        let list =
            strings.map_or(Value::Null, |strings| Value::List(strings.iter().map(boxed).collect()));
        let mut fields = self.fields(event);
        fields.push(("dataList".into(), list));
        Value::Object(class("PublisherRegister"), fields)
    }

    /// Builds a `SubscriberRegister` for a scope.
    pub fn subscribe(&self, scope: &str) -> Value {
        let mut fields = vec![("scope".into(), Value::Text(scope.into()))];
        fields.extend(self.fields("REGISTER"));
        Value::Object(class("SubscriberRegister"), fields)
    }

    /// Builds a `SubscriberRegister` that cancels the subscription.
    pub fn unsubscribe(&self, scope: &str) -> Value {
        let mut fields = vec![("scope".into(), Value::Text(scope.into()))];
        fields.extend(self.fields("UNREGISTER"));
        Value::Object(class("SubscriberRegister"), fields)
    }

    /// Builds a `ConfiguratorRegister`.
    pub fn configure(&self) -> Value {
        Value::Object(class("ConfiguratorRegister"), self.fields("REGISTER"))
    }

    fn fields(&self, event: &str) -> Vec<(String, Value)> {
        let text = |text: &Text| Value::Text(text.clone());
        let plain = |text: &str| Value::Text(text.into());
        let attributes = self.attributes.iter();
        let attributes = attributes.map(|(name, value)| (plain(name), plain(value)));
        [
            ("instanceId", Value::text_or_null(self.instance.clone())),
            ("zone", text(&self.zone)),
            ("appName", text(&self.app)),
            ("dataId", text(&self.data_id)),
            ("group", text(&self.group)),
            ("processId", Value::Null),
            ("registId", text(&self.regist_id)),
            ("clientId", Value::Null),
            ("dataInfoId", Value::Null),
            ("ip", Value::Null),
            ("port", Value::Null),
            ("eventType", Value::Text(event.into())),
            ("version", Value::Long(self.version)),
            ("timestamp", Value::Long(self.timestamp)),
            ("attributes", Value::Map(attributes.collect())),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into()
    }
}

/// Builds a `SyncConfigRequest`.
pub fn sync_config() -> Value {
    let field = |name: &str, value: &str| (name.to_owned(), Value::Text(value.into()));
    Value::Object(
        class("SyncConfigRequest"),
        vec![field("dataCenter", "DefaultDataCenter"), field("zone", "DEFAULT_ZONE")],
    )
}

/// Builds a `CancelAddressRequest`.
pub fn cancel_addresses(connections: &[&str]) -> Value {
    let connections = connections.iter().map(|&text| Value::Text(text.into()));
    Value::Object(
        "com.alipay.sofa.registry.common.model.sessionserver.CancelAddressRequest".into(),
        vec![("connectIds".into(), Value::List(connections.collect()))],
    )
}

/// The acknowledgement of a push.
pub fn result(success: bool) -> Value {
    let message = if success { Value::Null } else { Value::Text("".into()) };
    Value::Object(
        class("Result"),
        vec![("success".into(), Value::Bool(success)), ("message".into(), message)],
    )
}

/// A decoded `RegisterResponse`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterResult {
    /// Whether the request succeeded.
    pub success: bool,
    /// The ID of the registration.
    pub regist_id: Option<Text>,
    /// The version the client sent.
    pub version: i64,
    /// Whether the client must stop retrying.
    pub refused: bool,
    /// A human-readable explanation.
    pub message: Option<Text>,
}

impl RegisterResult {
    /// Decodes a `RegisterResponse`.
    pub fn of(value: &Value) -> Self {
        Self {
            success: value.field("success") == &Value::Bool(true),
            regist_id: value.field("registId").text(),
            version: value.field("version").number().expect("a response has a version"),
            refused: value.field("refused") == &Value::Bool(true),
            message: value.field("message").text(),
        }
    }
}

/// Published strings by zone, as subscribers receive them.
pub type Zones = BTreeMap<String, Vec<Text>>;

/// A pushed list: a decoded `ReceivedData`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List {
    /// The service.
    pub data_id: Text,
    /// The service's group.
    pub group: Text,
    /// The tenant.
    pub instance: Text,
    /// The data partition.
    pub segment: Text,
    /// The scope of the target subscribers.
    pub scope: Text,
    pub version: i64,
    /// The zone of the target subscribers.
    pub local_zone: Text,
    /// The IDs of the target subscribers.
    pub regist_ids: Vec<Text>,
    /// The published strings by zone.
    pub zones: Zones,
}

impl List {
    /// Decodes a `ReceivedData`.
    pub fn of(value: &Value) -> Self {
        let text = |name: &str| {
            value.field(name).text().unwrap_or_else(|| panic!("a list without {name}: {value:?}"))
        };
        let Value::Map(zones) = value.field("data") else {
            panic!("a list without data: {value:?}")
        };
        Self {
            data_id: text("dataId"),
            group: text("group"),
            instance: text("instanceId"),
            segment: text("segment"),
            scope: text("scope"),
            version: value.field("version").number().expect("a list has a version"),
            local_zone: text("localZone"),
            regist_ids: value
                .field("subscriberRegistIds")
                .items()
                .iter()
                .filter_map(Value::text)
                .collect(),
            zones: zones.iter().map(zone).collect(),
        }
    }

    /// The strings of all zones, sorted, because the order of publishers is unspecified.
    pub fn strings(&self) -> Vec<Text> {
        sorted_strings(&self.zones)
    }
}

fn zone((name, boxes): &(Value, Value)) -> (String, Vec<Text>) {
    let Value::List(boxes) = boxes else { panic!("zone {name:?} has no list") };
    let string = |item: &Value| item.field("data").text().expect("a box has a string");
    (name.text().expect("a zone has a name").to_string(), boxes.iter().map(string).collect())
}

/// The strings of all zones, sorted.
pub fn sorted_strings(zones: &Zones) -> Vec<Text> {
    let mut strings: Vec<_> = zones.values().flatten().cloned().collect();
    strings.sort();
    strings
}

/// A pushed configuration value: a decoded `ReceivedConfigData`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushedConfig {
    /// The name of the setting.
    pub data_id: Text,
    /// The version. SOFARegistry omits it if there is no value.
    pub version: Option<i64>,
    /// The IDs of the target configurators.
    pub regist_ids: Vec<Text>,
    /// The value, if there is one.
    pub value: Option<Text>,
}

impl PushedConfig {
    /// Decodes a `ReceivedConfigData`.
    pub fn of(value: &Value) -> Self {
        let boxed = value.field("dataBox");
        Self {
            data_id: value.field("dataId").text().expect("a setting has a name"),
            version: value.field("version").number(),
            regist_ids: value
                .field("configuratorRegistIds")
                .items()
                .iter()
                .filter_map(Value::text)
                .collect(),
            value: if boxed == &Value::Null { None } else { boxed.field("data").text() },
        }
    }
}

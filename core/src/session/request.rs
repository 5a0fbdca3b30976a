//! Validated client requests. Wire messages are converted here, and the session sees only domain
//! types.

use rollcall_cluster::history::Cause;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::bolt::{CODEC_HESSIAN, Frame};
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::{
    DataInfoId, Interner, Name, RegisterId, RegistrationOwner, Scope, is_blank, or_default,
};
use rollcall_protocol::nacos::InstanceFilter;
use rollcall_protocol::sofa::packed::Compression;
use rollcall_protocol::sofa::{
    self, BaseRegister, Boxes, EventType, MessageError, RegistrationFields, publisher_register,
};

use super::refusal::{RefusalReason, RefusedRegistration};
use super::response::RegistrationKind;
use crate::query::topic::FOLLOWER_ZONE;

/// The instances of a gRPC call.
#[derive(Debug)]
pub struct BatchRequest {
    /// All instances that the connection has afterwards.
    pub instances: Vec<BatchInstance>,
    /// The connection's other instances, each with the cause of its removal.
    pub dropped: Vec<(RegisterId, Cause)>,
}

/// The fields in which the instances of a batch differ.
#[derive(Debug)]
pub struct BatchInstance {
    /// The id, scoped to its owner.
    pub register_id: RegisterId,
    /// The zone, which may follow from the instance's cluster.
    pub zone: Name,
    /// The published text.
    pub boxes: Boxes,
}

#[derive(Debug)]
pub enum ClientRequest {
    /// Publishes, republishes or unregisters.
    Publisher {
        /// The common registration fields.
        info: RegistrationInfo,
        /// The published strings. `None` unregisters the publisher.
        boxes: Option<Boxes>,
    },
    /// Replaces the connection's instances of a service. Each instance has its own id and zone.
    Batch(RegistrationInfo, Box<BatchRequest>),
    /// Withdraws this connection's claim on a registration id. Claims of other connections stay.
    Withdraw(RegistrationInfo, Cause),
    /// Like [`Self::Withdraw`], at the provider's own request.
    Deregister(RegistrationInfo),
    /// Subscribes or unsubscribes.
    Subscriber {
        /// The common registration fields.
        info: RegistrationInfo,
        /// The scope of the subscription.
        scope: Scope,
        /// The format in which the client gets long lists, if it accepts one.
        compression: Option<Compression>,
        /// False ends the subscription.
        registers: bool,
    },
    /// Subscribes to the instances of a service in the Nacos format, or unsubscribes.
    Instances {
        /// The common registration fields.
        info: RegistrationInfo,
        filter: InstanceFilter,
        /// False ends the subscription.
        registers: bool,
    },
    /// Subscribes to a service in the JSON format of the `/v1` API, or unsubscribes.
    Json {
        /// The common registration fields.
        info: RegistrationInfo,
        /// False ends the subscription.
        registers: bool,
    },
    /// Subscribes to a configuration value, or unsubscribes.
    Configurator {
        /// The common registration fields.
        info: RegistrationInfo,
        /// False ends the subscription.
        registers: bool,
    },
    /// Requests the data centers whose lists the client may use.
    SyncConfig,
    /// The follower of another data center requests this server's identity and status.
    Introduce,
    /// An operator's tool drops the registrations of these clients (`ip:port`).
    CancelAddresses(Vec<String>),
    /// A registration that was refused before it reached the session.
    Refused(Box<RefusedRegistration>),
}

/// The fields common to all kinds of registration.
#[derive(Clone, Debug)]
pub struct RegistrationInfo {
    pub data_info_id: DataInfoId,
    /// The id that the client gave the registration.
    pub register_id: RegisterId,
    /// The client's version of the registration. The response echoes it exactly.
    pub version: i64,
    /// The time by the client's clock.
    pub timestamp: i64,
    /// The client's zone.
    pub zone: Name,
    /// The client's application; empty if it named none.
    pub app: Name,
    /// How long a publisher outlasts this node.
    pub lifetime: Lifetime,
}

impl ClientRequest {
    /// Decodes and validates a request or one-way frame. A registration without a zone gets
    /// `default_zone`.
    pub fn decode(
        frame: &Frame<'_>,
        names: &mut Interner,
        default_zone: &str,
    ) -> Result<Self, MessageError> {
        if frame.codec == CODEC_HESSIAN
            && frame.class == publisher_register::CLASS.as_bytes()
            && let Some(plain) = publisher_register::PlainPublisherRegister::skim(frame.content)
            && let Ok(info) = registration_info(&plain.registration, names, default_zone)
        {
            let boxes = Some(plain.boxes);
            return Ok(Self::Publisher { info, boxes });
        }
        let message = sofa::Request::of(frame)?;
        Ok(Self::from_wire(message, names, default_zone))
    }

    fn from_wire(message: sofa::Request<'_>, names: &mut Interner, default_zone: &str) -> Self {
        match message {
            sofa::Request::PublisherRegister(register) => {
                Self::publisher(&register.base, register.boxes, names, default_zone)
            }
            sofa::Request::SubscriberRegister(register) => {
                validate(&register.base, names, default_zone)
                    .map(|(info, registers)| Self::Subscriber {
                        info,
                        scope: register.scope,
                        compression: Compression::negotiate(register.accept_encoding.as_deref()),
                        registers,
                    })
                    .unwrap_or_else(|refusal| {
                        Self::refused(RegistrationKind::Subscriber, &register.base, refusal)
                    })
            }
            sofa::Request::ConfiguratorRegister(register) => {
                validate(&register.base, names, default_zone)
                    .map(|(info, registers)| Self::Configurator { info, registers })
                    .unwrap_or_else(|refusal| {
                        Self::refused(RegistrationKind::Configurator, &register.base, refusal)
                    })
            }
            sofa::Request::SyncConfigRequest(it) if it.zone.as_deref() == Some(FOLLOWER_ZONE) => {
                Self::Introduce
            }
            sofa::Request::SyncConfigRequest(_) => Self::SyncConfig,
            sofa::Request::CancelAddressRequest(cancel) => {
                Self::CancelAddresses(cancel.connect_ids)
            }
        }
    }

    fn publisher(
        base: &BaseRegister<'_>,
        boxes: Boxes,
        names: &mut Interner,
        default_zone: &str,
    ) -> Self {
        let (info, registers) = match validate(base, names, default_zone) {
            Ok(checked) => checked,
            Err(refusal) => return Self::refused(RegistrationKind::Publisher, base, refusal),
        };
        let boxes = registers.then_some(boxes);
        Self::Publisher { info, boxes }
    }

    fn refused(kind: RegistrationKind, base: &BaseRegister<'_>, refusal: RefusalReason) -> Self {
        let version = base.version.unwrap_or(0);
        let [service, app] =
            [&base.data_id, &base.app_name].map(|name| name.as_deref().unwrap_or(""));
        Self::Refused(RefusedRegistration::new(kind, version, refusal, service, app))
    }

    /// The permission that the request requires, and for which service. Ending a subscription or
    /// withdrawing a claim requires none.
    pub fn required_permission(&self) -> Option<(Permission, &DataInfoId)> {
        match self {
            Self::Publisher { info, .. } => Some((Permission::Publish, &info.data_info_id)),
            Self::Subscriber { info, registers: true, .. }
            | Self::Instances { info, registers: true, .. }
            | Self::Json { info, registers: true }
            | Self::Configurator { info, registers: true } => {
                Some((Permission::Subscribe, &info.data_info_id))
            }
            _ => None,
        }
    }

    /// Scopes the id of a publisher to its owner, so that no other client can name it. Returns the
    /// client's id if that differs.
    #[inline]
    pub fn scope_id(&mut self, owner: Option<RegistrationOwner>) -> Option<RegisterId> {
        match self {
            Self::Publisher { info, .. } if owner.is_some() || info.register_id.looks_scoped() => {
                let scoped = info.register_id.scoped_to(owner);
                Some(std::mem::replace(&mut info.register_id, scoped))
            }
            _ => None,
        }
    }

    /// Turns a registration into a refusal.
    pub fn deny(&mut self, refusal: RefusalReason) {
        let (kind, info) = match self {
            Self::Publisher { info, .. } => (RegistrationKind::Publisher, info),
            Self::Subscriber { info, .. }
            | Self::Instances { info, .. }
            | Self::Json { info, .. } => (RegistrationKind::Subscriber, info),
            Self::Configurator { info, .. } => (RegistrationKind::Configurator, info),
            _ => return,
        };
        let service = info.data_info_id.data_id();
        let refused = RefusedRegistration::new(kind, info.version, refusal, service, &info.app);
        *self = Self::Refused(refused);
    }

    /// The service, if the request involves its home core.
    pub fn data_info_id(&self) -> Option<&DataInfoId> {
        match self {
            Self::Publisher { info, .. }
            | Self::Batch(info, _)
            | Self::Withdraw(info, _)
            | Self::Deregister(info)
            | Self::Subscriber { info, .. }
            | Self::Instances { info, .. }
            | Self::Json { info, .. } => Some(&info.data_info_id),
            Self::Configurator { .. }
            | Self::SyncConfig
            | Self::Introduce
            | Self::CancelAddresses(_)
            | Self::Refused(_) => None,
        }
    }
}

/// Validates the common fields. Also returns whether the request registers or unregisters.
fn validate(
    base: &BaseRegister<'_>,
    names: &mut Interner,
    default_zone: &str,
) -> Result<(RegistrationInfo, bool), RefusalReason> {
    let registers = match &base.event_type {
        EventType::Register => true,
        EventType::Unregister => false,
        other => return Err(RefusalReason::UnknownEventType(other.as_str().to_owned())),
    };
    Ok((registration_info(&base.registration(), names, default_zone)?, registers))
}

#[inline]
fn registration_info(
    fields: &RegistrationFields<'_>,
    names: &mut Interner,
    default_zone: &str,
) -> Result<RegistrationInfo, RefusalReason> {
    let data_id = required("dataId", fields.data_id)?;
    let register_id = required("registId", fields.regist_id)?;
    Ok(RegistrationInfo {
        data_info_id: names.data_info_id(data_id, fields.instance_id, fields.group),
        register_id: RegisterId::new(register_id),
        version: fields.version.ok_or(RefusalReason::Missing("version"))?,
        timestamp: fields.timestamp.unwrap_or(0),
        zone: names.intern(or_default(fields.zone, default_zone)),
        app: names.intern(fields.app_name),
        lifetime: Lifetime::Default,
    })
}

fn required<'a>(field: &'static str, value: &'a str) -> Result<&'a str, RefusalReason> {
    if is_blank(value) { Err(RefusalReason::Missing(field)) } else { Ok(value) }
}

//! Validated client requests. Wire messages are converted here, and the session sees only domain
//! types.

use crate::model::names::{
    DataInfoId, Interner, Name, Owner, RegisterId, Scope, is_blank, or_default,
};
use crate::protocol::bolt::{CODEC_HESSIAN, Frame};
use crate::protocol::nacos::Wanted;
use crate::protocol::sofa::{
    self, BaseRegister, Boxes, EventType, MessageError, Registration, packed, publisher_register,
};

use crate::auth::Right;

use super::answer::Kind;
use super::refusal::{Refusal, Refused};

/// A client request.
#[derive(Debug)]
pub enum Request {
    /// Publishes, republishes or unregisters.
    Publisher {
        /// The common registration fields.
        declared: Declared,
        /// The published strings. `None` unregisters the publisher.
        boxes: Option<Boxes>,
    },
    /// Withdraws this connection's claim on a registration id. Claims of other connections stay.
    Withdraw(Declared),
    /// Subscribes or unsubscribes.
    Subscriber {
        /// The common registration fields.
        declared: Declared,
        /// The scope of the subscription.
        scope: Scope,
        /// Whether the client accepts compressed lists.
        takes_packed: bool,
        /// False ends the subscription.
        registers: bool,
    },
    /// Subscribes to the instances of a service in the Nacos format, or unsubscribes.
    Instances {
        /// The common registration fields.
        declared: Declared,
        /// The filter for the instances.
        wanted: Wanted,
        /// False ends the subscription.
        registers: bool,
    },
    /// Subscribes to a service in the JSON format of the `/v1` API, or unsubscribes.
    Plain {
        /// The common registration fields.
        declared: Declared,
        /// False ends the subscription.
        registers: bool,
    },
    /// Subscribes to a configuration value, or unsubscribes.
    Configurator {
        /// The common registration fields.
        declared: Declared,
        /// False ends the subscription.
        registers: bool,
    },
    /// Requests the data centers whose lists the client may use.
    SyncConfig,
    /// An operator's tool drops the registrations of these clients (`ip:port`).
    CancelAddresses(Vec<String>),
    /// A registration that was refused before it reached the session.
    Refused(Box<Refused>),
}

/// The fields common to all kinds of registration.
#[derive(Clone, Debug)]
pub struct Declared {
    /// The service.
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
}

impl Request {
    /// Decodes and validates a request or one-way frame. A registration without a zone gets
    /// `default_zone`.
    pub fn of(
        frame: &Frame<'_>,
        names: &mut Interner,
        home_zone: &str,
    ) -> Result<Self, MessageError> {
        if frame.codec == CODEC_HESSIAN
            && frame.class == publisher_register::CLASS.as_bytes()
            && let Some(usual) = publisher_register::Usual::skim(frame.content)
            && let Ok(declared) = declared(&usual.registration, names, home_zone)
        {
            let boxes = Some(usual.boxes);
            return Ok(Self::Publisher { declared, boxes });
        }
        let message = sofa::Request::of(frame)?;
        Ok(Self::from_wire(message, names, home_zone))
    }

    fn from_wire(message: sofa::Request<'_>, names: &mut Interner, home_zone: &str) -> Self {
        match message {
            sofa::Request::PublisherRegister(register) => {
                Self::publisher(&register.base, register.boxes, names, home_zone)
            }
            sofa::Request::SubscriberRegister(register) => {
                checked(&register.base, names, home_zone)
                    .map(|(declared, registers)| Self::Subscriber {
                        declared,
                        scope: register.scope,
                        takes_packed: packed::is_among(register.accept_encoding.as_deref()),
                        registers,
                    })
                    .unwrap_or_else(|refusal| {
                        Self::refused(Kind::Subscriber, &register.base, refusal)
                    })
            }
            sofa::Request::ConfiguratorRegister(register) => {
                checked(&register.base, names, home_zone)
                    .map(|(declared, registers)| Self::Configurator {
                        declared,
                        registers,
                    })
                    .unwrap_or_else(|refusal| {
                        Self::refused(Kind::Configurator, &register.base, refusal)
                    })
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
        home_zone: &str,
    ) -> Self {
        let (declared, registers) = match checked(base, names, home_zone) {
            Ok(checked) => checked,
            Err(refusal) => return Self::refused(Kind::Publisher, base, refusal),
        };
        let boxes = registers.then_some(boxes);
        Self::Publisher { declared, boxes }
    }

    fn refused(kind: Kind, base: &BaseRegister<'_>, refusal: Refusal) -> Self {
        let version = base.version.unwrap_or(0);
        let [service, app] =
            [&base.data_id, &base.app_name].map(|name| name.as_deref().unwrap_or(""));
        Self::Refused(Refused::new(kind, version, refusal, service, app))
    }

    /// The permission that the request requires, and for which service. Ending a subscription or
    /// withdrawing a claim requires none.
    pub fn needs(&self) -> Option<(Right, &DataInfoId)> {
        match self {
            Self::Publisher { declared, .. } => Some((Right::Publish, &declared.data_info_id)),
            Self::Subscriber {
                declared,
                registers: true,
                ..
            }
            | Self::Instances {
                declared,
                registers: true,
                ..
            }
            | Self::Plain {
                declared,
                registers: true,
            }
            | Self::Configurator {
                declared,
                registers: true,
            } => Some((Right::Subscribe, &declared.data_info_id)),
            _ => None,
        }
    }

    /// Scopes the id of a publisher to the authenticated client, so that no other client can
    /// address it.
    pub fn be_owned_by(&mut self, owner: Owner) {
        if let Self::Publisher { declared, .. } = self {
            declared.register_id = declared.register_id.owned_by(owner);
        }
    }

    /// Turns the request into a refusal, because the key named `key_name` lacks the permission.
    pub fn be_denied_to(&mut self, who: &str) {
        let (kind, declared) = match self {
            Self::Publisher { declared, .. } => (Kind::Publisher, declared),
            Self::Subscriber { declared, .. }
            | Self::Instances { declared, .. }
            | Self::Plain { declared, .. } => (Kind::Subscriber, declared),
            Self::Configurator { declared, .. } => (Kind::Configurator, declared),
            _ => return,
        };
        let refusal = Refusal::Denied(who.into());
        let service = declared.data_info_id.data_id();
        let refused = Refused::new(kind, declared.version, refusal, service, &declared.app);
        *self = Self::Refused(refused);
    }

    /// The service, if the request involves its home core.
    pub fn data_info_id(&self) -> Option<&DataInfoId> {
        match self {
            Self::Publisher { declared, .. }
            | Self::Withdraw(declared)
            | Self::Subscriber { declared, .. }
            | Self::Instances { declared, .. }
            | Self::Plain { declared, .. } => Some(&declared.data_info_id),
            Self::Configurator { .. }
            | Self::SyncConfig
            | Self::CancelAddresses(_)
            | Self::Refused(_) => None,
        }
    }
}

/// Validates the common fields. Also returns whether the request registers or unregisters.
fn checked(
    base: &BaseRegister<'_>,
    names: &mut Interner,
    home_zone: &str,
) -> Result<(Declared, bool), Refusal> {
    let registers = match &base.event_type {
        EventType::Register => true,
        EventType::Unregister => false,
        other => return Err(Refusal::UnknownEventType(other.as_str().to_owned())),
    };
    Ok((declared(&base.registration(), names, home_zone)?, registers))
}

#[inline]
fn declared(
    said: &Registration<'_>,
    names: &mut Interner,
    home_zone: &str,
) -> Result<Declared, Refusal> {
    let data_id = required("dataId", said.data_id)?;
    let register_id = required("registId", said.regist_id)?;
    Ok(Declared {
        data_info_id: names.data_info_id(data_id, said.instance_id, said.group),
        register_id: RegisterId::new(register_id),
        version: said.version.ok_or(Refusal::Missing("version"))?,
        timestamp: said.timestamp.unwrap_or(0),
        zone: names.intern(or_default(said.zone, home_zone)),
        app: names.intern(said.app_name),
    })
}

fn required<'a>(field: &'static str, value: &'a str) -> Result<&'a str, Refusal> {
    if is_blank(value) {
        Err(Refusal::Missing(field))
    } else {
        Ok(value)
    }
}

//! What a client may ask, checked: wire messages end here, names and registrations go inside.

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

/// A request of a client.
#[derive(Debug)]
pub enum Request {
    /// Publish, publish anew, or take back.
    Publisher {
        /// Who and what.
        declared: Declared,
        /// The strings; none takes the publisher back.
        boxes: Option<Boxes>,
    },
    /// Take back what this very connection published under an id; what others publish under it stays.
    Withdraw(Declared),
    /// Subscribe or unsubscribe.
    Subscriber {
        /// Who and what.
        declared: Declared,
        /// How far it looks.
        scope: Scope,
        /// Whether a long list may come packed.
        takes_packed: bool,
        /// False ends the subscription.
        registers: bool,
    },
    /// Follow the instances of a service as Nacos clients do, or stop.
    Instances {
        /// Who and what.
        declared: Declared,
        /// Which of them.
        wanted: Wanted,
        /// False ends the subscription.
        registers: bool,
    },
    /// Follow a service as plain JSON, or stop.
    Plain {
        /// Who and what.
        declared: Declared,
        /// False ends the subscription.
        registers: bool,
    },
    /// Follow an operator's value, or stop.
    Configurator {
        /// Who and what.
        declared: Declared,
        /// False ends it.
        registers: bool,
    },
    /// Ask for the segments that may be shown.
    SyncConfig,
    /// An operator's tool takes these clients (`ip:port`) off.
    CancelAddresses(Vec<String>),
    /// A registration that cannot be taken.
    Refused(Box<Refused>),
}

/// What all registrations have in common.
#[derive(Clone, Debug)]
pub struct Declared {
    /// Which service.
    pub data_info_id: DataInfoId,
    /// The client's id of the registration.
    pub register_id: RegisterId,
    /// The client's version of it; echoed exactly.
    pub version: i64,
    /// The client's clock.
    pub timestamp: i64,
    /// The client's zone.
    pub zone: Name,
    /// The client's application; empty if it named none.
    pub app: Name,
}

impl Request {
    /// The request in a frame of kind request or one-way, checked. A registration that names no zone is of `home_zone`.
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

    /// What whoever asks must be allowed to, for which service. Who takes back what is its own needs no leave.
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

    /// Somebody who is known has asked it: what that publishes gets an id that nobody else can name.
    pub fn be_owned_by(&mut self, owner: Owner) {
        if let Self::Publisher { declared, .. } = self {
            declared.register_id = declared.register_id.owned_by(owner);
        }
    }

    /// It becomes one that is not taken, as `who` has no right to it.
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

    /// The service whose home core must be asked, for those requests that need one.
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

/// The common part, and whether it registers.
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

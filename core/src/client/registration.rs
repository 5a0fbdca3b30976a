//! What a client has registered, and how far that is.

use crate::cluster::link::Backoff;
use crate::limits;
use crate::model::names::{DataInfoId, Scope};
use crate::protocol::bolt::{Head, Protocol};
use crate::protocol::sofa::{
    BaseRegister, Boxes, ConfiguratorRegister, EventType, PublisherRegister, SubscriberRegister,
    configurator_register, packed, publisher_register, subscriber_register,
};

use super::Identity;

/// What a client wants of servers. They are told in this order: whoever is listed comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Registration {
    /// Being listed for this service. The number is the client's own, which may have several of one service.
    Publisher(DataInfoId, u64),
    /// Being told who is, as far as this scope.
    Subscriber(DataInfoId, Scope),
    /// Being told what operators set under this name.
    Configurator(DataInfoId),
}

impl Registration {
    /// What it is for.
    pub fn service(&self) -> &DataInfoId {
        match self {
            Self::Publisher(service, _)
            | Self::Subscriber(service, _)
            | Self::Configurator(service) => service,
        }
    }

    /// Whether servers tell something because of it. The end of a connection takes it back for certain; publishers await their clients for a while.
    pub(super) fn listens(&self) -> bool {
        !matches!(self, Self::Publisher(..))
    }

    fn class(&self) -> &'static str {
        match self {
            Self::Publisher(..) => publisher_register::CLASS,
            Self::Subscriber(..) => subscriber_register::CLASS,
            Self::Configurator(_) => configurator_register::CLASS,
        }
    }
}

/// How a registration stands.
#[derive(Debug)]
pub(super) struct Standing {
    /// Which one it is of this client.
    number: u64,
    /// Counts its changes.
    pub(super) version: i64,
    /// The texts of a publisher, and none of others; nothing where it is being taken back.
    pub(super) boxes: Option<Boxes>,
    /// It is wanted again once it is taken back: a server to which nothing had changed would tell no list.
    pub(super) returns: bool,
    pub(super) phase: Phase,
    /// For which connection that holds; 0 where no server has heard of it.
    pub(super) connection: u32,
    backoff: Backoff,
}

/// How far a server is with a registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// It is to be told.
    Due,
    /// It was told.
    Asked,
    /// It has it.
    Taken,
    /// It will never take it, and no other will.
    Refused,
}

impl Standing {
    pub(super) fn new(number: u64) -> Self {
        Self {
            number,
            version: 0,
            boxes: None,
            returns: false,
            phase: Phase::Due,
            connection: 0,
            backoff: Backoff::default(),
        }
    }

    /// It is to be so from here on.
    pub(super) fn change(&mut self, boxes: Option<Boxes>) {
        self.boxes = boxes;
        self.version += 1;
        if self.phase == Phase::Refused {
            // As it is by now, nobody has judged it.
            self.phase = Phase::Due;
            self.connection = 0;
        }
    }

    /// It was taken back, and is wanted again.
    pub(super) fn come_back(&mut self) {
        self.returns = false;
        self.change(Some(Boxes::default()));
    }

    pub(super) fn is_being_taken_back(&self) -> bool {
        self.boxes.is_none() && self.version > 0
    }

    /// Whether no server has been told of it.
    pub(super) fn is_unheard_of(&self) -> bool {
        self.connection == 0
    }

    pub(super) fn be_taken(&mut self) {
        self.phase = Phase::Taken;
        self.backoff.reset();
    }

    /// How long to wait before a server is asked again that did not take it.
    pub(super) fn pause(&mut self, random: u64) -> std::time::Duration {
        let spread = (random ^ self.number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.backoff.pause(spread)
    }

    /// Appends the frame that tells it.
    pub(super) fn write(
        &self,
        who: &Identity,
        registration: &Registration,
        now_ms: u64,
        request: u32,
        out: &mut Vec<u8>,
    ) {
        let service = registration.service();
        let register_id = register_id(who.id, self.number);
        let base = BaseRegister {
            instance_id: Some(service.instance_id().into()),
            zone: Some((&*who.zone).into()),
            app_name: Some((&*who.app).into()),
            data_id: Some(service.data_id().into()),
            group: Some(service.group().into()),
            regist_id: Some(register_id.into()),
            event_type: match self.boxes {
                Some(_) => EventType::Register,
                None => EventType::Unregister,
            },
            version: Some(self.version),
            timestamp: i64::try_from(now_ms).ok(),
            ip: None,
        };
        let timeout_ms = i32::try_from(limits::CLIENT_ANSWER_MAX.as_millis()).unwrap_or(i32::MAX);
        let head = Head::request(Protocol::V1, request, timeout_ms, registration.class());
        head.write(out, |out| {
            match registration {
                Registration::Publisher(..) => PublisherRegister {
                    base,
                    boxes: self.boxes.clone().unwrap_or_default(),
                }
                .encode(out),
                Registration::Subscriber(_, scope) => SubscriberRegister {
                    base,
                    scope: *scope,
                    accept_encoding: Some(packed::ENCODING.into()),
                    accept_multi: false,
                }
                .encode(out),
                Registration::Configurator(_) => ConfiguratorRegister { base }.encode(out),
            }
            if let Some(key) = &who.key {
                key.sign(service.instance_id(), now_ms).append_to(out);
            }
        });
    }
}

/// A canonical UUID, the form of all registration ids.
fn register_id(client: u64, number: u64) -> String {
    let [high, low] = [client >> 32, client >> 16 & 0xffff];
    format!("{high:08x}-{low:04x}-4000-8000-{number:012x}")
}

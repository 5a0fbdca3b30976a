//! A client's registrations and their progress.

use crate::limits;
use rollcall_protocol::model::names::{DataInfoId, Scope};
use rollcall_protocol::sofa::packed::Compression;
use rollcall_protocol::sofa::{
    BaseRegister, Boxes, ConfiguratorRegister, EventType, PublisherRegister, SubscriberRegister,
    configurator_register, publisher_register, subscriber_register,
};
use rollcall_protocol::support::backoff::Backoff;

use super::ClientIdentity;
use super::request::Delivery;

/// Identifies one registration of a client. Registrations are sent in this order, publishers first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegistrationKey {
    /// A publisher of this service. The number distinguishes the client's publishers of one
    /// service.
    Publisher(DataInfoId, u64),
    /// A subscription to this service with this scope.
    Subscriber(DataInfoId, Scope),
    /// A subscription to the configuration value with this id.
    Configurator(DataInfoId),
}

impl RegistrationKey {
    /// Returns the service or value that the registration refers to.
    pub fn service(&self) -> &DataInfoId {
        match self {
            Self::Publisher(service, _)
            | Self::Subscriber(service, _)
            | Self::Configurator(service) => service,
        }
    }

    /// Returns whether the registration receives pushes. Such a registration always ends with its
    /// connection, while publishers have a grace period.
    pub(super) fn is_subscription(&self) -> bool {
        !matches!(self, Self::Publisher(..))
    }

    /// Returns the class name of the registration's requests.
    pub fn class(&self) -> &'static str {
        match self {
            Self::Publisher(..) => publisher_register::CLASS,
            Self::Subscriber(..) => subscriber_register::CLASS,
            Self::Configurator(_) => configurator_register::CLASS,
        }
    }
}

/// The state of one registration.
#[derive(Debug)]
pub(super) struct RegistrationState {
    /// The registration's number within this client.
    number: u64,
    /// Increases with each change.
    pub(super) version: i64,
    /// A publisher's strings, or empty for other kinds. `None` while it is being unregistered.
    pub(super) boxes: Option<Boxes>,
    /// Whether to register again once the removal completes. A server that saw no change would push
    /// no list.
    pub(super) reregister: bool,
    /// How the next request is sent. Only the first request of a version can be oneway.
    pub(super) delivery: Delivery,
    /// Whether any server may know the registration's id.
    pub(super) was_sent: bool,
    pub(super) phase: RegistrationPhase,
    /// The connection that `phase` refers to, or 0 if there is none.
    pub(super) connection: u32,
    /// The awaited request, in the phase `Sent`.
    pub(super) request: u32,
    backoff: Backoff,
}

/// The progress of a registration on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegistrationPhase {
    /// Waiting to be sent.
    Due,
    /// Sent and not yet answered.
    Sent,
    /// Sent as a oneway request, so its outcome is unknown.
    Unconfirmed,
    /// Accepted by the server.
    Accepted,
    /// Refused permanently, as it would be by every server.
    Refused,
}

impl RegistrationState {
    pub(super) fn new(number: u64) -> Self {
        Self {
            number,
            version: 0,
            boxes: None,
            reregister: false,
            delivery: Delivery::Acknowledged,
            was_sent: false,
            phase: RegistrationPhase::Due,
            connection: 0,
            request: 0,
            backoff: Backoff::default(),
        }
    }

    /// Sets the desired state. `None` unregisters.
    pub(super) fn change(&mut self, boxes: Option<Boxes>, delivery: Delivery) {
        self.boxes = boxes;
        self.delivery = delivery;
        self.version += 1;
        if self.phase == RegistrationPhase::Refused {
            // No server has refused the changed registration.
            self.phase = RegistrationPhase::Due;
            self.connection = 0;
        }
    }

    /// Registers again after a completed removal.
    pub(super) fn register_again(&mut self) {
        self.reregister = false;
        self.change(Some(Boxes::default()), Delivery::Acknowledged);
    }

    pub(super) fn is_unregistering(&self) -> bool {
        self.boxes.is_none() && self.version > 0
    }

    /// Returns whether the registration was never sent to a server, and is not scheduled.
    pub(super) fn is_unsent(&self) -> bool {
        self.connection == 0 && !self.was_sent
    }

    /// Returns whether the current version was or will be sent without a response.
    pub(super) fn is_oneway(&self) -> bool {
        self.delivery == Delivery::Oneway || self.phase == RegistrationPhase::Unconfirmed
    }

    pub(super) fn mark_accepted(&mut self) {
        self.phase = RegistrationPhase::Accepted;
        self.backoff.reset();
    }

    /// Returns the delay before retrying a rejected registration.
    pub(super) fn retry_delay(&mut self, random: u64) -> std::time::Duration {
        let spread = (random ^ self.number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.backoff.next_delay(spread)
    }

    /// Appends the request frame for the registration.
    pub(super) fn write(
        &self,
        identity: &ClientIdentity,
        compression: Compression,
        registration: &RegistrationKey,
        now_ms: u64,
        request: u32,
        out: &mut Vec<u8>,
    ) {
        let service = registration.service();
        let register_id = register_id(identity.id, self.number);
        let base = BaseRegister {
            instance_id: Some(service.instance_id().into()),
            zone: Some((&*identity.zone).into()),
            app_name: Some((&*identity.app).into()),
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
        let timeout = limits::CLIENT_RESPONSE_TIMEOUT;
        let head = self.delivery.head(request, timeout, registration.class());
        head.write(out, |out| {
            match registration {
                RegistrationKey::Publisher(..) => {
                    PublisherRegister { base, boxes: self.boxes.clone().unwrap_or_default() }
                        .encode(out)
                }
                RegistrationKey::Subscriber(_, scope) => SubscriberRegister {
                    base,
                    scope: *scope,
                    accept_encoding: Some(compression.accept_encoding().into()),
                    accept_multi: false,
                }
                .encode(out),
                RegistrationKey::Configurator(_) => ConfiguratorRegister { base }.encode(out),
            }
            if let Some(key) = &identity.key {
                key.sign(service.instance_id(), now_ms).append_to(out);
            }
        });
    }
}

/// Formats a registration id as a canonical UUID, as all clients do.
fn register_id(client: u64, number: u64) -> String {
    let [high, low] = [client >> 32, client >> 16 & 0xffff];
    format!("{high:08x}-{low:04x}-4000-8000-{number:012x}")
}

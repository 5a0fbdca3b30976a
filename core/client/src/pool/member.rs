//! One member of a pool: the registrations that it owns, and its connection.

use rollcall_protocol::bolt::{Head, Protocol};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Scope};
use rollcall_protocol::sofa::Boxes;

use crate::registration::{RegistrationKey, RegistrationState};
use crate::request::{Delivery, QueuedRequest};
use crate::{ClientMachine, RequestStep, next_id};

#[derive(Debug)]
pub(super) struct Member {
    pub(super) machine: ClientMachine,
    /// When the current connection was made.
    pub(super) connected_at: Option<Instant>,
    pub(super) oneway: OnewayProgress,
}

/// Whether the server has read the general oneway requests of the current connection. A client
/// that closes waits for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnewayProgress {
    Read,
    Written,
    /// The heartbeat with this id follows them.
    Confirming(u32),
}

/// A registration that no server has seen, on its way to another member.
pub(super) struct UnsentRegistration {
    pub(super) registration: RegistrationKey,
    pub(super) boxes: Boxes,
    pub(super) delivery: Delivery,
}

impl Member {
    pub(super) fn new(mut machine: ClientMachine) -> Self {
        machine.steps = Some(Vec::new());
        Self { machine, connected_at: None, oneway: OnewayProgress::Read }
    }

    /// The member's registrations for a service, including those being removed.
    fn registrations_of(&self, service: &DataInfoId) -> impl Iterator<Item = &RegistrationState> {
        let all = &self.machine.registrations;
        let publisher = |number| RegistrationKey::Publisher(service.clone(), number);
        let publishers = all.range(publisher(0)..=publisher(u64::MAX));
        let subscribers = [Scope::Zone, Scope::DataCenter, Scope::Global]
            .map(|scope| RegistrationKey::Subscriber(service.clone(), scope));
        let configurator = RegistrationKey::Configurator(service.clone());
        let others =
            subscribers.into_iter().chain([configurator]).filter_map(move |key| all.get(&key));
        publishers.map(|(_, state)| state).chain(others)
    }

    pub(super) fn has_service(&self, service: &DataInfoId) -> bool {
        self.registrations_of(service).next().is_some()
    }

    /// Takes out the services of which no server has seen any registration. The member must have no
    /// connection.
    pub(super) fn take_unsent(&mut self) -> Vec<UnsentRegistration> {
        let is_movable = |state: &RegistrationState| !state.was_sent && state.boxes.is_some();
        let mut last: Option<(&DataInfoId, bool)> = None;
        let mut movable = Vec::new();
        for key in self.machine.registrations.keys() {
            // The publishers of a service are adjacent, and there may be thousands.
            let (service, known) = (key.service(), last.filter(|(it, _)| *it == key.service()));
            let check = || (service, self.registrations_of(service).all(is_movable));
            if last.insert(known.unwrap_or_else(check)).1 {
                movable.push(key.clone());
            }
        }
        self.machine.active_count -= movable.len();
        let take = |registration| {
            let state = self.machine.registrations.remove(&registration)?;
            Some(UnsentRegistration { registration, boxes: state.boxes?, delivery: state.delivery })
        };
        movable.into_iter().filter_map(take).collect()
    }

    pub(super) fn set_congested(&mut self, is_congested: bool) {
        if let Some(connection) = &mut self.machine.connection {
            connection.is_congested = is_congested;
        }
    }

    pub(super) fn drain_steps(&mut self) -> impl Iterator<Item = RequestStep> {
        self.machine.steps.iter_mut().flat_map(|it| it.drain(..))
    }

    /// Appends a general request, and returns its id.
    pub(super) fn write_request(&mut self, queued: &QueuedRequest, out: &mut Vec<u8>) -> u32 {
        let request_id = next_id(&mut self.machine.last_request);
        queued.write(request_id, out);
        if queued.delivery == Delivery::Oneway {
            self.oneway = OnewayProgress::Written;
        }
        request_id
    }

    /// Appends a heartbeat if oneway requests were written since the last such heartbeat.
    pub(super) fn confirm_oneway(&mut self, out: &mut Vec<u8>) {
        if self.oneway == OnewayProgress::Written {
            let request_id = next_id(&mut self.machine.last_request);
            Head::heartbeat(Protocol::V1, request_id).write(out, |_| {});
            self.oneway = OnewayProgress::Confirming(request_id);
        }
    }
}

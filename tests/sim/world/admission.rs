//! Passes the requests of all clients through the production admission control, as the front ends do.

use rollcall_cluster::admission::{RequestSource, RequestTraits, WorkClass};
use rollcall_core::session;
use rollcall_core::session::request::ClientRequest;
use rollcall_protocol::model::names::DataInfoId;

use super::cores::ClientInput;
use super::faults::omissions::OmittedRule;
use super::faults::slow_cores::{INPUT_WORK, REFUSAL_WORK, START_WORK};
use super::host::SimHost;
use super::nodes::SimWorld;

const REQUEST_BYTES: usize = 1 << 10;

impl ClientInput {
    /// The service of a waiting request, unless that has come over HTTP.
    pub(super) fn service(&self) -> Option<&DataInfoId> {
        match self {
            Self::Bolt(session::Event::Request { request, .. }) => request.data_info_id(),
            Self::Bolt(_) => None,
            Self::Frontend(input) => input.grpc_service(),
        }
    }
}

impl SimHost<'_> {
    pub(super) fn read_input(&mut self, input: ClientInput) {
        self.spend(INPUT_WORK);
        let Some(traits) = self.world.traits_of(&input) else {
            return self.handle_input(input);
        };
        let now = self.world.now.monotonic;
        let starts_all = self.world.omitted == Some(OmittedRule::AdmissionControlled);
        let admission = self.state_mut().admission.get_mut();
        if starts_all || admission.try_start(traits.class) {
            return self.start_request(input);
        }
        match admission.hold(now, traits, input) {
            Ok(()) => self.world.coverage.delayed_requests += 1,
            Err(input) => self.refuse_request(input),
        }
    }

    pub(super) fn start_request(&mut self, request: ClientInput) {
        self.spend(START_WORK);
        self.world.check_start_order(self.node, &request);
        self.handle_input(request);
    }

    pub(super) fn refuse_request(&mut self, request: ClientInput) {
        self.spend(REFUSAL_WORK);
        match &mut self.state_mut().slow {
            Some(slow) => slow.refused.push(request),
            None => self.world.send_refusal(self.node, &request),
        }
    }

    fn handle_input(&mut self, input: ClientInput) {
        match input {
            ClientInput::Bolt(event) => self.state_mut().on_bolt_event(event),
            ClientInput::Frontend(input) => {
                self.world.on_frontend_input(self.node, self.core, *input)
            }
        }
    }
}

impl SimWorld {
    pub(super) fn send_refusal(&mut self, node: usize, request: &ClientInput) {
        self.load.tally.shed += 1;
        match request {
            // The other Bolt clients repeat a request on a timer, with or without a response.
            ClientInput::Bolt(session::Event::Request { connect_id, reply_to, .. }) => {
                self.load.on_response(self.now.monotonic, (node, *connect_id), *reply_to, false);
            }
            ClientInput::Bolt(_) => unreachable!("only requests are refused"),
            ClientInput::Frontend(input) => self.fleet.shed(input),
        }
    }

    /// Classifies an input as the front ends do. `None` if it bypasses admission control.
    fn traits_of(&self, input: &ClientInput) -> Option<RequestTraits> {
        let (connect_id, request) = match input {
            ClientInput::Bolt(session::Event::Request { connect_id, request, .. }) => {
                (*connect_id, request)
            }
            ClientInput::Frontend(input) => return self.fleet.traits_of(input, REQUEST_BYTES),
            ClientInput::Bolt(_) => return None,
        };
        let is_write = matches!(request, ClientRequest::Publisher { .. });
        Some(RequestTraits {
            source: RequestSource::Connection(connect_id),
            class: if is_write { WorkClass::Registration } else { WorkClass::Read },
            is_deregistration: matches!(request, ClientRequest::Publisher { boxes: None, .. }),
            // The simulated subscribers send each request only once.
            is_refusable: is_write,
            bytes: REQUEST_BYTES,
        })
    }
}

//! The I/O of a data core that involves no client: clocks, the journal's files, channels and links.

use rollcall_base::log::change_trace::ChangeTracer;
use rollcall_base::messages::{MeshMessage, ToControl};
use rollcall_cluster::arrival::PeerArrival;
use rollcall_core::engine::Engine;
use rollcall_core::worker::{
    ChannelInput, CoreReport, CoreSample, NodeIo, ProbeEvent, SiblingMessage,
};
use rollcall_core::{data, session};
use rollcall_io::clock::{Clock, CoreClock};
use rollcall_io::executor::mesh::MeshAddress;
use rollcall_io::file::DiskErrorKind;
use rollcall_io::links::PeerMessenger;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::disk::DiskFailure;
use rollcall_protocol::model::names::{CoreId, NodeId};

use super::CoreIo;
use crate::bolt::cancel::CancelPolicy;

impl NodeIo for CoreIo {
    fn read_clock(&self) -> Now {
        CoreClock::now()
    }

    fn read_monotonic(&self) -> Instant {
        CoreClock::monotonic()
    }

    fn uptime(&self) -> Instant {
        Clock::monotonic()
    }

    fn sample(&mut self) -> CoreSample {
        let apis = &self.frontends.apis;
        let mut sample = CoreSample {
            http_lag: apis.http_lag(),
            handshakes: self.frontends.bolt.handshakes().counts().plus(apis.handshake_counts()),
            was_starved: self.cpu_wait.was_starved(),
            ..CoreSample::default()
        };
        if let Some(links) = &mut self.links {
            links.measure(&mut sample);
        }
        sample
    }

    fn poll_disk(&mut self) -> bool {
        let Some(files) = &mut self.journal_files else {
            return false;
        };
        let mut worked = false;
        for finished in files.finished() {
            worked = true;
            self.handler.engine.handle_data_event(data::Event::Disk {
                queue: finished.queue,
                result: finished.result.map_err(|error| DiskFailure {
                    is_full: error.kind == DiskErrorKind::Full,
                    message: error.to_string(),
                }),
                buffer: finished.buffer,
            });
        }
        worked
    }

    fn submit_disk_operations(&mut self) {
        let operations = &mut self.handler.engine.output.disk;
        if operations.is_empty() {
            return;
        }
        let files = self.journal_files.as_mut().expect("a core with a journal has its files");
        for (queue, operation) in operations.drain(..) {
            files.begin(queue, operation);
        }
    }

    fn report_health(&mut self) {
        let output = &mut self.handler.engine.output;
        if !output.taken_offline.is_empty() {
            for clients in output.taken_offline.drain(..) {
                CancelPolicy::log_taken_offline(&clients);
            }
        }
        if !output.reports.is_empty() {
            self.update_health();
        }
    }

    fn has_room(&self) -> bool {
        self.mesh.has_room()
    }

    fn is_outbox_full(&self, core: CoreId) -> bool {
        self.mesh.is_full(MeshAddress::Core(core))
    }

    fn receive(&mut self, mut take: impl FnMut(&mut Engine<ChangeTracer>, ChannelInput)) -> bool {
        let apis = &self.frontends.apis;
        self.mesh.receive(|from, message| {
            let input = match (from, message) {
                (MeshAddress::Core(core), MeshMessage::Sibling(message)) => {
                    ChannelInput::Sibling(core, message)
                }
                (_, MeshMessage::ToCore(command)) => ChannelInput::Control(command),
                (_, MeshMessage::Poll(message)) => return apis.nacos.on_poll_message(*message),
                // The waiting task runs after this turn, so it sees the commands that were sent
                // earlier.
                (_, MeshMessage::Response(number, response)) => {
                    return apis.control.on_response(number, response);
                }
                (from, message) => {
                    unreachable!("unexpected {message:?} from {from:?} to a data core")
                }
            };
            take(&mut self.handler.engine, input);
        })
    }

    #[inline]
    fn send_to_core(&mut self, core: CoreId, message: SiblingMessage) {
        self.mesh.send(MeshAddress::Core(core), MeshMessage::Sibling(message));
    }

    fn report(&mut self, report: CoreReport) {
        self.send_to_control(ToControl::Report(report));
    }

    fn flush_channels(&mut self) -> bool {
        self.mesh.flush()
    }

    fn has_queued(&self, core: CoreId) -> bool {
        self.mesh.queued(MeshAddress::Core(core)) > 0
    }

    fn has_any_queued(&self) -> bool {
        self.mesh.longest_core_outbox() > 0
    }

    fn has_arrivals(&self) -> bool {
        self.messenger().is_some_and(|it| !it.is_quiet())
    }

    fn take_arrivals(&mut self) -> Vec<PeerArrival> {
        let messenger = self.links.as_mut().and_then(|it| it.messenger.as_mut());
        messenger.map(PeerMessenger::take).unwrap_or_default()
    }

    fn is_linked(&self, node: NodeId) -> bool {
        self.messenger().is_some_and(|it| it.protocol(node).is_some())
    }

    fn send_to_peers(&mut self) {
        let messages = &mut self.handler.engine.output.peers;
        match self.links.as_mut().and_then(|it| it.messenger.as_mut()) {
            Some(messenger) => {
                if !messages.is_empty() {
                    messenger.send(messages.drain(..));
                }
                messenger.flush();
            }
            // A new link triggers a resync, which covers these messages.
            None => messages.clear(),
        }
    }

    fn poll_federation(&mut self) -> bool {
        if !self.can_take_federated_lists() {
            return false;
        }
        for list in self.frontends.federation.take_lists() {
            self.handler.engine.enqueue(session::Event::FromCenter(list));
        }
        for list in self.frontends.federation.search().take_results() {
            self.handler.engine.enqueue(session::Event::Sought(Box::new(list)));
        }
        true
    }

    fn take_probe_events(&mut self) -> Vec<ProbeEvent> {
        self.frontends.apis.probes.take_events()
    }
}

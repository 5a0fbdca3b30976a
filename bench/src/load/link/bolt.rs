//! The SOFARegistry protocol over one Bolt connection.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::SystemTime;

use rollcall_core::auth::Signer;
use rollcall_core::model::names::Scope;
use rollcall_core::protocol::bolt::{Decoded, Frame, Kind, decode_within};
use rollcall_core::protocol::sofa::{
    BaseRegister, Boxes, EventType, PublisherRegister, ReceivedData, RegisterResponse,
    SubscriberRegister, publisher_register, received_data, subscriber_register,
};

use super::connection::{CallCodec, CallConnection, CallSender, Responder};
use super::message::{Driver, Failure, GROUP, MESSAGE_BYTES_MAX, Push, Reply, Request};
use super::socket::Dialer;
use crate::harness::wire;
use crate::load::list::{List, Scanner};
use crate::load::workload::Protocol;

/// Room for a request, apart from its metadata.
const FRAME_BYTES: usize = 768;

/// The values of a list, by zone.
type Zones = Vec<(String, Boxes)>;

pub(in crate::load) struct BoltLink {
    dialer: Rc<Dialer>,
    calls: CallSender<Reply>,
}

impl BoltLink {
    pub(super) async fn open(
        dialer: Rc<Dialer>,
        node: usize,
        on_push: impl Fn(Push) + 'static,
    ) -> Result<(Self, Driver), Failure> {
        let stream =
            dialer.connect(node, dialer.address(node, Protocol::Bolt), Protocol::Bolt).await?;
        let codec = BoltCalls {
            dialer: Rc::clone(&dialer),
            on_push,
            acknowledgement: wire::acknowledgement(),
            waiting: BTreeMap::new(),
            last_id: 0,
        };
        let (mut connection, calls) = CallConnection::new(stream, codec);
        let driver: Driver = Box::pin(async move { Err(connection.run().await) });
        Ok((Self { dialer, calls }, driver))
    }

    pub(super) async fn call(&self, request: Request<'_>) -> Result<Reply, Failure> {
        self.calls.call(self.encode(request)).await
    }

    fn encode(&self, request: Request<'_>) -> Vec<u8> {
        let run = &self.dialer.run;
        let mut frame = Vec::with_capacity(FRAME_BYTES + run.plan.metadata_query.len());
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let sign = |out: &mut Vec<u8>| {
            if let Some(key) = &run.cluster.key {
                Signer::new(&key.name, &key.secret)
                    .sign(&run.plan.namespace, now_ms)
                    .append_to(out);
            }
        };
        match request {
            Request::Register(it) | Request::Deregister(it) => {
                let mut base = self.registration(it.topic, it.generation + 1, now_ms);
                base.version = Some(i64::from(it.revision) + i64::from(it.variant));
                if matches!(request, Request::Deregister(_)) {
                    base.event_type = EventType::Unregister;
                }
                let plan = &run.plan;
                let url = format!(
                    "{}:{}?bench={}{}",
                    plan.ip(it.topic, it.index),
                    it.port(),
                    plan.mark(it),
                    plan.metadata_query
                );
                wire::head(0, publisher_register::CLASS).write(&mut frame, |out| {
                    PublisherRegister { base, boxes: [url.as_str()].into_iter().collect() }
                        .encode(out);
                    sign(out);
                });
            }
            Request::Subscribe(topic) => {
                wire::head(0, subscriber_register::CLASS).write(&mut frame, |out| {
                    let mut base = self.registration(topic, 0, now_ms);
                    if run.plan.workload.ramp {
                        // A server may ignore a subscription whose version it already has.
                        base.version = base.timestamp;
                    }
                    SubscriberRegister {
                        base,
                        scope: Scope::DataCenter,
                        accept_encoding: None,
                        accept_multi: false,
                    }
                    .encode(out);
                    sign(out);
                })
            }
            Request::Ping => wire::heartbeat(0, &mut frame),
            Request::Renew(_) | Request::Query(_) | Request::Listen(..) => {
                unreachable!("only Nacos clients do that")
            }
        }
        frame
    }

    /// `number` distinguishes this client's registrations in one service.
    fn registration(&self, topic: usize, number: u32, now_ms: u64) -> BaseRegister<'_> {
        let (plan, client) = (&self.dialer.run.plan, self.dialer.client.unwrap_or(0));
        let id = format!(
            "{:08x}-{:04x}-4000-{:04x}-{client:06x}{topic:06x}",
            plan.run_id,
            number >> 16,
            number & 0xffff
        );
        BaseRegister {
            instance_id: Some(plan.namespace.as_str().into()),
            zone: Some(wire::ZONE.into()),
            app_name: Some("rollcall-bench".into()),
            data_id: Some(plan.name(topic).into()),
            group: Some(GROUP.into()),
            regist_id: Some(id.into()),
            version: Some(1),
            timestamp: Some(now_ms.cast_signed()),
            ..BaseRegister::default()
        }
    }
}

/// Matches responses with their calls, and acknowledges pushes.
struct BoltCalls<F> {
    dialer: Rc<Dialer>,
    on_push: F,
    acknowledgement: Vec<u8>,
    /// By request id. Calls that were given up are removed when the next one starts.
    waiting: BTreeMap<u32, Responder<Reply>>,
    last_id: u32,
}

impl<F: Fn(Push)> CallCodec for BoltCalls<F> {
    type Response = Reply;

    fn has_room(&self) -> bool {
        true
    }

    fn start(&mut self, request: Vec<u8>, responder: Responder<Reply>, out: &mut Vec<u8>) {
        while let Some(oldest) = self.waiting.first_entry()
            && oldest.get().is_closed()
        {
            oldest.remove();
        }
        self.last_id = self.last_id.wrapping_add(1);
        wire::append_as(out, &request, self.last_id);
        self.waiting.insert(self.last_id, responder);
    }

    fn on_input(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<usize, Failure> {
        let mut used = 0;
        while used < input.len()
            && let Decoded::Frame { frame, len } = decode_within(&input[used..], MESSAGE_BYTES_MAX)?
        {
            used += len;
            if frame.class == received_data::CLASS.as_bytes() {
                (self.on_push)(read_push(&self.dialer.run.scanner, frame.content)?);
                wire::append_as(out, &self.acknowledgement, frame.request_id);
            } else if matches!(frame.kind, Kind::Response { .. } | Kind::HeartbeatAck { .. })
                && let Some(responder) = self.waiting.remove(&frame.request_id)
            {
                let _ = responder.send(read_response(&frame));
            }
        }
        Ok(used)
    }
}

fn read_push(scanner: &Scanner, content: &[u8]) -> Result<Push, Failure> {
    thread_local! {
        /// The consumers of a service receive the same list one after another.
        static LAST: RefCell<(Zones, Option<List>)> = RefCell::default();
    }

    let push = ReceivedData::decode(content)?;
    let topic = scanner.topic(push.data_id.as_bytes()).ok_or("a push names an unknown service")?;
    LAST.with_borrow_mut(|(data, list)| {
        list.take_if(|it| it.version != push.version || *data != push.data);
        let list = list.get_or_insert_with(|| scanner.bolt(&push)).clone();
        *data = push.data;
        Ok(Push::List(topic, list))
    })
}

fn read_response(frame: &Frame<'_>) -> Result<Reply, Failure> {
    if let Kind::Response { status } = frame.kind {
        let response = RegisterResponse::decode(frame.content)
            .map_err(|_| format!("unexpected Bolt response with status {}", status.name()))?;
        if response.refused || !response.success {
            let reason = response.message.as_deref().unwrap_or("the registration was refused");
            // The protocol has no code for this.
            let is_denial =
                ["permission denied", "authentication"].iter().any(|it| reason.contains(it));
            return Err(Failure::refusal(reason, is_denial));
        }
    }
    Ok(Reply::default())
}

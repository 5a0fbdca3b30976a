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
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

use super::message::{Driver, Failure, GROUP, MESSAGE_BYTES_MAX, Push, Reply, Request};
use super::socket::{Dialer, Stream};
use crate::harness::wire;
use crate::load::list::{List, Scanner};
use crate::load::workload::Protocol;

/// Further calls wait until these are written.
const QUEUED_CALLS_MAX: usize = 64;
const READ_BYTES_MIN: usize = 2 << 10;

type Responder = oneshot::Sender<Result<Reply, Failure>>;
/// The values of a list, by zone.
type Zones = Vec<(String, Boxes)>;

pub(in crate::load) struct BoltLink {
    dialer: Rc<Dialer>,
    calls: mpsc::Sender<(Vec<u8>, Responder)>,
}

impl BoltLink {
    pub(super) async fn open(
        dialer: Rc<Dialer>,
        node: usize,
        on_push: impl Fn(Push) + 'static,
    ) -> Result<(Self, Driver), Failure> {
        let stream = dialer
            .connect(node, dialer.address(node, Protocol::Bolt), Protocol::Bolt)
            .await?;
        let (calls, queue) = mpsc::channel(QUEUED_CALLS_MAX);
        let driver = Box::pin(drive(Rc::clone(&dialer), stream, queue, on_push));
        Ok((Self { dialer, calls }, driver))
    }

    pub(super) async fn call(&self, request: Request<'_>) -> Result<Reply, Failure> {
        let (responder, response) = oneshot::channel();
        self.calls
            .send((self.encode(request), responder))
            .await
            .map_err(|_| Failure::closed())?;
        response.await.map_err(|_| Failure::closed())?
    }

    fn encode(&self, request: Request<'_>) -> Vec<u8> {
        let (run, mut frame) = (&self.dialer.run, Vec::new());
        let now_ms = SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_millis() as u64;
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
                base.version = Some(it.revision.into());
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
                    PublisherRegister {
                        base,
                        boxes: [url.as_str()].into_iter().collect(),
                    }
                    .encode(out);
                    sign(out);
                });
            }
            Request::Subscribe(topic) => {
                wire::head(0, subscriber_register::CLASS).write(&mut frame, |out| {
                    let base = self.registration(topic, 0, now_ms);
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

async fn drive(
    dialer: Rc<Dialer>,
    mut stream: Box<dyn Stream>,
    mut queue: mpsc::Receiver<(Vec<u8>, Responder)>,
    on_push: impl Fn(Push),
) -> Result<String, Failure> {
    let (mut input, mut output, mut calls) = (Vec::new(), Vec::new(), Vec::new());
    let (mut waiting, mut last_id) = (BTreeMap::<u32, Responder>::new(), 0_u32);
    let acknowledgement = wire::acknowledgement();
    loop {
        input.reserve(READ_BYTES_MIN);
        let count = tokio::select! {
            read = stream.read_buf(&mut input) => read?,
            queued = queue.recv_many(&mut calls, QUEUED_CALLS_MAX) => queued,
        };
        if count == 0 {
            return Err(Failure::closed());
        }
        waiting.retain(|_, it| !it.is_closed());
        for (frame, responder) in calls.drain(..) {
            last_id = last_id.wrapping_add(1);
            wire::append_as(&mut output, &frame, last_id);
            waiting.insert(last_id, responder);
        }
        let mut used = 0;
        while used < input.len()
            && let Decoded::Frame { frame, len } = decode_within(&input[used..], MESSAGE_BYTES_MAX)?
        {
            used += len;
            if frame.class == received_data::CLASS.as_bytes() {
                on_push(read_push(&dialer.run.scanner, frame.content)?);
                wire::append_as(&mut output, &acknowledgement, frame.request_id);
            } else if matches!(
                frame.kind,
                Kind::Response { .. } | Kind::HeartbeatAck { .. }
            ) && let Some(responder) = waiting.remove(&frame.request_id)
            {
                let _ = responder.send(read_response(&frame));
            }
        }
        input.drain(..used);
        stream.write_all(&output).await?;
        stream.flush().await?;
        output.clear();
    }
}

fn read_push(scanner: &Scanner, content: &[u8]) -> Result<Push, Failure> {
    thread_local! {
        /// The consumers of a service receive the same list one after another.
        static LAST: RefCell<(Zones, Option<List>)> = RefCell::default();
    }

    let push = ReceivedData::decode(content)?;
    let topic = scanner
        .topic(push.data_id.as_bytes())
        .ok_or("a push names an unknown service")?;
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
            let reason = response
                .message
                .as_deref()
                .unwrap_or("the registration was refused");
            // The protocol has no code for this.
            let is_denial = ["permission denied", "authentication"]
                .iter()
                .any(|it| reason.contains(it));
            return Err(Failure::new(reason, is_denial));
        }
    }
    Ok(Reply::default())
}

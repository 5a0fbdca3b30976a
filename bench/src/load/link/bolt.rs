//! The SOFARegistry protocol over one Bolt connection.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::SystemTime;

use rollcall_protocol::bolt::{Decoded, Frame, Kind, decode_within};
use rollcall_protocol::model::names::Scope;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::{
    BaseRegister, Boxes, EventType, PublisherRegister, ReceivedData, RegisterResponse, Signer,
    SubscriberRegister, publisher_register, received_data, subscriber_register,
};

use super::connection::{CallCodec, CallConnection, CallSender, Responder};
use super::message::{APP, Driver, Failure, GROUP, MESSAGE_BYTES_MAX, Push, Reply, Request};
use super::socket::Dialer;
use crate::harness::wire;
use crate::load::list::List;
use crate::load::plan::Plan;
use crate::load::tally::Counter;
use crate::load::workload::Protocol;

/// Room for a request, apart from its metadata.
const FRAME_BYTES: usize = 768;

/// The values of a list, by zone.
type Zones = Vec<(String, Boxes)>;

pub(in crate::load) struct BoltLink {
    pub(super) dialer: Rc<Dialer>,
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
                let id = register_id(&run.plan, it.topic, it.index, it.generation + 1);
                let mut base = self.registration(it.topic, id, now_ms);
                base.version = Some(i64::from(it.revision) + i64::from(it.variant));
                if matches!(request, Request::Deregister(_)) {
                    base.event_type = EventType::Unregister;
                }
                let url = run.plan.bolt_value(it);
                wire::head(0, publisher_register::CLASS).write(&mut frame, |out| {
                    PublisherRegister { base, boxes: [url.as_str()].into_iter().collect() }
                        .encode(out);
                    sign(out);
                });
            }
            Request::Subscribe(topic) => {
                wire::head(0, subscriber_register::CLASS).write(&mut frame, |out| {
                    let id = subscriber_id(&self.dialer, topic);
                    let mut base = self.registration(topic, id, now_ms);
                    if run.plan.workload.ramp {
                        // A server may ignore a subscription whose version it already has.
                        base.version = base.timestamp;
                    }
                    let scope =
                        if run.plan.options.is_global { Scope::Global } else { Scope::DataCenter };
                    SubscriberRegister { base, scope, accept_encoding: None, accept_multi: false }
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

    fn registration(&self, topic: usize, id: String, now_ms: u64) -> BaseRegister<'_> {
        let plan = &self.dialer.run.plan;
        BaseRegister {
            instance_id: Some(plan.namespace.as_str().into()),
            zone: Some(wire::ZONE.into()),
            app_name: Some(APP.into()),
            data_id: Some(plan.name(topic).into()),
            group: Some(GROUP.into()),
            regist_id: Some(id.into()),
            version: Some(1),
            timestamp: Some(now_ms.cast_signed()),
            ..BaseRegister::default()
        }
    }
}

/// `member` is a provider's index or a consumer's client. `number` is 0 for a consumer, and counts a provider's generations.
fn register_id(plan: &Plan, topic: usize, member: usize, number: u32) -> String {
    format!(
        "{:08x}-{:04x}-4000-{:04x}-{member:06x}{topic:06x}",
        plan.run_id,
        number >> 16,
        number & 0xffff
    )
}

fn subscriber_id(dialer: &Dialer, topic: usize) -> String {
    register_id(&dialer.run.plan, topic, dialer.client.unwrap_or(0), 0)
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
                let push = read_push(&self.dialer, frame.content)
                    .inspect_err(|_| self.dialer.run.count_wrong())?;
                if let Some(push) = push {
                    (self.on_push)(push);
                }
                wire::append_as(out, &self.acknowledgement, frame.request_id);
            } else if matches!(frame.kind, Kind::Response { .. } | Kind::HeartbeatAck { .. })
                && let Some(responder) = self.waiting.remove(&frame.request_id)
            {
                let _ = responder
                    .send(read_response(&frame).or_else(|it| on_refusal(&self.dialer, it)));
            }
        }
        Ok(used)
    }
}

/// Returns `None` for the empty list that a global subscriber gets from a data center without the service.
fn read_push(dialer: &Dialer, content: &[u8]) -> Result<Option<Push>, Failure> {
    thread_local! {
        /// The consumers of a service receive the same list one after another.
        static LAST: RefCell<(Zones, Option<List>)> = RefCell::default();
    }

    let run = &dialer.run;
    let push = ReceivedData::decode(content)?;
    let topic =
        run.scanner.topic(push.data_id.as_bytes()).ok_or("a push names an unknown service")?;
    if run.is_observed() && push.subscriber_regist_ids != [subscriber_id(dialer, topic).as_str()] {
        run.count_wrong();
    }
    if run.plan.options.is_global && is_unknown_service(push.version, &push.data) {
        return Ok(None);
    }
    LAST.with_borrow_mut(|(data, list)| {
        list.take_if(|it| it.version != push.version || *data != push.data);
        let list = list.get_or_insert_with(|| run.scanner.bolt(&push)).clone();
        *data = push.data;
        Ok(Some(Push::List(topic, list)))
    })
}

fn is_unknown_service(version: Option<i64>, zones: &[(String, Boxes)]) -> bool {
    version == Some(DatumVersion::UNKNOWN.wire())
        && zones.iter().all(|(_, boxes)| boxes.texts().flatten().next().is_none())
}

/// Counts a refusal, unless it is for overload. A final one ends its call as a success does.
fn on_refusal(dialer: &Dialer, failure: Failure) -> Result<Reply, Failure> {
    if failure.is_overload() {
        return Err(failure);
    }
    dialer.thread().tally().add(Counter::Refusals, 1);
    if !dialer.run.cluster.may_refuse_at_first || dialer.run.measured_from.get().is_some() {
        dialer.run.count_wrong();
    }
    if dialer.run.plan.options.is_refusal_final { Ok(Reply::default()) } else { Err(failure) }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_list_with_the_initial_version_is_left_unchecked() {
        let initial = DatumVersion::UNKNOWN.wire();
        let listed: Zones = vec![("zone".to_owned(), ["10.0.0.1:80"].into_iter().collect())];

        assert!(is_unknown_service(Some(initial), &[]));
        assert!(!is_unknown_service(Some(initial), &listed));
        assert!(!is_unknown_service(Some(initial + 1), &[]));
    }
}

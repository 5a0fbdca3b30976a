//! Tracing: the client's hook and spans, and the node's matching spans.

use std::io::{Read, Seek};
use std::sync::{Arc, Mutex};

use rollcall_client::{CallInfo, CallStep, CallStyle, Operation, Request, Status};
use serde_json::Value;

use super::*;

type Steps = Arc<Mutex<Vec<(CallInfo, CallStep)>>>;

fn traced_node() -> Rollcall {
    Rollcall::with(Options::cores(2).set("log.filter", "info,rollcall::calls=trace"))
}

/// Waits until a call has finished, and takes its steps.
fn take_call(steps: &Steps, is_wanted: impl Fn(&CallInfo) -> bool) -> (CallInfo, Vec<CallStep>) {
    let finished = || {
        let steps = steps.lock().expect("an unpoisoned lock");
        let mut steps = steps.iter();
        let last =
            steps.find(|(call, step)| is_wanted(call) && matches!(step, CallStep::Finished(_)));
        last.map(|(call, _)| call.clone())
    };
    eventually("the call finishes", || finished().is_some());
    let call = finished().expect("it has finished");
    let mut steps = steps.lock().expect("an unpoisoned lock");
    let own = steps.extract_if(.., |(it, _)| it.id == call.id);
    let own = own.map(|(_, step)| step).collect();
    (call, own)
}

/// Waits for the node's line about a call.
fn line_about(node: &Rollcall, message: &str, call: &CallInfo) -> Value {
    let peer = call.local.expect("it was sent").to_string();
    let id = call.request_id.expect("it was sent");
    let find = || {
        let mut lines = node.logged(message).into_iter();
        lines.find(|it| it["peer"] == *peer && it["request_id"] == id && it["class"] == *call.class)
    };
    eventually("the node logs it", || find().is_some());
    find().expect("a line")
}

#[test]
fn the_hook_sees_each_step_and_the_node_logs_the_same_request() {
    use CallStep::{Finished, Received, Sent, Started};

    let node = traced_node();
    let steps = Steps::default();
    let recorded = Arc::clone(&steps);
    let settings = at(&node).on_call(move |call, step| {
        recorded.lock().expect("an unpoisoned lock").push((call.clone(), step.clone()));
        assert!(call.operation != Operation::Subscribe, "a hook panics, as this test intends");
    });
    with_both_clients!(settings, |client| {
        let answered = [Started, Sent, Received(Status::Success), Finished(Ok(()))];
        let _list = client.subscribe(SERVICE).expect("a name");
        let (call, own) = take_call(&steps, |it| it.operation == Operation::Subscribe);
        assert_eq!((call.style, &own[..]), (CallStyle::Background, &answered[..]));

        let publisher = client.publish_call(SERVICE, ["a"]).wait().expect("accepted");
        let (call, own) = take_call(&steps, |it| it.operation == Operation::Publish);
        assert_eq!((call.style, &own[..]), (CallStyle::Blocking, &answered[..]));
        assert_eq!(call.service.as_deref(), Some(SERVICE));
        assert_eq!(call.peer, Some(node.addresses.bolt));
        assert_eq!(line_about(&node, "request received", &call)["oneway"], false);
        let response = line_about(&node, "response sent", &call);
        assert!(response["elapsed_us"].is_u64() && response["error"].is_null(), "{response}");

        publisher.republish_call(["b"]).oneway().expect("valid");
        let (call, own) = take_call(&steps, |it| it.style == CallStyle::Oneway);
        assert_eq!(own, [Started, Sent, Finished(Ok(()))]);
        assert_eq!(line_about(&node, "request received", &call)["oneway"], true);

        let error =
            client.call(Request::new("Unknown", [])).future().wait().expect_err("no handler");
        let (call, own) = take_call(&steps, |it| it.operation == Operation::Request);
        assert_eq!(own, [Started, Sent, Received(Status::ServerException), Finished(Err(error))]);
        assert_eq!(line_about(&node, "response sent", &call)["error"], "server exception");
    });
}

/// The subscriber is global, so it also gets the calls of other tests.
#[test]
fn a_call_has_a_span_within_the_callers_and_its_fields_match_the_nodes() {
    let mut log = tempfile::NamedTempFile::new().expect("a file");
    let writer = Mutex::new(log.reopen().expect("a file"));
    let subscriber = tracing_subscriber::fmt().json().with_writer(writer);
    subscriber.with_env_filter("rollcall_client=debug,shop=info").init();
    tracing::callsite::rebuild_interest_cache();
    let node = traced_node();
    let client = Client::connect(at(&node)).expect("settings");

    let checkout = tracing::info_span!(target: "shop", "checkout");
    let error = checkout.in_scope(|| client.call(Request::new("Spanned", [])).wait());

    let mut bytes = Vec::new();
    log.rewind().and_then(|()| log.read_to_end(&mut bytes)).expect("a log");
    let lines = bytes.split(|byte| *byte == b'\n').filter_map(|it| serde_json::from_slice(it).ok());
    let lines: Vec<Value> = lines.filter(|it: &Value| it["span"]["class"] == "Spanned").collect();
    let messages: Vec<_> = lines.iter().map(|it| &it["fields"]["message"]).collect();
    assert_eq!(messages, ["started", "sent", "received", "finished"]);
    assert!(lines.iter().all(|it| it["spans"][0]["name"] == "checkout"));
    let span = &lines[3]["span"];
    assert_eq!(span["error"], error.expect_err("no handler").to_string());
    assert_eq!(span["peer"], node.addresses.bolt.to_string());
    eventually("the node logs it", || !node.logged("response sent").is_empty());
    let line = &node.logged("response sent")[0];
    let fields = [&line["request_id"], &line["class"], &line["peer"]];
    assert_eq!(fields, [&span["request_id"], &span["class"], &span["local"]]);
}

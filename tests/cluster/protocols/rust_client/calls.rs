//! The four call styles.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::task::{Context, Poll, Wake, Waker};

use rollcall_client::{Call, CallFuture, CallStyle, Request, Status};
use rollcall_tests::frame::FrameKind;
use rollcall_tests::{messages, program};

use super::tap::Tap;
use super::*;

const SHORT: Duration = Duration::from_millis(50);

struct Signal(SyncSender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let _ = self.0.try_send(());
    }
}

/// An executor without timers or I/O.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let (signal, woken) = sync_channel(1);
    let (waker, mut future) = (Waker::from(Arc::new(Signal(signal))), pin!(future));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        woken.recv_timeout(WAIT_TIMEOUT).expect("a wake");
    }
}

/// Starts a call whose callback sends its result to the returned channel.
fn to_channel<T: Send + 'static, O>(call: Call<T, O>) -> Receiver<Result<T, Error>> {
    let (sender, results) = sync_channel(2);
    call.callback(move |result| drop(sender.send(result))).expect("it starts");
    results
}

fn result_of<T>(results: &Receiver<T>) -> T {
    results.recv_timeout(WAIT_TIMEOUT).expect("the callback runs")
}

fn run<T: Send + 'static>(style: CallStyle, call: Call<T>) -> T {
    let result = match style {
        CallStyle::Blocking => call.wait(),
        CallStyle::Future => block_on(async { call.await }),
        CallStyle::Callback => result_of(&to_channel(call)),
        _ => call.oneway(),
    };
    result.expect("the call succeeds")
}

pub(super) fn sync_config() -> Request {
    Request::new(messages::class("SyncConfigRequest"), messages::sync_config().encode())
}

pub(super) fn is_list(list: Option<rollcall_client::List>, texts: &[&str]) -> bool {
    list.is_some_and(|list| list.iter().map(|it| &**it).eq(texts.iter().copied()))
}

#[test]
fn every_request_works_in_every_style_and_only_oneway_gets_no_response() {
    let node = Rollcall::start(2);
    node.put_config("switch", 7, "on");
    for style in [CallStyle::Blocking, CallStyle::Future, CallStyle::Callback, CallStyle::Oneway] {
        let tap = Tap::to(&node);
        with_both_clients!(tap.settings(), |client| {
            let list = run(style, client.subscribe_call(Scope::Zone, SERVICE));
            let value = run(style, client.configure_call("switch"));
            let publisher = run(style, client.publish_call(SERVICE, ["a"]));
            eventually("the instance is listed", || is_list(list.peek(), &["a"]));
            run(style, publisher.republish_call(["b"]));
            eventually("the list is updated", || is_list(list.peek(), &["b"]));
            run(style, publisher.unregister_call());
            eventually("the instance is removed", || is_list(list.peek(), &[]));
            eventually("the value arrives", || value.peek().as_deref() == Some("on"));
            client.call(sync_config()).wait().expect("a response");

            let connections = tap.connections();
            let connection = connections.last().expect("a connection");
            let is_oneway = style == CallStyle::Oneway;
            assert_eq!(connection.requests().count(), 6);
            for request in connection.requests().take(5) {
                assert_eq!(request.kind == FrameKind::OneWay, is_oneway, "{request:?}");
                assert_eq!(connection.is_answered(request), !is_oneway, "{request:?}");
            }
        });
    }
    assert!(node.logged("request received").is_empty(), "tracing is off by default");
}

#[test]
fn calls_time_out_and_a_slow_or_panicking_callback_affects_nothing_else() {
    let node = Rollcall::start(1);
    let (settings, events) = with_events(at(&node));
    with_both_clients!(settings, |client| {
        let kept = client.publish_call(SERVICE, ["kept"]).wait().expect("accepted");
        let (release, released) = sync_channel::<()>(0);
        let (running, is_running) = sync_channel(2);
        let also_running = running.clone();
        let slow = client.call(sync_config()).callback(move |_| {
            running.send(()).expect("the test waits");
            let _ = released.recv();
        });
        let panicking = client.call(sync_config()).callback(move |_| {
            also_running.send(()).expect("the test waits");
            panic!("a callback panics, as this test intends");
        });
        assert_eq!((slow, panicking), (Ok(()), Ok(())));
        (0..2).for_each(|_| result_of(&is_running));

        program::freeze(node.pid());
        let late = |text: &str| client.publish_call(SERVICE, [text]).timeout(SHORT);
        let patient = to_channel(kept.republish_call(["updated"]));
        let (future, callback) = (late("future").future(), to_channel(late("callback")));
        for result in [late("blocking").wait(), block_on(future), result_of(&callback)] {
            assert!(matches!(result, Err(Error::NotTaken { within: SHORT, .. })), "{result:?}");
        }
        let general = client.call(sync_config()).timeout(SHORT).future().wait();
        assert!(matches!(general, Err(Error::TimedOut { .. })), "{general:?}");
        drop(late("dropped").timeout(WAIT_TIMEOUT).future());
        program::signal(node.pid(), "CONT");

        assert_eq!(result_of(&patient), Ok(()));
        let list = client.subscribe(SERVICE).expect("a name");
        eventually("failed publishers are withdrawn", || is_list(list.peek(), &["updated"]));
        let mut events = events.try_iter();
        assert!(!events.any(
            |it| matches!(it, Event::Disconnected { why, .. } if !why.contains("client was closed"))
        ));

        let after_drop = kept.republish_call(["back"]);
        kept.unregister_call().wait().expect("removed");
        assert_eq!(after_drop.wait(), Err(Error::Cancelled));
        drop(release);
    });
}

#[test]
fn a_general_request_gets_its_response_or_its_error() {
    let node = Rollcall::start(1);
    let tap = Tap::to(&node);
    with_both_clients!(tap.settings(), |client| {
        let response = result_of(&to_channel(client.call(sync_config()))).expect("a response");
        assert_eq!(response.class, messages::class("SyncConfigResponse"));

        let unknown = client.call(Request::new("com.example.Unknown", [])).wait();
        let Err(Error::Failed { status, why }) = unknown else {
            panic!("{unknown:?}");
        };
        assert_eq!(status, Status::ServerException);
        assert!(why.contains("com.example.Unknown"), "{why}");
        let nameless = client.call(Request::new("", [])).callback(|_| ());
        assert!(matches!(nameless, Err(Error::Unfit(_))));

        program::freeze(node.pid());
        let unanswered = client.call(Request::new("com.example.Unknown", [])).future();
        eventually("the request is sent", || tap.request_counts().last() == Some(&3));
        tap.connections().last().expect("a connection").cut();
        assert_eq!(unanswered.wait(), Err(Error::ConnectionClosed));
        program::signal(node.pid(), "CONT");
    });

    // A client that is dropped before it has connected still delivers its oneway requests.
    let client = Client::connect(tap.settings()).expect("settings");
    for _ in 0..1_000 {
        client.call(sync_config()).oneway().expect("queue space");
    }
    drop(client);
    eventually("all requests arrive", || tap.request_counts().contains(&1_000));
}

/// This fails to compile if a public type loses a trait that programs rely on.
#[test]
fn the_public_types_can_be_shared_between_threads() {
    fn shared<T: Send + Sync + Unpin + std::fmt::Debug + 'static>() {}
    fn sendable<F: Future + Send + Sync>(
        _: impl FnOnce(&'static tokio::Client, tokio::Publisher) -> F,
    ) {
    }

    shared::<(Client, Settings, Error, Event, rollcall_client::Calls)>();
    shared::<(rollcall_client::Publisher, rollcall_client::Subscriber)>();
    shared::<(tokio::Client, tokio::Publisher, tokio::Subscriber)>();
    shared::<(rollcall_client::Configurator, tokio::Configurator)>();
    shared::<(Call<tokio::Publisher>, CallFuture<tokio::Publisher>)>();
    sendable(|client, publisher| async move {
        let _ = client.publish(SERVICE, ["a"]).await;
        let _ = publisher.republish(["b"]).await;
        let _ = publisher.unregister().await;
    });
}

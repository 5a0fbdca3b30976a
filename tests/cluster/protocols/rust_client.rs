//! The `rollcall-client` crate, in both its blocking and its tokio form.

/// Runs the same code with a client of each form.
macro_rules! with_both_clients {
    ($settings:expr, |$client:ident| $body:block) => {
        for form in Rust::both(&$settings) {
            match form {
                Rust::Waits($client) => $body,
                Rust::Tokio(_runtime, $client) => $body,
            }
        }
    };
}

mod calls;
mod compression;
mod examples;
mod pool;
mod tap;
mod traces;

use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use rollcall_client::{Change, Client, Error, Event, Scope, Settings, Tls, tokio};
use rollcall_tests::messages::Registration;
use rollcall_tests::{Certificates, Cluster, Options, Rollcall, WAIT_TIMEOUT, eventually, http};

use rollcall_tests::access::add_key;

const SERVICE: &str = "com.example.Echo";
/// More registrations than the client sends to a server in one batch.
const MANY: usize = 600;

/// A client of either form behind one blocking interface.
enum Rust {
    Waits(Client),
    Tokio(::tokio::runtime::Runtime, tokio::Client),
}

enum Publisher<'a> {
    Waits(rollcall_client::Publisher),
    Tokio(&'a ::tokio::runtime::Runtime, tokio::Publisher),
}

enum Subscriber<'a> {
    Waits(rollcall_client::Subscriber),
    Tokio(&'a ::tokio::runtime::Runtime, tokio::Subscriber),
}

impl Rust {
    fn both(settings: &Settings) -> [Self; 2] {
        let runtime = ::tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let on_tokio = {
            let _inside = runtime.enter();
            tokio::Client::connect(settings.clone())
        };
        let waits = Client::connect(settings.clone());
        [Self::Waits(waits.expect("settings")), Self::Tokio(runtime, on_tokio.expect("settings"))]
    }

    fn publish(&self, service: &str, texts: &[&str]) -> Result<Publisher<'_>, Error> {
        match self {
            Self::Waits(client) => client.publish(service, texts).map(Publisher::Waits),
            Self::Tokio(runtime, client) => {
                let publisher = runtime.block_on(client.publish(service, texts));
                publisher.map(|it| Publisher::Tokio(runtime, it))
            }
        }
    }

    fn subscribe(&self, service: &str) -> Subscriber<'_> {
        match self {
            Self::Waits(client) => Subscriber::Waits(client.subscribe(service).expect("a name")),
            Self::Tokio(runtime, client) => {
                Subscriber::Tokio(runtime, client.subscribe(service).expect("a name"))
            }
        }
    }
}

impl Publisher<'_> {
    fn republish(&self, texts: &[&str]) {
        match self {
            Self::Waits(publisher) => publisher.republish(texts),
            Self::Tokio(runtime, publisher) => runtime.block_on(publisher.republish(texts)),
        }
        .expect("accepted");
    }

    fn unregister(self) {
        match self {
            Self::Waits(publisher) => publisher.unregister(),
            Self::Tokio(runtime, publisher) => runtime.block_on(publisher.unregister()),
        }
        .expect("unregistered");
    }
}

impl Subscriber<'_> {
    fn change(&mut self) -> Change {
        match self {
            Self::Waits(subscriber) => subscriber.next_within(WAIT_TIMEOUT),
            Self::Tokio(runtime, subscriber) => {
                let next = async { ::tokio::time::timeout(WAIT_TIMEOUT, subscriber.next()).await };
                runtime.block_on(next).ok().flatten()
            }
        }
        .expect("a change")
    }

    /// Reads changes until the list equals `texts`. Returns the length of each list received.
    fn lists_until(&mut self, texts: &[&str]) -> Vec<usize> {
        let mut lengths = Vec::new();
        loop {
            let change = self.change();
            lengths.push(change.list.len());
            let mut listed: Vec<&str> = change.list.iter().map(|provider| &**provider).collect();
            listed.sort_unstable();
            if listed == texts {
                return lengths;
            }
        }
    }
}

fn at(node: &Rollcall) -> Settings {
    Settings::from(node.addresses.session.to_string()).app("tests").patience(WAIT_TIMEOUT)
}

/// Adds an event handler to the settings and returns the receiver of its events.
fn with_events(settings: Settings) -> (Settings, Receiver<Event>) {
    let (tell, told) = sync_channel(100 * MANY);
    let settings = settings.on_event(move |event| drop(tell.try_send(event.clone())));
    (settings, told)
}

fn until<T>(events: &Receiver<Event>, mut wanted: impl FnMut(Event) -> Option<T>) -> T {
    loop {
        let event = events.recv_timeout(WAIT_TIMEOUT).expect("an event");
        if let Some(found) = wanted(event) {
            return found;
        }
    }
}

fn a_subscriber_sees_publishers_register_change_and_leave(cores: usize) {
    let node = Rollcall::start(cores);
    for client in Rust::both(&at(&node)) {
        let mut list = client.subscribe(SERVICE);
        assert_eq!(list.change(), Change::default());

        let publisher = client.publish(SERVICE, &["10.0.0.1:80", "10.0.0.1:81"]).expect("accepted");
        let change = list.change();
        assert_eq!((change.list.len(), change.came.len(), change.went.len()), (2, 2, 0));
        publisher.republish(&["10.0.0.1:81", "10.0.0.1:82"]);
        let change = list.change();
        assert_eq!((&*change.came[0], &*change.went[0]), ("10.0.0.1:82", "10.0.0.1:80"));
        publisher.unregister();
        assert_eq!(list.change().went.len(), 2);

        // This provider disconnects without unregistering.
        let mut provider = node.client();
        provider.register_ok(
            &Registration::new(SERVICE, "other").publish(Some(&["10.0.0.2:80".into()])),
        );
        list.lists_until(&["10.0.0.2:80"]);
        // Resubscribing immediately after unsubscribing delivers the list again.
        drop(list);
        let mut list = client.subscribe(SERVICE);
        list.lists_until(&["10.0.0.2:80"]);
        provider.close();
        list.lists_until(&[]);
    }
}
on_one_and_two_cores!(a_subscriber_sees_publishers_register_change_and_leave);

fn a_long_list_arrives_compressed_and_complete(cores: usize) {
    let node = Rollcall::start(cores);
    let texts =
        (10..99).flat_map(|one| (10..99).map(move |other| format!("10.0.{one}.{other}:12200")));
    let texts: Vec<_> = texts.collect();
    let texts: Vec<_> = texts.iter().map(String::as_str).collect();
    for client in Rust::both(&at(&node)) {
        let publisher = client.publish(SERVICE, &texts).expect("accepted");
        client.subscribe(SERVICE).lists_until(&texts);

        let details = http::get(node.addresses.session, "/connections/details").json();
        let connections = details.as_array().expect("a list").iter();
        let sent = connections.filter_map(|it| it["sentBytes"].as_u64()).max();
        let whole: usize = texts.iter().map(|text| text.len()).sum();
        assert!(sent.is_some_and(|sent| sent < whole as u64 / 2), "{details} of {whole}");
        publisher.unregister();
    }
}
on_one_and_two_cores!(a_long_list_arrives_compressed_and_complete);

fn the_client_reregisters_after_a_node_restart_and_no_list_shrinks(cores: usize) {
    let mut node = Rollcall::start(cores);
    let (settings, events) = with_events(at(&node));
    for client in Rust::both(&settings) {
        let services: Vec<_> = (0..MANY).map(|number| format!("service-{number}")).collect();
        let subscriber = Rust::both(&at(&node));
        let mut list = subscriber[0].subscribe(&services[MANY - 1]);
        let publishers: Vec<_> = match &client {
            Rust::Waits(client) => services
                .iter()
                .map(|it| Publisher::Waits(client.announce(&**it, ["here"]).expect("valid")))
                .collect(),
            Rust::Tokio(runtime, client) => services
                .iter()
                .map(|it| {
                    Publisher::Tokio(runtime, client.announce(&**it, ["here"]).expect("valid"))
                })
                .collect(),
        };
        list.lists_until(&["here"]);
        let all_are_taken = || {
            let mut left = MANY;
            until(&events, |event| {
                left -= usize::from(matches!(event, Event::Taken { .. }));
                (left == 0).then_some(())
            });
        };
        all_are_taken();

        node.kill();
        node.restart();

        all_are_taken();
        let one_more = client.publish(&services[MANY - 1], &["there"]).expect("accepted");
        assert_eq!(list.lists_until(&["here", "there"]), [2]);
        drop((publishers, one_more));
        list.lists_until(&[]);
    }
}
on_one_and_two_cores!(the_client_reregisters_after_a_node_restart_and_no_list_shrinks);

fn a_key_allows_publishing_and_subscribing_and_a_missing_key_is_reported(cores: usize) {
    let node = Rollcall::start(cores);
    add_key(&node, "anonymous", &["--subscribe", "none"]);
    let secret = add_key(&node, "orders", &["--publish", "orders*", "--subscribe", "*"]);

    for client in Rust::both(&at(&node).key("orders", &secret)) {
        let _publisher = client.publish("orders", &["10.0.0.1:80"]).expect("accepted");
        client.subscribe("orders").lists_until(&["10.0.0.1:80"]);
    }

    for client in Rust::both(&at(&node).patience(Duration::from_secs(2))) {
        // The call may time out before the node's refusal arrives.
        eventually("the error names the missing key", || {
            let refused = client.publish("orders", &["10.0.0.66:80"]).err().expect("refused");
            let Error::NotTaken { why, .. } = &refused else {
                panic!("{refused}");
            };
            why.contains("key")
        });
    }
}
on_one_and_two_cores!(a_key_allows_publishing_and_subscribing_and_a_missing_key_is_reported);

fn the_client_uses_tls_and_verifies_the_server(cores: usize) {
    let certificates = Certificates::new();
    let options = Options::cores(cores).set("tls.bolt", "require");
    let node = Rollcall::with(certificates.with_client_tls(options));
    let authority = |name: &str| Tls::trusting(certificates.file(name));
    let own =
        |tls: Tls| tls.showing(certificates.file("client.pem"), certificates.file("client.key"));

    for client in Rust::both(&at(&node).tls(own(authority("nodes-ca.pem")))) {
        let publisher = client.publish(SERVICE, &["10.0.0.1:80"]).expect("accepted");
        client.subscribe(SERVICE).lists_until(&["10.0.0.1:80"]);
        publisher.unregister();
    }

    let (settings, events) = with_events(at(&node).tls(own(authority("clients-ca.pem"))));
    let stranger = Client::connect(settings).expect("settings");
    let _publisher = stranger.announce(SERVICE, ["10.0.0.66:80"]).expect("valid");
    let why = until(&events, |event| match event {
        Event::Unreached { why } => Some(why),
        _ => None,
    });
    assert!(why.contains("certificate"), "{why}");
}
on_one_and_two_cores!(the_client_uses_tls_and_verifies_the_server);

fn a_configurator_receives_the_value_that_an_operator_sets(cores: usize) {
    let node = Rollcall::start(cores);
    let client = Client::connect(at(&node)).expect("settings");
    let mut value = client.configure("switch").expect("a name");
    assert_eq!(value.next(), Some(None));

    node.put_config("switch", 7, "on");

    assert_eq!(value.next(), Some(Some("on".to_owned())));
    assert_eq!(value.peek().as_deref(), Some("on"));
}
on_one_and_two_cores!(a_configurator_receives_the_value_that_an_operator_sets);

/// The client knows the other nodes from the server list that it fetched while its first node was
/// up.
#[test]
fn a_node_that_dies_is_replaced_by_another() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let observer = Client::connect(at(&nodes[1])).expect("settings");
    let mut list = observer.subscribe(SERVICE).expect("a name");
    assert!(list.next_within(WAIT_TIMEOUT).expect("a list").list.is_empty());
    let (settings, events) = with_events(at(&nodes[0]));
    let connected = || {
        until(&events, |event| match event {
            Event::Connected { server } => Some(server),
            _ => None,
        })
    };

    let client = Client::connect(settings).expect("settings");
    let publisher = client.publish(SERVICE, ["10.0.0.1:80"]).expect("accepted");
    let first = connected();
    let its_node = |node: &Rollcall| node.addresses.bolt.to_string() == first;
    let place = nodes.iter().position(its_node).expect("the client's node");
    nodes[place].kill_now();

    assert_ne!(connected(), first);
    publisher.republish(["10.0.0.1:81"]).expect("accepted");
    let seen = observer.subscribe_in(Scope::Global, SERVICE).expect("a name");
    eventually("another node lists the publisher", || {
        let list = seen.peek().unwrap_or_default();
        list.len() == 1 && &*list[0] == "10.0.0.1:81"
    });
    // No list in between was shorter.
    while let Some(change) = list.next_within(Duration::ZERO) {
        assert_eq!(change.list.len(), 1);
    }
}

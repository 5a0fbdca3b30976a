//! Every protocol against every action, identity and limit. `clients.rs` has the table of protocols.

mod clients;
mod config_store;
pub(super) mod tunnel;

use std::net::{Ipv4Addr, TcpListener};

use rollcall_core::access::Protocol;
use rollcall_core::limits;
use rollcall_tests::access::Key;
use rollcall_tests::addresses::free_port;
use rollcall_tests::{Certificates, Options, Rollcall, eventually, http};
use serde_json::Value as Json;

use clients::{Action, Client, Entry, Ports, Received, Target};

const TOKEN: &str = "the-token-of-these-tests";

/// A node with every front end, and a key that may do everything with services.
struct Registry {
    node: Rollcall,
    ports: Ports,
    observer: Key,
    /// The providers, which accept the health checks of persistent instances.
    providers: Vec<TcpListener>,
}

impl Registry {
    fn start(options: Options) -> Self {
        let dns = free_port(Ipv4Addr::LOCALHOST);
        let node =
            Rollcall::with(options.with_nacos().set("dns.listen", dns).set("admin.token", TOKEN));
        let ports = Ports {
            bolt: node.addresses.bolt,
            grpc: node.nacos_grpc(),
            http: node.nacos(),
            admin: node.addresses.session,
            dns,
        };
        let observer = Key { name: String::new(), secret: String::new() };
        let mut registry = Self { node, ports, observer, providers: Vec::new() };
        registry.observer = registry.add_key("observer", "publish=*&subscribe=*");
        registry
    }

    fn administer(&self, path: &str) -> Json {
        let reply = http::request_with(
            self.node.addresses.meta,
            "POST",
            path,
            &format!("Authorization: Bearer {TOKEN}\r\n"),
        );
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        reply.json()
    }

    /// Creates or changes a key. The response comes after all cores have the change.
    fn add_key(&self, name: &str, permissions: &str) -> Key {
        let added =
            self.administer(&format!("/api/access/add?name={name}&anyway=true&{permissions}"));
        let secret = added["data"]["secretKey"].as_str().unwrap_or_default();
        Key { name: name.to_owned(), secret: secret.to_owned() }
    }

    fn client(&self, entry: Entry, key: Option<&Key>) -> Client {
        Client::new(entry, self.ports, key)
    }

    /// The port of a new provider.
    fn provider(&mut self) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        self.providers.push(listener);
        port
    }

    /// Whether a Bolt consumer and a Nacos consumer get the provider with its own weight.
    fn listings(&self, target: Target<'_>) -> [bool; 2] {
        let read =
            |entry| self.client(entry, Some(&self.observer)).perform_ok(Action::Read, target);
        let nacos = read(Entry::NacosHttp { prefix: "/nacos/v1/ns", is_persistent: false });
        let nacos: Json = serde_json::from_str(&nacos).expect("JSON");
        let mut hosts = nacos["hosts"].as_array().into_iter().flatten();
        [
            read(Entry::Bolt).contains(&format!("127.0.0.1:{}?", target.port)),
            hosts.any(|host| host["port"] == target.port && host["weight"] == 1.0),
        ]
    }

    fn wait_until_listed(&self, target: Target<'_>, is_listed: bool) {
        eventually(&format!("{target:?} is listed: {is_listed}"), || {
            self.listings(target) == [is_listed; 2]
        });
    }

    /// Waits until consumers have all earlier changes of a service, by publishing after them.
    fn settle(&mut self, service: &str) {
        let marker = Target::new(service, self.provider());
        self.client(Entry::V1 { on_admin_port: false }, Some(&self.observer))
            .perform_ok(Action::Publish, marker);
        self.wait_until_listed(marker, true);
    }

    /// The sum of the refusal counters that have this label.
    fn refusals(&self, label: &str) -> u64 {
        let metrics = http::get(self.node.addresses.data, "/metrics").body;
        let lines = metrics.lines().filter(|line| {
            line.starts_with("rollcall_requests_refused_total{") && line.contains(label)
        });
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    }

    /// Asserts that an action is refused, and that the refusal is counted for its protocol.
    fn assert_refused(
        &self,
        protocol: Protocol,
        client: &mut Client,
        action: Action,
        target: Target<'_>,
        case: &str,
    ) {
        let label = format!("protocol=\"{}\"", protocol.as_str());
        let before = self.refusals(&label);
        let outcome = client.perform(action, target);
        assert!(outcome.is_err(), "{case}, {action:?}: {outcome:?}");
        eventually(&format!("{case}, {action:?} is counted"), || self.refusals(&label) > before);
    }
}

fn entries_with(action: Action) -> impl Iterator<Item = (Protocol, Entry)> {
    Entry::all().filter(move |(_, entry)| entry.supports(action))
}

/// Asserts what one client may do with a service that has a provider of another key.
fn check_permissions(
    registry: &mut Registry,
    (protocol, entry): (Protocol, Entry),
    mut client: Client,
    other: Target<'_>,
    [publishes, reads]: [bool; 2],
    case: &str,
) {
    let case = format!("{entry:?} with {case} on {}", other.service);
    let own = Target::new(other.service, registry.provider());
    let steps = [
        (Action::Publish, own, publishes),
        (Action::Unpublish, own, publishes),
        (Action::Read, other, reads),
        (Action::Disable, other, false),
    ];
    for (action, target, is_allowed) in
        steps.into_iter().filter(|(action, ..)| entry.supports(*action))
    {
        if !is_allowed {
            registry.assert_refused(protocol, &mut client, action, target, &case);
        } else if action == Action::Read {
            assert!(client.perform_ok(action, target).contains(&target.port.to_string()), "{case}");
        } else {
            client.perform_ok(action, target);
            registry.wait_until_listed(target, action == Action::Publish);
        }
    }
    if entry.supports(Action::List) {
        let names = client.perform(Action::List, other).unwrap_or_default();
        assert_eq!(
            names.contains(&format!("\"{}\"", other.service)),
            publishes || reads,
            "{case}: {names}"
        );
    }
    assert_eq!(
        (registry.listings(other), registry.listings(own)),
        ([true; 2], [false; 2]),
        "{case}"
    );
}

#[test]
fn every_action_needs_its_permission_whatever_the_credential() {
    let certificates = Certificates::new();
    certificates.run_tls("sign", &["writer"]);
    let mut registry = Registry::start(certificates.with_client_tls(Options::cores(2)));
    registry.add_key("anonymous", "subscribe=open");
    let keys = [
        (registry.add_key("writer", "publish=shop"), [true, false]),
        (registry.add_key("reader", "subscribe=shop"), [false, true]),
        (registry.add_key("stranger", "publish=other&subscribe=other"), [false, false]),
    ];
    let [shop, open] = ["shop", "open"].map(|service| Target::new(service, registry.provider()));
    let mut provider = registry.client(Entry::Bolt, Some(&registry.observer));
    for target in [shop, open] {
        provider.perform_ok(Action::Publish, target);
        registry.wait_until_listed(target, true);
    }
    let plain = registry.ports;
    let [bolt, grpc, http, admin] = [plain.bolt, plain.grpc, plain.http, plain.admin]
        .map(|port| tunnel::open(port, &certificates, "writer"));
    let certified = Ports { bolt, grpc, http, admin, ..plain };

    for row @ (_, entry) in Entry::all() {
        let mut cases = vec![
            ("no key", Client::new(entry, plain, None), shop, [false, false]),
            ("no key", Client::new(entry, plain, None), open, [false, true]),
        ];
        // DNS has no credentials.
        if entry != Entry::Dns {
            cases.push(("a certificate", Client::new(entry, certified, None), shop, [true, false]));
            cases.extend(keys.iter().map(|(key, allowed)| {
                (&*key.name, Client::new(entry, plain, Some(key)), shop, *allowed)
            }));
        }
        for (case, client, target, allowed) in cases {
            check_permissions(&mut registry, row, client, target, allowed, case);
        }
    }
}

#[test]
fn only_its_own_key_and_operators_can_change_a_registration() {
    let mut registry = Registry::start(Options::cores(2));
    registry.add_key("anonymous", "publish=*");
    let [owner, rival] = ["owner", "rival"].map(|name| registry.add_key(name, "publish=*"));
    let operator = registry.add_key("operator", "may=operate");

    for (index, (_, entry)) in entries_with(Action::Publish).enumerate() {
        let service = format!("shop{index}");
        let target = Target::new(&service, registry.provider());
        let mut provider = registry.client(entry, Some(&owner));
        provider.perform_ok(Action::Publish, target);
        registry.wait_until_listed(target, true);

        for ((_, other), key) in Entry::all().flat_map(|row| [(row, Some(&rival)), (row, None)]) {
            let mut client = registry.client(other, key);
            // A rival may register the same address, and override that. It must not affect the owner's registration.
            let actions =
                [Action::Disable, Action::Unpublish, Action::PublishDisabled, Action::Disable];
            for action in actions.into_iter().filter(|action| other.supports(*action)) {
                drop(client.perform(action, target));
            }
            registry.settle(&service);
            assert_eq!(
                registry.listings(target),
                [true; 2],
                "{entry:?} after {other:?} with {key:?}"
            );
            if other.supports(Action::Unpublish) {
                drop(client.perform(Action::Unpublish, target));
            }
        }

        for ((_, other), key) in
            entries_with(Action::Disable).flat_map(|row| [(row, &owner), (row, &operator)])
        {
            // The admin API is for operators only.
            let key = if other == Entry::Admin { &operator } else { key };
            let mut client = registry.client(other, Some(key));
            for action in [Action::Disable, Action::Enable] {
                client.perform_ok(action, target);
                registry.wait_until_listed(target, action == Action::Enable);
            }
        }
    }
}

#[test]
fn narrowing_and_removing_a_key_ends_exactly_the_registrations_that_it_no_longer_allows() {
    let mut registry = Registry::start(Options::cores(2));
    let key = registry.add_key("team", "publish=*");
    let mut providers = Vec::new();
    for (_, entry) in entries_with(Action::Publish) {
        let (mut client, port) = (registry.client(entry, Some(&key)), registry.provider());
        for service in ["lost", "kept"] {
            client.perform_ok(Action::Publish, Target::new(service, port));
            registry.wait_until_listed(Target::new(service, port), true);
        }
        providers.push((entry, client, port));
    }

    registry.add_key("team", "publish=kept");

    for (entry, client, port) in &mut providers {
        let lost = Target::new("lost", *port);
        registry.wait_until_listed(lost, false);
        assert!(client.perform(Action::Publish, lost).is_err(), "{entry:?}");
    }
    registry.settle("kept");
    for (entry, _, port) in &providers {
        let kept = Target::new("kept", *port);
        assert_eq!(registry.listings(kept), [true; 2], "{entry:?}");
    }

    registry.administer("/api/access/remove?name=team");
    // A new key of the same name inherits nothing.
    registry.add_key("team", "publish=*");

    for (entry, client, port) in &mut providers {
        let kept = Target::new("kept", *port);
        registry.wait_until_listed(kept, false);
        // The node has closed a Bolt connection that has nothing left.
        if *entry == Entry::Bolt {
            *client = registry.client(*entry, Some(&key));
        }
        assert!(client.perform(Action::Publish, kept).is_err(), "{entry:?}");
    }
}

#[test]
fn narrowing_a_key_ends_exactly_the_watches_that_it_no_longer_allows() {
    let mut registry = Registry::start(Options::cores(2));
    let key = registry.add_key("team", "subscribe=*");
    let mut provider = registry.client(Entry::Bolt, Some(&registry.observer));
    let mut publish = |registry: &mut Registry, note| {
        for service in ["lost", "kept"] {
            let target = Target::new(service, registry.provider());
            provider.perform_ok(Action::Publish, Target { note, ..target });
            registry.settle(service);
        }
    };
    publish(&mut registry, "earlier");
    let [lost, kept] = ["lost", "kept"].map(|service| {
        let watch = |(_, entry)| Some((entry, registry.client(entry, Some(&key)).watch(service)?));
        Vec::from_iter(Entry::all().filter_map(watch))
    });
    let has = |received: &Received, note| received.lock().expect("no panic").contains(note);
    for (entry, received) in lost.iter().chain(&kept) {
        eventually(&format!("{entry:?} has a list"), || has(received, "earlier"));
    }

    registry.add_key("team", "subscribe=kept");

    publish(&mut registry, "later");
    for (entry, received) in &kept {
        eventually(&format!("{entry:?} gets changes"), || has(received, "later"));
    }
    for (entry, received) in &lost {
        assert!(!has(received, "later"), "{entry:?}");
    }
}

#[test]
fn names_and_lists_have_the_same_limits() {
    const LIST_BYTES_MAX: usize = 65_536;
    let mut registry =
        Registry::start(Options::cores(2).set("session.list_bytes_max", LIST_BYTES_MAX));
    let [longest, too_long] = [0, 1].map(|excess| "n".repeat(limits::NAME_BYTES_MAX + excess));
    let note = "v".repeat(4_000);
    let mut filler = registry.client(Entry::Bolt, Some(&registry.observer));
    let mut is_full = || {
        filler
            .perform(
                Action::Publish,
                Target { note: &note, ..Target::new("full", registry.provider()) },
            )
            .is_err()
    };
    assert!((0..=LIST_BYTES_MAX / note.len()).any(|_| is_full()));

    for (protocol, entry) in entries_with(Action::Publish) {
        let (mut client, port) =
            (registry.client(entry, Some(&registry.observer)), registry.provider());
        for action in [Action::Publish, Action::Read] {
            client.perform_ok(action, Target::new(&longest, port));
            registry.assert_refused(
                protocol,
                &mut client,
                action,
                Target::new(&too_long, port),
                &format!("{entry:?} with a long name"),
            );
        }
        let large = Target { note: &note, ..Target::new("full", port) };
        registry.assert_refused(
            protocol,
            &mut client,
            Action::Publish,
            large,
            &format!("{entry:?} with a full list"),
        );
        registry.wait_until_listed(Target::new(&longest, port), true);
        assert_eq!(registry.listings(large), [false; 2], "{entry:?}");
    }
}

#[test]
fn wrong_secrets_slow_the_next_guess() {
    for (_, entry) in Entry::all().filter(|(_, entry)| *entry != Entry::Dns) {
        let mut registry = Registry::start(Options::cores(2));
        let target = Target::new("shop", registry.provider());
        let action =
            if entry.supports(Action::Publish) { Action::Publish } else { Action::Disable };

        let is_throttled = (0..200).any(|guess| {
            let key = Key { secret: format!("guess-{guess:020}"), ..registry.observer.clone() };
            assert!(
                registry.client(entry, Some(&key)).perform(action, target).is_err(),
                "{entry:?}"
            );
            registry.refusals("kind=\"throttled\"") > 0
        });

        assert!(is_throttled, "{entry:?}");
    }
}

#[test]
fn a_tls_requirement_applies_to_every_port() {
    let certificates = Certificates::new();
    let options = Options::cores(2).set("tls.bolt", "require").set("tls.nacos", "require");
    let mut registry = Registry::start(certificates.with_client_tls(options));
    let target = Target::new("shop", registry.provider());
    let closed = r#"rollcall_connections_refused_total{reason="without_tls"}"#;

    // Bolt and gRPC have one port each, which closes plaintext connections.
    for port in [registry.ports.bolt, registry.ports.grpc] {
        let before = registry.node.metric(closed);
        assert!(clients::send(port, "GET", "/", "", "").is_err());
        eventually("the refusal is counted", || registry.node.metric(closed) > before);
    }
    for (_, entry) in Entry::all()
        .filter(|(_, entry)| matches!(entry, Entry::NacosHttp { .. } | Entry::V1 { .. }))
    {
        for action in [Action::Publish, Action::Read, Action::List] {
            let outcome = registry.client(entry, Some(&registry.observer)).perform(action, target);
            assert!(outcome.is_err(), "{entry:?}, {action:?}: {outcome:?}");
        }
    }
    assert_eq!(http::get(registry.ports.admin, "/livez").status, 200);
}

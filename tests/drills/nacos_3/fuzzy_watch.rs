//! A Java fuzzy watcher agrees with a model through random changes, while each node dies in turn.
//!
//! Every node dies once, so each of the watcher's two connections loses its node. The watcher is frozen meanwhile, and
//! misses changes that the server must send after the reconnect.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::config_store::{GROUP, V1};
use rollcall_tests::{ClientKind, Random, SimClient, WAIT_TIMEOUT, eventually};
use serde_json::{Value as Json, json};

use super::site::Site;

const WATCHED_PREFIX: &str = "shop-";
const PREFIXES: [&str; 3] = [WATCHED_PREFIX, WATCHED_PREFIX, "bank-"];
/// Enough names for a sync of several batches.
const NAMES_PER_PREFIX: u64 = 60;
const CHANGES_PER_STEP: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What exists, including the names that the pattern does not match.
struct Model {
    random: Random,
    /// The service and the port of each provider.
    providers: BTreeSet<(String, u64)>,
    entries: BTreeSet<String>,
}

#[test]
fn a_watcher_agrees_with_a_model_through_changes_and_the_loss_of_its_node() {
    let seed = Random::seed();
    println!("ROLLCALL_CRASH_SEED={seed}");
    let mut site = Site::start(&[ClientKind::NacosAi]);
    let mut model =
        Model { random: Random::new(seed), providers: BTreeSet::new(), entries: BTreeSet::new() };
    model.change(&site, 0);
    let mut watcher = start_watcher(&site);
    model.assert_agrees(&mut watcher, "the first sync");

    for lost in 0..site.nodes.len() {
        let survivor = (lost + 1) % site.nodes.len();
        model.change(&site, lost);
        model.assert_agrees(&mut watcher, &format!("changes at n{lost}"));

        watcher.freeze();
        site.nodes[lost].kill();
        model.change(&site, survivor);
        watcher.thaw();
        model.assert_agrees(&mut watcher, &format!("the loss of n{lost}"));

        site.nodes[lost].restart();
        model.change(&site, survivor);
        wait_until_settled(&site.nodes);
        model.assert_agrees(&mut watcher, &format!("the return of n{lost}"));
    }
}

fn start_watcher(site: &Site) -> SimClient {
    let servers = Vec::from_iter(site.nodes.iter().map(|it| it.nacos().to_string()));
    let mut fields = site.login_at(0);
    fields["servers"] = json!(servers.join(","));
    fields["pattern"] = json!(format!("{WATCHED_PREFIX}*"));
    let mut watcher = SimClient::start(ClientKind::NacosAi);
    watcher.command("fuzzy_watch", fields);
    watcher
}

impl Model {
    /// Makes random changes through one node. A request is repeated while the cluster fails over.
    fn change(&mut self, site: &Site, node: usize) {
        for _ in 0..CHANGES_PER_STEP {
            let (method, path) = self.next_change();
            eventually(&format!("{method} {path} succeeds"), || {
                let status = site.send(node, method, &path).status;
                status == 200 || (method, status) == ("DELETE", 404)
            });
        }
    }

    /// Applies a random change to the model, and returns the method and path of its request.
    fn next_change(&mut self) -> (&'static str, String) {
        let prefix = PREFIXES[self.random.below(3) as usize];
        let name = format!("{prefix}{}", self.random.below(NAMES_PER_PREFIX));
        // A service has up to two providers, and exists until the last one leaves.
        let port = 1 + self.random.below(2);
        let provider = format!("/v1/services/{name}/127.2.0.1:{port}?ttl=3600");
        let entry = format!("{V1}?dataId={name}&group={GROUP}");
        match self.random.below(5) {
            0 => {
                self.providers.insert((name, port));
                ("PUT", provider)
            }
            1 | 2 => {
                self.providers.remove(&(name, port));
                ("DELETE", provider)
            }
            3 => {
                self.entries.insert(name);
                ("POST", format!("{entry}&content={port}"))
            }
            _ => {
                self.entries.remove(&name);
                ("DELETE", entry)
            }
        }
    }

    /// Waits until the watcher knows exactly the model's matching names. A failure shows both sides.
    #[track_caller]
    fn assert_agrees(&self, watcher: &mut SimClient, step: &str) {
        let services = matching(self.providers.iter().map(|(service, _)| service));
        let expected = json!({"services": services, "entries": matching(self.entries.iter())});
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let watched = watcher.query("watched", json!({})).expect("the driver responds");
            if watched == expected {
                return;
            }
            assert!(Instant::now() < deadline, "after {step}: {watched} is not {expected}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// The names that match the pattern, sorted and without duplicates.
fn matching<'a>(names: impl Iterator<Item = &'a String>) -> Json {
    json!(BTreeSet::from_iter(names.filter(|it| it.starts_with(WATCHED_PREFIX))))
}

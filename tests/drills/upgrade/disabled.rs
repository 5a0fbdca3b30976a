//! Providers that are disabled by their SDK or by an operator, and that no consumer may receive.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rollcall_tests::{ClientKind, Rollcall, SimClient, Text, WAIT_TIMEOUT, eventually, http};
use serde_json::Value as Json;

use crate::fleet::site::Site;

const SDKS: [&str; 2] = ["1.4.8", "3.2.1"];
const INTERVAL: Duration = Duration::from_millis(50);

/// Each SDK has one service of each kind, with one instance.
pub(super) struct DisabledProviders {
    _providers: Vec<SimClient>,
    running: Arc<()>,
    /// Returns the lists that had an enabled instance.
    consumer: JoinHandle<Vec<String>>,
}

fn services() -> impl Iterator<Item = String> {
    SDKS.into_iter().flat_map(|sdk| ["disabled", "offline"].map(|kind| format!("{kind}-{sdk}")))
}

impl DisabledProviders {
    pub(super) fn start(site: &Site) -> Self {
        let providers = Vec::from(SDKS.map(|sdk| {
            let mut provider = SimClient::start(ClientKind::Nacos(sdk));
            provider.connect(site.nodes[0].nacos(), "DEFAULT_ZONE", None);
            let offline = format!("offline-{sdk}");
            provider.publish(
                "1",
                format!("disabled-{sdk}"),
                &[Text::from("127.3.0.3:80?disabled=yes")],
            );
            provider.publish("2", offline.as_str(), &[Text::from("127.3.0.3:80")]);
            eventually("the instance is listed", || states(&site.nodes[0], &offline) == [true]);
            site.admin(&format!("instance offline {offline} 127.3.0.3:80")).ok();
            provider
        }));
        wait_until_all_are_disabled(site);
        let running = Arc::new(());
        let (servers, observed) =
            (Vec::from_iter(site.nodes.iter().map(Rollcall::nacos)), Arc::downgrade(&running));
        let consumer = thread::spawn(move || {
            let mut wrong = Vec::new();
            for &server in servers.iter().cycle().take_while(|_| observed.strong_count() > 0) {
                for service in services() {
                    let path = format!("/nacos/v1/ns/instance/list?serviceName={service}");
                    let list =
                        http::try_get(server, &path, WAIT_TIMEOUT).filter(|it| it.status == 200);
                    wrong.extend(
                        list.filter(|it| enabled(&it.json()["hosts"]).contains(&true))
                            .map(|it| it.body),
                    );
                }
                thread::sleep(INTERVAL);
            }
            wrong
        });
        Self { _providers: providers, running, consumer }
    }

    /// Fails if an instance was enabled at any time, or is no longer registered.
    pub(super) fn finish(self, site: &Site) {
        drop(self.running);
        assert_eq!(self.consumer.join().expect("the consumer does not panic"), [""; 0]);
        wait_until_all_are_disabled(site);
    }
}

fn wait_until_all_are_disabled(site: &Site) {
    for service in services() {
        eventually(&format!("{service} has its disabled instance"), || {
            site.nodes.iter().all(|node| states(node, &service) == [false])
        });
    }
}

/// Whether each instance of the service is enabled.
fn states(node: &Rollcall, service: &str) -> Vec<bool> {
    let query = format!("serviceName={service}&clusterName=DEFAULT&pageNo=1&pageSize=9");
    let reply = http::get(node.nacos(), &format!("/nacos/v1/ns/catalog/instances?{query}"));
    if reply.status == 200 { enabled(&reply.json()["list"]) } else { Vec::new() }
}

fn enabled(instances: &Json) -> Vec<bool> {
    instances.as_array().expect("a list").iter().map(|it| it["enabled"] == true).collect()
}

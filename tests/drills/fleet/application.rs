//! One application of the fleet: a driver that provides, subscribes and listens, and what it has seen last.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use rollcall_tests::client::CallResults;
use rollcall_tests::{ClientKind, SimClient};
use serde_json::json;
use tempfile::TempDir;

use super::cache_files;
use super::catalog::{PASSWORD, PROTECTED_SERVICES, SETTINGS, STRICT_GATEWAY, Sdk, VICTIM};
use super::site::Site;
use super::warnings::Warnings;

/// The start of a whole fleet can load the host enough for a call to time out.
const START_ATTEMPTS: usize = 5;
const ROUTES: &str = "routes";
/// With their default timeouts, the HTTP SDKs wait so long for a frozen node that their instances expire.
const HTTP_TIMEOUT_MS: u32 = 3_000;

/// The addresses of a service's healthy instances.
pub(super) type List = BTreeSet<String>;

pub(crate) struct Application {
    pub(crate) sdk: &'static Sdk,
    client: SimClient,
    /// The last list of each service.
    pub(super) lists: BTreeMap<&'static str, List>,
    /// The last content of the settings.
    pub(super) settings: Option<u32>,
    /// The time until which the settings may be old, if the listener is excused.
    pub(super) settings_due: Option<Instant>,
    pub(super) warnings: Warnings,
    pub(super) is_calling: bool,
}

impl Application {
    /// Its logs go into a new directory in `folder`.
    pub(super) fn start(sdk: &'static Sdk, site: &Site, folder: &Path) -> Self {
        let home = TempDir::with_prefix_in(format!("{}-", sdk.name), folder);
        let home = home.expect("a writable folder").keep();
        let errors = File::create(home.join("stderr.log")).expect("a writable folder");
        // The Go SDK refreshes cached lists at its start, and calls a subscriber only for a later change.
        // The victim starts alone, so no such change may follow.
        if cache_files::LOADING_SDKS.contains(&sdk.kind) && sdk.name != VICTIM.name {
            sdk.services().iter().for_each(|service| cache_files::write(&home, service));
        }
        let mut application = Self {
            sdk,
            client: SimClient::start_in(sdk.kind, variables(sdk), &home, errors.into()),
            lists: BTreeMap::new(),
            settings: None,
            settings_due: None,
            warnings: Warnings::in_folder(home),
            is_calling: false,
        };
        application.connect(site);
        for service in sdk.services() {
            let is_registered = (0..START_ATTEMPTS).any(|_| application.publish(service).is_ok());
            assert!(is_registered, "{} cannot register {service}", sdk.name);
            let fields = json!({"name": service, "dataId": service, "scope": "dataCenter", "healthyOnly": true});
            application.client.command("subscribe", fields);
        }
        application.listen();
        application
    }

    fn connect(&mut self, site: &Site) {
        let sessions = site.with_role("session");
        if !self.sdk.kind.is_nacos() {
            let endpoint = site.nodes[sessions[0]].addresses.session;
            return self.client.connect(endpoint, "DEFAULT_ZONE", None);
        }
        let indexes = match self.sdk.name == STRICT_GATEWAY.name {
            true => vec![site.contact],
            false => sessions,
        };
        let servers: Vec<_> =
            indexes.iter().map(|&it| site.nodes[it].nacos().to_string()).collect();
        let mut fields = json!({
            "servers": servers.join(","), "instance": null, "user": self.sdk.name, "password": PASSWORD,
            // A refresh would also reveal a lost stream, so one SDK has only its health checks for that.
            "refresh": self.sdk.kind != ClientKind::NacosPython2,
        });
        if matches!(self.sdk.kind, ClientKind::NacosGo1 | ClientKind::NacosNode) {
            fields["timeoutMs"] = HTTP_TIMEOUT_MS.into();
        }
        if self.sdk.kind == ClientKind::Nacos("1.4.8") {
            fields["beatThreads"] = self.sdk.services().len().into();
        }
        self.client.command("connect", fields.clone());
        self.client.command("connect_config", fields);
    }

    /// Listens to the settings.
    fn listen(&mut self) {
        match self.sdk.kind.is_nacos() {
            true => self.client.command("listen_config", json!({"dataId": SETTINGS})),
            false => self.client.configure(SETTINGS, SETTINGS),
        }
    }

    /// Registers this application's instance. The error is the SDK's.
    pub(crate) fn publish(&mut self, service: &str) -> Result<(), String> {
        let fields = json!({"name": format!("provider of {service}"), "dataId": service, "values": [self.sdk.address()]});
        self.client.try_command("publish", fields)
    }

    /// Stores a config entry. The error is the SDK's.
    pub(crate) fn publish_config(&mut self, data_id: &str, content: &str) -> Result<(), String> {
        self.client.try_command(
            "publish_config",
            json!({"dataId": data_id, "value": content, "casMd5": null}),
        )
    }

    pub(crate) fn pid(&self) -> u32 {
        self.client.pid()
    }

    /// Takes the lists that have arrived, with their services.
    pub(super) fn receive_lists(&mut self) -> Vec<(&'static str, List)> {
        let mut received = Vec::new();
        for &service in self.sdk.services() {
            for list in self.client.lists_during(service, Duration::ZERO) {
                let list: List =
                    list.strings().iter().map(|it| address_in(&it.to_string())).collect();
                self.lists.insert(service, list.clone());
                received.push((service, list));
            }
        }
        received
    }

    /// Takes the contents of the settings that have arrived.
    pub(super) fn receive_settings(&mut self) -> Vec<Option<u32>> {
        let contents = self.client.received_configs(SETTINGS).into_iter();
        let received: Vec<_> = contents.map(|it| it?.to_string().parse().ok()).collect();
        self.settings = received.last().copied().unwrap_or(self.settings);
        received
    }

    pub(super) fn is_listener_excused(&self) -> bool {
        self.settings_due.is_some_and(|due| Instant::now() < due)
    }

    /// Makes a gateway send requests through its routes from here on.
    pub(super) fn start_calls(&mut self) {
        if self.sdk.kind == ClientKind::Gateway && !self.is_calling {
            let fields = json!({"name": ROUTES, "values": PROTECTED_SERVICES});
            self.client.command("keep_calling", fields);
            self.is_calling = true;
        }
    }

    /// Takes the results of a gateway's requests.
    pub(super) fn receive_calls(&mut self) -> Option<CallResults> {
        self.is_calling.then(|| self.client.calls(ROUTES))
    }
}

fn variables(sdk: &Sdk) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    let mut set = |name: &str, value: &str| variables.push((name.to_owned(), value.to_owned()));
    if sdk.kind.is_nacos() {
        set("ACCESS_KEY", sdk.name);
        set("SECRET_KEY", PASSWORD);
    } else {
        // By default, the client notices a frozen node only after its grace period.
        set("JAVA_TOOL_OPTIONS", "-Dbolt.tcp.heartbeat.interval=2000");
    }
    if sdk.kind == ClientKind::Nacos("1.4.8") {
        set(
            "JAVA_TOOL_OPTIONS",
            &format!("-Dcom.alibaba.nacos.client.naming.rtimeout={HTTP_TIMEOUT_MS}"),
        );
    }
    if sdk.kind == ClientKind::Gateway && sdk.name != STRICT_GATEWAY.name {
        // No server can answer a refresh that meets the failure of the gateway's own node.
        set("JAVA_TOOL_OPTIONS", "-Dspring.cloud.nacos.discovery.failure-tolerance-enabled=true");
    }
    variables
}

/// Removes the metadata from an instance.
fn address_in(instance: &str) -> String {
    instance.split_once('?').map_or(instance, |(address, _)| address).to_owned()
}

//! Puts the published Nacos client for Rust under the command of a test: one JSON command a line on standard input, one JSON event a line on
//! standard output. Times are those of the monotonic clock that every process of one host shares.

mod config;

use std::collections::{BTreeMap, HashMap};
use std::io::{BufRead, Write};
use std::sync::Arc;

use nacos_sdk::api::naming::{
    NamingChangeEvent, NamingEventListener, NamingService, NamingServiceBuilder, ServiceInstance,
};
use nacos_sdk::api::props::ClientProps;
use serde::Deserialize;
use serde_json::{Value, json};
use tracing_subscriber::filter::LevelFilter;

/// As the client writes a group.
const GROUP: &str = "DEFAULT_GROUP";
/// An instance with this among its metadata outlives its client.
const PERSISTENT: &str = "persistent";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[derive(Default)]
struct Command {
    id: u64,
    r#do: String,
    host: String,
    port: u16,
    instance: Option<String>,
    name: String,
    data_id: String,
    values: Vec<String>,
    servers: String,
    value: String,
    cas_md5: Option<String>,
    user: Option<String>,
    password: Option<String>,
    healthy_only: bool,
}

type Failure = Box<dyn std::error::Error>;
type Zones = BTreeMap<String, Vec<String>>;

#[derive(Default)]
struct Driver {
    naming: Option<NamingService>,
    services: HashMap<String, String>,
    published: HashMap<String, Vec<ServiceInstance>>,
    observers: HashMap<String, Arc<Observer>>,
    configs: config::ConfigCommands,
}

/// Tells what the client holds whenever it calls: it may call for a newer list before it does for an older one.
struct Observer {
    name: String,
    naming: NamingService,
    healthy_only: bool,
}

impl NamingEventListener for Observer {
    fn event(&self, event: Arc<NamingChangeEvent>) {
        let (name, naming) = (self.name.clone(), self.naming.clone());
        let healthy_only = self.healthy_only;
        tokio::spawn(async move {
            let service = event.service_name.clone();
            let held = naming.get_all_instances(service, group(), Vec::new(), true);
            if let Ok(mut instances) = held.await {
                instances.retain(|it| it.healthy || !healthy_only);
                say(json!({"event": "data", "name": name, "zones": clusters(&instances)}));
            }
        });
    }
}

fn now() -> i64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

fn say(mut event: Value) {
    if event["at"].is_null() {
        event["at"] = now().into();
    }
    let mut out = std::io::stdout().lock();
    writeln!(out, "{event}").expect("a test reads this");
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt().with_max_level(LevelFilter::WARN).with_writer(std::io::stderr).init();
    let mut driver = Driver::default();
    say(json!({"event": "ready"}));
    for line in std::io::stdin().lock().lines() {
        let command: Command = serde_json::from_str(&line?)?;
        let at = now();
        let failed = driver.perform(&command).await.err();
        let message = failed.map(|error| error.to_string());
        let event = if message.is_some() { "failed" } else { "done" };
        say(json!({"event": event, "at": at, "id": command.id, "message": message}));
    }
    Ok(())
}

impl Driver {
    async fn perform(&mut self, command: &Command) -> Result<(), Failure> {
        let name = command.name.clone();
        match command.r#do.as_str() {
            "connect" => {
                self.naming = Some(connect(command).await?);
                Ok(())
            }
            "publish" => {
                self.services.insert(name, command.data_id.clone());
                self.publish(command).await
            }
            "republish" => self.publish(command).await,
            "subscribe" => {
                let naming = self.naming()?.clone();
                let observer = Arc::new(Observer {
                    name: name.clone(),
                    naming,
                    healthy_only: command.healthy_only,
                });
                self.services.insert(name.clone(), command.data_id.clone());
                self.observers.insert(name, Arc::clone(&observer));
                let subscribed = self.naming()?.subscribe(
                    command.data_id.clone(),
                    group(),
                    Vec::new(),
                    observer,
                );
                Ok(subscribed.await?)
            }
            "unregister" => self.unregister(&name).await,
            "peek" => {
                let service = self.services[&name].clone();
                let instances =
                    self.naming()?.get_all_instances(service, group(), Vec::new(), false);
                say(json!({"event": "peek", "name": name, "zones": clusters(&instances.await?)}));
                Ok(())
            }
            "services" => {
                let (names, _) = self.naming()?.get_service_list(1, 1_000, group()).await?;
                say(json!({"event": "services", "name": name, "zones": {"all": names}}));
                Ok(())
            }
            _ => self.configs.perform(command).await,
        }
    }

    fn naming(&self) -> Result<&NamingService, Failure> {
        self.naming.as_ref().ok_or_else(|| "not connected".into())
    }

    async fn publish(&mut self, command: &Command) -> Result<(), Failure> {
        let service = self.services[&command.name].clone();
        let instances: Result<Vec<_>, _> = command.values.iter().map(|it| instance(it)).collect();
        let instances = instances?;
        match &instances[..] {
            [one] => self.naming()?.register_instance(service, group(), one.clone()).await?,
            all => self.naming()?.batch_register_instance(service, group(), all.to_vec()).await?,
        }
        self.published.insert(command.name.clone(), instances);
        Ok(())
    }

    async fn unregister(&mut self, name: &str) -> Result<(), Failure> {
        let service = self.services[name].clone();
        if let Some(observer) = self.observers.remove(name) {
            return Ok(self.naming()?.unsubscribe(service, group(), Vec::new(), observer).await?);
        }
        // What a connection has registered of a service goes as a whole.
        let first = self.published.remove(name).ok_or("nothing is published")?.swap_remove(0);
        Ok(self.naming()?.deregister_instance(service, group(), first).await?)
    }
}

async fn connect(command: &Command) -> Result<NamingService, Failure> {
    let builder = match (std::env::var("ACCESS_KEY"), std::env::var("SECRET_KEY")) {
        (Ok(user), Ok(password)) => {
            let props = props(command)?.auth_username(user).auth_password(password);
            NamingServiceBuilder::new(props).enable_auth_plugin_http()
        }
        _ => NamingServiceBuilder::new(props(command)?),
    };
    Ok(builder.build().await?)
}

fn props(command: &Command) -> Result<ClientProps, Failure> {
    let servers = match command.servers.as_str() {
        "" => format!("{}:{}", command.host, command.port),
        servers => servers.to_owned(),
    };
    Ok(ClientProps::new()
        .server_addr(servers)
        .namespace(command.instance.clone().unwrap_or_default())
        .cache_dir(std::env::var("DRIVER_HOME")?))
}

fn group() -> Option<String> {
    Some(GROUP.to_owned())
}

/// An address, with its metadata behind a question mark.
fn instance(text: &str) -> Result<ServiceInstance, Failure> {
    let (address, query) = text.split_once('?').unwrap_or((text, ""));
    let (ip, port) = address.rsplit_once(':').ok_or("an address has a port")?;
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let metadata: HashMap<_, _> =
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Ok(ServiceInstance {
        ip: ip.to_owned(),
        port: port.parse()?,
        ephemeral: !metadata.contains_key(PERSISTENT),
        metadata,
        ..ServiceInstance::default()
    })
}

fn clusters(instances: &[ServiceInstance]) -> Zones {
    let mut told = Zones::new();
    for it in instances {
        let metadata: BTreeMap<_, _> = it.metadata.iter().collect();
        let pairs: Vec<_> = metadata.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let query = if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) };
        let cluster = it.cluster_name.clone().unwrap_or_default();
        told.entry(cluster).or_default().push(format!("{}{query}", it.ip_and_port()));
    }
    told
}

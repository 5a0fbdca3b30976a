//! Loads a TOML file, `ROLLCALL__SECTION__KEY` variables and flags into one validated [`Config`].
//!
//! Values are parsed once, here. `roles/rollcall.example.toml` is the one description of each key with its default and
//! range; tests check it against this code and generate `docs/reference/configuration.md` from it.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use serde::{Serialize, Serializer};

mod access;
mod admin;
mod advertise;
mod aliases;
mod centers;
mod cluster;
mod compatibility;
mod data;
mod data_dir;
mod dns;
mod encryption;
mod error;
mod first_user;
mod listen;
mod log;
mod masked;
mod meta;
mod misspelled;
mod nacos;
mod nacos_image;
mod network_list;
mod node;
mod overrides;
pub mod password_text;
mod peer_list;
pub mod redaction;
mod secret;
mod session;
mod settings;
mod tls;
pub mod units;

pub use access::{AccessConfig, Port};
pub use admin::{AdminConfig, SofaFormat};
pub use advertise::{Advertise, is_host_name};
pub use centers::{DataCenters, center_server};
pub use cluster::{COPIES, ClusterConfig, LINK_PORT, MetaNode};
pub use data::{DataConfig, JournalMode};
pub use dns::DnsConfig;
pub use encryption::{CREDENTIALS_VARIABLE, EncryptionConfig, KEY_CREDENTIALS, parse_key};
pub use error::{ConfigError, ConfigErrors, SettingOrigin, environment_variable};
pub use first_user::FirstUser;
pub use listen::{Listen, ListenOrOff};
pub use log::{LogConfig, LogFilter, LogFormat};
pub use masked::MaskedString;
pub use meta::MetaConfig;
pub use misspelled::HTTP_VARIABLE;
pub use nacos::NacosConfig;
pub use nacos_image::NacosImageVariables;
pub use node::{Cores, NodeConfig, RuntimeSetting, TransportSetting};
pub use session::{CLIENT_PORT, SessionConfig};
pub use settings::{FlagValue, RawSettings};
pub use tls::{TlsConfig, TlsMode};

const ADDRESS: &str = "must be an address with a port, such as 127.0.0.1:9600 or [::1]:9600";

/// The validated configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Config {
    /// The identity and resources of this node.
    pub node: NodeConfig,
    /// The role that holds client connections.
    pub session: SessionConfig,
    /// The role that stores publishers.
    pub data: DataConfig,
    /// The role that stores cluster membership and operator settings.
    pub meta: MetaConfig,
    /// Listeners and options for Nacos clients.
    pub nacos: NacosConfig,
    /// Service discovery over DNS.
    pub dns: DnsConfig,
    /// Cluster membership and replication.
    pub cluster: ClusterConfig,
    /// Certificates and the TLS mode of each port.
    pub tls: TlsConfig,
    /// Encryption of the data directory and of backups.
    pub encryption: EncryptionConfig,
    /// Unauthenticated access from other hosts.
    pub access: AccessConfig,
    /// Access to the admin API.
    pub admin: AdminConfig,
    /// Logging to standard error.
    pub log: LogConfig,
    /// The keys of listeners that are off because a configured listener uses their default port.
    #[serde(skip)]
    pub displaced: Vec<String>,
    /// Warnings about how the settings were given, such as a misspelled variable.
    #[serde(skip)]
    pub input_warnings: Vec<Message>,
    /// A line for each key of the file that a variable or flag overrides. That may be intended, so
    /// these are not among the [`Self::warnings`] that the console keeps showing.
    #[serde(skip)]
    pub overridden_keys: Vec<String>,
    /// The variables of the Nacos image that are set.
    #[serde(skip)]
    pub nacos_image: NacosImageVariables,
}

impl Config {
    /// Whether clients connect to this node. A standalone node has all roles.
    pub fn serves_clients(&self) -> bool {
        !self.cluster.is_enabled() || self.node.roles.session
    }

    /// Loads the configuration from `file`, the environment and the flags. A later source overrides
    /// an earlier one.
    pub fn load(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = FlagValue>,
    ) -> Result<Self, ConfigErrors> {
        Self::read(RawSettings::merge(file, environment, flags))
    }

    /// Like [`Self::load`], for a command that contacts a node. It checks each value, but not
    /// whether a node could run with them, and does not read the cluster secret.
    pub fn load_for_command(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = FlagValue>,
    ) -> Result<Self, ConfigErrors> {
        let mut settings = RawSettings::merge(file, environment, flags);
        settings.is_for_command = true;
        let mut config = Self::read_sections(&mut settings);
        config.derive_from_peer_list(&mut settings);
        config.input_warnings = settings.finish()?;
        Ok(config)
    }

    /// Validates the settings, and returns the configuration or all errors.
    pub fn read(mut settings: RawSettings) -> Result<Self, ConfigErrors> {
        let mut config = Self::read_sections(&mut settings);
        config.derive_from_peer_list(&mut settings);
        config.yield_default_ports(&settings);
        let links_authorized =
            config.tls.links == TlsMode::Require || config.access.is_open(Port::Links);
        config.cluster.check(&config.node, links_authorized, &mut settings);
        config.check_access_policy(&mut settings);
        config.check_address_conflicts(&mut settings);
        config.input_warnings = settings.finish()?;
        Ok(config)
    }

    /// Every configuration key, as section and key.
    pub fn keys() -> Vec<(&'static str, &'static str)> {
        let mut settings = RawSettings::default();
        Self::read_sections(&mut settings);
        settings.keys().collect()
    }

    fn read_sections(settings: &mut RawSettings) -> Self {
        let node = NodeConfig::read(settings);
        let bind = node.bind;
        Self {
            session: SessionConfig::read(settings, bind),
            data: DataConfig::read(settings, bind),
            meta: MetaConfig::read(settings, bind),
            nacos: NacosConfig::read(settings, bind),
            dns: DnsConfig::read(settings, bind),
            cluster: ClusterConfig::read(settings, &node),
            encryption: EncryptionConfig::read(settings, &node.data_dir),
            node,
            tls: TlsConfig::read(settings),
            access: AccessConfig::read(settings),
            admin: AdminConfig::read(settings),
            log: LogConfig::read(settings),
            displaced: Vec::new(),
            input_warnings: Vec::new(),
            overridden_keys: settings.overrides.describe(),
            nacos_image: std::mem::take(&mut settings.nacos_image),
        }
    }

    /// The setting that allows admin changes without credentials, if one does.
    pub(crate) fn open_admin_setting(&self) -> Option<Message> {
        if self.access.is_open(Port::Http) {
            return Some(message!("open_has_http", "[access] open contains \"http\""));
        }
        let is_allowed = self.admin.allow_unauthenticated_admin == Some(true);
        is_allowed.then(|| Message::verbatim("[admin] allow_unauthenticated_admin = true"))
    }

    /// Settings that are allowed, but worth a warning at startup.
    pub fn warnings(&self) -> Vec<Message> {
        [
            self.open_admin_warning(),
            self.unreachable_bolt_warning(),
            self.nacos.misplaced_grpc_warning(),
            self.ipv6_warning(),
            self.unused_cluster_warning(),
            self.plaintext_links_warning(),
        ]
        .into_iter()
        .flatten()
        .chain(self.compatibility_warnings())
        .chain(self.input_warnings.iter().cloned())
        .collect()
    }

    /// The keys and variables that have no effect. Only the log and `check-config` show them.
    pub fn ignored_inputs(&self) -> impl Iterator<Item = &String> {
        self.overridden_keys.iter().chain(&self.nacos_image.notices)
    }

    fn open_admin_warning(&self) -> Option<Message> {
        let mut http = self.listeners().into_iter().skip(1);
        let (key, listen) = http.find(|(_, listen)| !listen.is_loopback())?;
        self.open_admin_setting().map(|setting| {
            message!("open_admin_port", "{key} = {listen} and {setting}: anyone who can reach that port has full admin access", key, listen = listen.to_string(), setting)
        })
    }

    /// Warns if discovery is reachable from other hosts but the Bolt port is not, so that remote
    /// clients always get an empty list.
    fn unreachable_bolt_warning(&self) -> Option<Message> {
        let SessionConfig { listen, http, .. } = self.session;
        let is_hidden = listen.is_loopback() && !http.is_loopback();
        (is_hidden && self.node.advertise.is_none()).then(|| {
            message!("bolt_on_loopback", "[session] http = {http} returns an empty server list to other hosts, because [session] listen = {listen} is a loopback address: set listen to an address that clients can reach, such as 0.0.0.0:{port}, or set [node] advertise", http = http.to_string(), listen = listen.to_string(), port = listen.port())
        })
    }

    /// Warns of an IPv6 server address, because Java clients split it at the first colon.
    fn ipv6_warning(&self) -> Option<Message> {
        let listen = self.session.listen;
        let must = message!("ipv6_in_java", "Java clients cannot parse an IPv6 address");
        match &self.node.advertise {
            Some(advertise) => advertise.host().contains(':').then(|| {
                message!(
                    "ipv6_advertised",
                    "[node] advertise = {advertise}: {must}; advertise a host name",
                    advertise = advertise.to_string(),
                    must
                )
            }),
            None => listen.is_specific_ipv6().then(|| {
                message!(
                    "ipv6_listened",
                    "[session] listen = {listen}: {must}; set [node] advertise to a host name",
                    listen = listen.to_string(),
                    must
                )
            }),
        }
    }

    /// Warns of cluster settings on a standalone node.
    fn unused_cluster_warning(&self) -> Option<Message> {
        let has_cluster_settings = self.cluster.name.is_some() || self.cluster.has_secret();
        (has_cluster_settings && !self.cluster.is_enabled()).then(|| {
            message!("cluster_settings_unused", "[cluster] name and secret_file have no effect without [cluster] meta (--meta): this node is standalone")
        })
    }

    /// Warns of plaintext peer links.
    fn plaintext_links_warning(&self) -> Option<Message> {
        let leaves = self.cluster.is_enabled() && self.cluster.leaves_this_host();
        (leaves && self.tls.links == TlsMode::Off && !self.cluster.has_secret()).then(|| {
            message!("links_unencrypted", "traffic between nodes is not encrypted: set [cluster] secret_file unless the network is trusted")
        })
    }

    /// Requires an explicit access policy for every port that other hosts can reach.
    fn check_access_policy(&self, settings: &mut RawSettings) {
        if let (Some(_), Some(setting)) = (&self.admin.token, self.open_admin_setting()) {
            settings.conflict(format!("[admin] token is set and {setting}: remove one of the two"));
        }
        if self.access.first_user.is_some()
            && self.cluster.is_enabled()
            && !self.cluster.has_secret()
        {
            let problem = "the first user needs [cluster] secret or secret_file, from which access keys are derived";
            settings.conflict(problem.to_owned());
        }
        if let ListenOrOff::At(listen) = self.dns.listen
            && !listen.is_loopback()
            && !self.access.is_open(Port::Dns)
        {
            settings.conflict(format!(
                "[dns] listen = {listen} is reachable from other hosts and DNS has no authentication: add \"dns\" to [access] open \
                 (--open dns) to expose the services that the key `anonymous` may subscribe to, or all services while no key exists"
            ));
        }
        if self.access.requires_keys() || !self.serves_clients() {
            return;
        }
        let TlsConfig { bolt, nacos, .. } = self.tls;
        let [listen, ..] = self.listeners();
        let ports = [
            (listen.0, ListenOrOff::At(listen.1), bolt, Port::Bolt),
            ("[nacos] http", self.nacos.http, nacos, Port::Nacos),
            ("[nacos] grpc", self.nacos.grpc, nacos, Port::Nacos),
        ];
        let unprotected = ports.into_iter().find(|(_, listen, mode, port)| {
            let is_reached = matches!(listen, ListenOrOff::At(listen) if !listen.is_loopback());
            is_reached
                && !self.tls.requires_client_certificate(*mode)
                && !self.access.is_open(*port)
        });
        if let Some((key, ListenOrOff::At(listen), _, _)) = unprotected {
            settings.conflict(format!(
                "{key} = {listen} is reachable from other hosts and needs an access policy: set [access] open = [\"bolt\", \"nacos\"] \
                 (--open bolt,nacos) to allow all clients, or open = [] to allow only clients with a key (`rollcall access add-key`)"
            ));
            // Replacing only the image of a Nacos container ends here, before any warning is logged.
            self.nacos_image.notices.iter().for_each(|it| settings.conflict(it.clone()));
        }
    }

    /// Whether remote clients may use the `/v1` API on the session HTTP port. They may only if an
    /// access policy for clients was chosen, so that the API is never exposed by accident.
    pub(crate) fn allows_remote_http_clients(&self) -> bool {
        let is_open = [Port::Bolt, Port::Nacos].map(|port| self.access.is_open(port));
        is_open != [false; 2]
            || self.access.requires_keys()
            || self.tls.requires_client_certificate(self.tls.http)
    }

    /// Whether the admin ports require TLS and the Bolt port does not.
    pub fn is_bolt_weaker_than_admin(&self) -> bool {
        self.tls.http == TlsMode::Require && self.tls.bolt != TlsMode::Require
    }

    /// Describes who may connect to each port, as TOML comments.
    fn access_summary(&self) -> String {
        let TlsConfig { bolt, http, nacos, .. } = self.tls;
        let [listen, others @ ..] = self.listeners();
        let others = others.map(|(key, listen)| (key, ListenOrOff::At(listen), http));
        let ports = [(listen.0, ListenOrOff::At(listen.1), bolt)];
        let of_nacos = [
            ("[nacos] http", self.nacos.http, nacos),
            ("[nacos] grpc", self.nacos.grpc, nacos),
            ("[dns] listen", self.dns.listen, TlsMode::Off),
        ];
        let ports = ports.into_iter().chain(others).chain(of_nacos);
        let line = |(key, listen, mode)| match listen {
            ListenOrOff::At(listen) => {
                format!("# {key} = {listen}: {}\n", self.tls.describe_access(mode))
            }
            ListenOrOff::Off => String::new(),
        };
        let keys = if self.access.requires_keys() {
            "# without an access key, only server discovery, health checks and metrics are available\n"
        } else {
            "# permissions are set by [admin] and by the access keys (`rollcall access list`)\n"
        };
        ports.map(line).chain([keys.to_owned()]).collect()
    }

    /// The listeners that every node has, with their keys.
    pub fn listeners(&self) -> [(&'static str, Listen); 4] {
        [
            ("[session] listen", self.session.listen),
            ("[session] http", self.session.http),
            ("[meta] http", self.meta.http),
            ("[data] http", self.data.http),
        ]
    }

    fn check_address_conflicts(&self, settings: &mut RawSettings) {
        let links = ("[cluster] listen", self.cluster.listen);
        let links = self.cluster.is_enabled().then_some(links);
        let others = [
            ("[nacos] http", self.nacos.http),
            ("[nacos] grpc", self.nacos.grpc),
            ("[dns] listen", self.dns.listen),
        ];
        let others = others.into_iter().filter_map(|(key, listen)| match listen {
            ListenOrOff::At(listen) => Some((key, listen)),
            ListenOrOff::Off => None,
        });
        let others = links.into_iter().chain(others);
        let listeners: Vec<_> = self.listeners().into_iter().chain(others).collect();
        for (index, (key, address)) in listeners.iter().enumerate() {
            let conflict = listeners[..index].iter().find(|(_, other)| address.overlaps(*other));
            if let Some((other_key, other)) = conflict {
                settings.conflict(format!(
                    "{other_key} = {other} and {key} = {address}: each listener needs its own port"
                ));
            }
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self::read(RawSettings::default()).expect("the default settings are valid")
    }
}

impl fmt::Display for Config {
    /// Writes TOML that can be loaded again, except that secrets are masked. Comments that
    /// summarize the node come first.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cluster.summary(&self.node))?;
        f.write_str(&self.access_summary())?;
        let keys = toml::to_string(self).expect("every field is a plain TOML value");
        f.write_str(&aliases::annotate(keys))
    }
}

/// The entries of a comma-separated list.
fn items(text: &str) -> impl Iterator<Item = &str> {
    let items = text.split(',').map(str::trim);
    items.filter(|item| !item.is_empty())
}

fn as_millis<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    let millis = u64::try_from(duration.as_millis()).map_err(serde::ser::Error::custom)?;
    serializer.serialize_u64(millis)
}

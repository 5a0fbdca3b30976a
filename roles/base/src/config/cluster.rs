//! `[cluster]`: cluster membership, replication and authentication between nodes.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;

use rollcall_cluster::link::Secret;
use rollcall_core::limits;
use serde::{Serialize, Serializer};

use super::advertise::Advertise;
use super::centers::DataCenters;
use super::listen::Listen;
use super::masked::MaskedString;
use super::node::{NodeConfig, WireName};
use super::secret::read_cluster_secret;
use super::settings::RawSettings;
use super::{ADDRESS, items};

/// The default port for peer links.
pub const LINK_PORT: u16 = 9614;
/// The allowed numbers of replicas.
pub const COPIES: RangeInclusive<u8> = 1..=7;
/// The error text for `data_centers`.
const CENTERS: &str = "must be a list of name=server entries for at most 64 data centers, such as [\"west=http://10.1.0.1\", \"west=http://10.1.0.2\"]";
/// The name of an unnamed cluster, which is allowed on a single host or with a secret.
const UNNAMED: &str = "default";

/// The keys of `[cluster]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClusterConfig {
    /// The name of the cluster, the same on all nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The file that contains the secret shared by all nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    /// The secret, if it is given as a value.
    #[serde(rename = "secret", skip_serializing_if = "Option::is_none")]
    pub secret_value: Option<MaskedString>,
    /// The secret from either source.
    #[serde(skip)]
    pub secret: Option<Secret>,
    /// The secret as earlier releases read it, if its file has a byte order mark.
    #[serde(skip)]
    pub undecoded_secret: Option<Secret>,
    /// Has no effect. The key is documented, so it stays valid.
    pub allow_plaintext: bool,
    /// The nodes that run the meta role; empty for a standalone node.
    pub meta: Vec<MetaNode>,
    /// The address for connections from other nodes.
    pub listen: Listen,
    /// The address at which other nodes reach this node, if it differs from `listen`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise: Option<Advertise>,
    /// The number of replicas of each service, including the owner.
    pub copies: u8,
    /// The other data centers that subscribers with scope `global` see.
    pub data_centers: DataCenters,
}

impl ClusterConfig {
    pub(super) fn read(settings: &mut RawSettings, node: &NodeConfig) -> Self {
        let section = "cluster";
        let must = "must be a name of 1 to 1024 bytes without whitespace";
        let name: Option<WireName> = settings.parsed_if_set(section, "name", must);
        let secret = read_cluster_secret(settings);
        let reachable = "must be a host or address that other nodes can reach, with or without a port, such as 10.0.0.5";
        let list = "must be addresses or host names, with or without ports, such as [\"10.0.0.1\", \"10.0.0.2\", \"10.0.0.3\"]";
        let listen = Listen::default_at(node.bind, LINK_PORT);
        Self {
            name: name.map(|name| name.0),
            secret_file: secret.file,
            secret_value: secret.value,
            secret: secret.secret,
            undecoded_secret: secret.undecoded,
            allow_plaintext: settings.parsed(
                section,
                "allow_plaintext",
                false,
                "must be true or false",
            ),
            meta: settings.parsed(section, "meta", MetaNodes(Vec::new()), list).0,
            listen: settings.parsed(section, "listen", listen, ADDRESS),
            advertise: settings.parsed_if_set(section, "advertise", reachable),
            copies: settings.number(section, "copies", 3, COPIES),
            data_centers: settings.parsed(section, "data_centers", DataCenters::default(), CENTERS),
        }
    }

    /// Whether this node is part of a cluster.
    pub fn is_enabled(&self) -> bool {
        !self.meta.is_empty()
    }

    /// Whether a secret is configured, valid or not.
    pub(super) fn has_secret(&self) -> bool {
        self.secret_file.is_some() || self.secret_value.is_some()
    }

    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(UNNAMED)
    }

    /// Where other nodes reach this one, as `host:port`.
    pub fn advertised(&self) -> String {
        let listening = self.listen.first();
        match &self.advertise {
            Some(advertise) => advertise.with_port(listening.port()),
            None => listening.to_string(),
        }
    }

    /// Whether an entry of `meta` is this node. Compares text, without resolving names.
    pub fn is_this_node(&self, entry: &MetaNode) -> bool {
        let host = entry.0.host();
        let advertise = self.advertise.as_ref();
        let port = advertise.and_then(Advertise::port);
        if entry.port() != port.unwrap_or(self.listen.port()) {
            return false;
        }
        let ip = host.parse::<IpAddr>().ok();
        let listens = match self.listen {
            Listen::Localhost(_) => {
                host == "localhost" || ip.is_some_and(|ip| ip == IpAddr::from([127, 0, 0, 1]))
            }
            Listen::At(address) => ip.is_some_and(|ip| ip == address.ip() && !ip.is_unspecified()),
        };
        listens || advertise.is_some_and(|advertise| advertise.host() == host)
    }

    /// The other entries of `meta`, as `host:port`.
    pub fn others(&self) -> impl Iterator<Item = String> {
        let others = self.meta.iter().filter(|entry| !self.is_this_node(entry));
        others.map(ToString::to_string)
    }

    /// All entries of `meta`, as `host:port`.
    pub fn listed(&self) -> impl Iterator<Item = String> {
        self.meta.iter().map(ToString::to_string)
    }

    /// This node's entry in `meta`, if it has one.
    pub fn own(&self) -> Option<String> {
        let own = self.meta.iter().find(|entry| self.is_this_node(entry));
        own.map(ToString::to_string)
    }

    /// Whether this node's peer links may involve other hosts.
    pub(super) fn leaves_this_host(&self) -> bool {
        !self.listen.is_loopback() || self.meta.iter().any(|entry| !entry.is_loopback())
    }

    /// Reports conflicting settings. `links_authorized` is whether peers may join without a secret,
    /// because TLS is required or the link port is open.
    pub(super) fn check(
        &self,
        node: &NodeConfig,
        links_authorized: bool,
        settings: &mut RawSettings,
    ) {
        let own = &*node.data_center;
        if self.data_centers.0.iter().any(|center| &*center.name == own) {
            settings.conflict(format!(
                "[cluster] data_centers contains {own}, which is this node's own [node] data_center: list only other data centers"
            ));
        }
        if !self.is_enabled() {
            if node.roles != rollcall_cluster::link::Roles::ALL {
                settings.conflict(format!(
                    "[node] roles = {}: a standalone node runs all roles; to join a cluster, list its meta nodes in [cluster] meta (--meta)",
                    node.roles
                ));
            }
            return;
        }
        let is_resolved = !settings.has_unresolved();
        let faults = [
            self.too_many(),
            self.named_twice(),
            self.no_port(),
            self.wildcard_without_advertise().filter(|_| is_resolved),
            self.loopback_with_remote_meta(),
            self.no_name(),
            self.no_secret(links_authorized),
            self.not_in_the_list(node).filter(|_| is_resolved),
        ];
        faults.into_iter().flatten().for_each(|fault| settings.conflict(fault));
    }

    fn too_many(&self) -> Option<String> {
        let max = limits::META_NODES_MAX;
        let count = self.meta.len();
        (count > max).then(|| format!("[cluster] meta lists {count} nodes, but the limit is {max}: list only the nodes that run the meta role"))
    }

    fn named_twice(&self) -> Option<String> {
        let mut entries = self.meta.iter().enumerate().take(limits::META_NODES_MAX);
        let twice = entries.find(|(index, entry)| self.meta[..*index].contains(entry));
        twice.map(|(_, entry)| format!("[cluster] meta lists {entry} twice"))
    }

    fn no_port(&self) -> Option<String> {
        let listen = self.listen;
        (listen.port() == 0).then(|| {
            format!("[cluster] listen = {listen}: other nodes need a fixed port; set one, such as {LINK_PORT}")
        })
    }

    fn wildcard_without_advertise(&self) -> Option<String> {
        let listen = self.listen;
        let is_everywhere = listen.first().ip().is_unspecified();
        (is_everywhere && self.advertise.is_none()).then(|| {
            format!("[cluster] listen = {listen} is a wildcard address that other nodes cannot connect to: set [cluster] advertise (--cluster-advertise) to an address of this host, or listen on one address (--bind)")
        })
    }

    fn loopback_with_remote_meta(&self) -> Option<String> {
        let listen = self.listen;
        let elsewhere = self.meta.iter().find(|entry| !entry.is_loopback())?;
        listen.is_loopback().then(|| {
            format!("[cluster] listen = {listen} is a loopback address, but meta node {elsewhere} is not: listen on an address that it can reach (--bind)")
        })
    }

    fn no_name(&self) -> Option<String> {
        (self.leaves_this_host() && self.name.is_none() && !self.has_secret()).then(|| {
            "a cluster with non-loopback addresses needs a name: set [cluster] name (--cluster) to the same value on all nodes".to_owned()
        })
    }

    fn no_secret(&self, links_authorized: bool) -> Option<String> {
        let is_authenticated = self.has_secret() || links_authorized;
        (self.leaves_this_host() && !is_authenticated).then(|| {
            "a cluster with non-loopback addresses needs authentication: set [cluster] secret_file (--cluster-secret-file) with the same secret \
             on all nodes, or [tls] links = \"require\"; to let any peer join instead, add \"links\" to [access] open"
                .to_owned()
        })
    }

    fn not_in_the_list(&self, node: &NodeConfig) -> Option<String> {
        if node.roles.meta && self.wildcard_without_advertise().is_some() {
            return Some(format!(
                "[cluster] meta = {} has no single entry with this node's name ({}) or one of its addresses: add it, \
                 or set [node] name (--node-name) to the name in its entry",
                list(&self.meta),
                node.name()
            ));
        }
        let me = self.meta.iter().find(|entry| self.is_this_node(entry));
        let reached = self.advertised();
        match (me, node.roles.meta) {
            (None, true) => Some(format!(
                "[cluster] meta = {} does not list this node ({reached}): add it, set [cluster] advertise \
                 (--cluster-advertise) to this node's entry in the list, or remove meta from [node] roles",
                list(&self.meta)
            )),
            (Some(entry), false) => Some(format!(
                "[cluster] meta lists this node ({entry}), but [node] roles = {} does not include meta: remove the entry or add the role",
                node.roles
            )),
            _ => None,
        }
    }

    /// Describes this node's cluster settings, as TOML comments.
    pub(super) fn summary(&self, node: &NodeConfig) -> String {
        if !self.is_enabled() {
            return "# standalone node: [cluster] meta is not set\n".to_owned();
        }
        let others: Vec<_> = self.others().collect();
        let secret = match &self.secret_file {
            Some(file) => format!("shared secret in {}", file.to_string_lossy().escape_debug()),
            None if self.has_secret() => "shared secret".to_owned(),
            None => "no shared secret".to_owned(),
        };
        format!(
            "# node {} ({}) of cluster {}\n# listens for other nodes on {}, advertised as {}, {secret}\n# other meta nodes: {}\n",
            node.name(),
            node.roles,
            self.name(),
            self.listen,
            self.advertised(),
            if others.is_empty() { "none".to_owned() } else { others.join(", ") }
        )
    }
}

fn list(meta: &[MetaNode]) -> String {
    let entries: Vec<_> = meta.iter().map(ToString::to_string).collect();
    entries.join(",")
}

/// An entry of `[cluster] meta`.
#[derive(Clone, Debug)]
pub struct MetaNode(pub(super) Advertise);

impl MetaNode {
    pub(super) fn port(&self) -> u16 {
        self.0.port().unwrap_or(LINK_PORT)
    }

    fn is_loopback(&self) -> bool {
        let host = self.0.host();
        let ip = host.parse::<IpAddr>();
        ip.map_or(host == "localhost", |ip| ip.to_canonical().is_loopback())
    }
}

impl FromStr for MetaNode {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        text.parse().map(Self)
    }
}

impl PartialEq for MetaNode {
    fn eq(&self, other: &Self) -> bool {
        (self.0.host(), self.port()) == (other.0.host(), other.port())
    }
}

impl Eq for MetaNode {}

impl fmt::Display for MetaNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.with_port(LINK_PORT))
    }
}

impl Serialize for MetaNode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

struct MetaNodes(Vec<MetaNode>);

impl FromStr for MetaNodes {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let nodes = items(text).map(str::parse);
        nodes.collect::<Result<_, _>>().map(Self)
    }
}

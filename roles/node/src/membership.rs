//! Cluster mode: the node's id, its peer listener and links, and its membership.

mod actions;
mod change_signal;
mod client_balance;
mod clocks;
mod config_store_sync;
mod downtime;
mod exits;
mod follower;
mod local_log;
mod local_node;
mod member;
mod messages;
mod meta_links;
pub(super) mod node_id;
mod node_requests;
mod notices;
mod recent;
mod service;
mod sources;
mod state_server;
mod status;
mod uploads;
mod voters;

use std::cell::OnceCell;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use rollcall_base::config::{Config, NodeConfig};
use rollcall_cluster::link::{Advertised, LinkPurpose, NodeIdentity, ProtocolRange, Roles};
use rollcall_io::executor::{self, RunningCore};
use rollcall_io::links::{LinkEndpoint, LinkInfo, LinkObserver, LinkService, Links, PeerListener};
use rollcall_io::tls::LinkTls;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::bootstrap::BootstrapConfig;
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_meta_core::cluster_settings::ConfiguredSettings;
use rollcall_meta_core::membership::{Membership, MembershipOptions};
use rollcall_raft::dialer::MetaDialer;
use rollcall_raft::raft::{RaftFile, RaftHandle, RaftOptions, RaftTimings};

use crate::engine_setup::Recovered;

pub(crate) use local_node::LocalNode;
pub(crate) use member::ClusterMember;
pub(crate) use node_id::NodeIdError;

use exits::ArrivalWatcher;
use member::MemberOptions;
use service::MembershipService;

/// The cluster configuration of a node that has not contacted its peers yet.
pub(crate) struct ClusterSetup {
    local: Arc<LinkEndpoint>,
    /// Used if the node is, or becomes, a meta node.
    raft_options: RaftOptions,
    runs_meta: bool,
    listeners: Vec<TcpListener>,
    node: NodeConfig,
    weight: u16,
    settings: ConfiguredSettings,
    /// How long other nodes must have too few clients before this node sheds some.
    balance_after: Duration,
    raft: Option<RaftHandle>,
    /// What the cores found in their journals.
    pub(super) recovered: Recovered,
    /// Whether the settings file has the state of a cluster, and so its access keys.
    pub(super) has_settings: bool,
}

/// Where peers and clients reach this node.
pub(crate) struct ClusterEndpoints {
    /// The listeners for peer links.
    pub(crate) listeners: Vec<TcpListener>,
    /// TLS for peer links, if it is configured.
    pub(crate) tls: Option<LinkTls>,
    /// The address of the first Bolt listener.
    pub(crate) bolt: SocketAddr,
}

impl ClusterSetup {
    /// Builds this incarnation's identity from the configuration and the data directory.
    pub(crate) fn new(
        config: &Config,
        directory: &Path,
        incarnation: u64,
        cores: u16,
        endpoints: ClusterEndpoints,
    ) -> Result<Self, NodeIdError> {
        let ClusterEndpoints { listeners, tls, bolt } = endpoints;
        let cluster = &config.cluster;
        let advertised = config.serves_clients().then(|| client_address(config, bolt));
        if let Some(advertised_address) = &advertised {
            warn_of_loopback(config, advertised_address);
        }
        let own = cluster.own();
        // An operator may have made it a meta node at runtime.
        let runs_meta = own.is_some() || RaftFile::exists_in(directory);
        if runs_meta && own.is_none() {
            tracing::info!(
                target: "rollcall::cluster",
                "this node was made a meta node at runtime; add it to [cluster] meta on all nodes"
            );
        }
        let identity = NodeIdentity {
            cluster: cluster.name().into(),
            cluster_id: None,
            generation: 0,
            node: node_id::load_or_create(directory, runs_meta)?,
            name: config.node.name().into(),
            incarnation,
            roles: Roles { meta: runs_meta, ..config.node.roles },
            protocols: ProtocolRange::SUPPORTED,
            advertised: Advertised {
                links: cluster.advertised().into(),
                clients: advertised.map(Into::into),
            },
        };
        let local = LinkEndpoint::new(identity, cluster.secret.clone(), tls);
        Ok(Self {
            raft_options: RaftOptions {
                local: Arc::clone(&local),
                directory: directory.to_owned(),
                keys: config.encryption.keys.clone(),
                charter: BootstrapConfig::new(cluster.name(), cluster.listed()),
                timings: RaftTimings {
                    election_timeout: config.meta.election_timeout,
                    write_timeout: config.meta.write_timeout,
                },
                address: own.unwrap_or_else(|| cluster.advertised()),
                others: cluster.others().collect(),
                cpu: executor::spare_cpu(usize::from(cores), &executor::available_cpus()),
            },
            local,
            runs_meta,
            listeners,
            node: config.node.clone(),
            weight: cores,
            settings: configured_settings(config),
            balance_after: config.session.balance_after,
            raft: None,
            recovered: Recovered::default(),
            has_settings: false,
        })
    }

    /// The node's identity on peer links.
    pub(crate) fn local(&self) -> &Arc<LinkEndpoint> {
        &self.local
    }

    /// On a meta node, starts the Raft thread and waits until it has read its file.
    pub(crate) fn start_raft(&mut self) -> Result<Option<RunningCore>, String> {
        if !self.runs_meta {
            return Ok(None);
        }
        let plan = self.raft_options.clone();
        let (ready, readiness) = mpsc::sync_channel(1);
        let (handle, core) = RaftHandle::start(plan, ready).map_err(|error| error.to_string())?;
        let ended = || Err("the Raft thread exited during startup".to_owned());
        readiness.recv().unwrap_or_else(|_| ended())?;
        self.raft = Some(handle);
        Ok(Some(core))
    }

    /// Opens the peer listener, connects to the meta nodes and starts to join. Runs on the control
    /// executor. `standalone_settings` are the saved admin settings, unless they are a cluster's.
    pub(crate) fn start(
        self,
        node: LocalNode,
        standalone_settings: MetaState,
    ) -> io::Result<Rc<ClusterMember>> {
        let identity = self.local.identity();
        for address in self.listeners.iter().filter_map(|it| it.local_addr().ok()) {
            tracing::info!(target: "rollcall::cluster", protocol = "links", %address, "listening");
        }
        tracing::info!(
            target: "rollcall::cluster",
            cluster = &*identity.cluster,
            node = format!("{:016x}", identity.node.0),
            name = &*identity.name,
            address = &*identity.advertised.links,
            roles = %identity.roles,
            others = self.raft_options.others.join(","),
            "starting in cluster mode"
        );
        let log: Box<dyn LinkObserver> = Box::new(LinkLog);
        let peer_service = Rc::new(MembershipService { member: OnceCell::new() });
        let arrivals: Box<dyn LinkObserver> = Box::new(ArrivalWatcher(Rc::clone(&peer_service)));
        let service = Rc::clone(&peer_service) as Rc<dyn LinkService>;
        let links = Links::start(&self.local, LinkPurpose::PRESENCE, service, vec![log, arrivals])?;
        let me = NodeRecord {
            id: identity.node,
            incarnation: identity.incarnation,
            name: identity.name.into(),
            roles: identity.roles,
            advertised: identity.advertised,
            zone: self.node.zone.into(),
            weight: self.weight,
            version: NodeRecord::version_text(
                &crate::release().to_string(),
                self.raft_options.keys.current_id().map(|it| it.to_string()).as_deref(),
                &self.node.failure_domain,
            ),
            has_previous_data: self.recovered.has_previous_data,
        };
        PeerListener::open(&self.local, self.listeners)?;
        let dialer = MetaDialer::start(links.clone(), self.raft_options.others.clone());
        let machine = Membership::new(MembershipOptions {
            me,
            settings: self.settings,
            meta_nodes: self.raft_options.charter.listed.len(),
            restored_publishers: self.recovered.publishers,
            // Without its access keys, the node must not serve its saved data.
            downtime: match self.has_settings {
                true => downtime::since_last_mark(&self.raft_options.directory),
                false => Duration::MAX,
            },
            standalone_settings,
        });
        let options = MemberOptions {
            machine,
            raft_options: self.raft_options,
            balance_after: self.balance_after,
        };
        let member = Rc::new(ClusterMember::new(options, links, node));
        // No request can have been served yet.
        let _ = peer_service.member.set(Rc::clone(&member));
        member.run(self.raft);
        executor::rt::spawn(Rc::clone(&member).track_meta_addresses(dialer));
        Ok(member)
    }
}

fn configured_settings(config: &Config) -> ConfiguredSettings {
    ConfiguredSettings {
        copies: config.cluster.copies,
        grace_ms: u64::try_from(config.session.grace.as_millis()).unwrap_or(u64::MAX),
    }
}

/// The address that is advertised to clients.
fn client_address(config: &Config, bolt: SocketAddr) -> String {
    match (&config.node.advertise, &config.cluster.advertise) {
        (Some(advertise), _) => advertise.with_port(bolt.port()),
        (None, _) if !bolt.ip().is_unspecified() => bolt.to_string(),
        // Clients can use the host at which peers reach the node.
        (None, Some(advertise)) => advertise.without_port().with_port(bolt.port()),
        (None, None) => {
            let ip = config.cluster.listen.first().ip();
            SocketAddr::new(ip, bolt.port()).to_string()
        }
    }
}

/// Other nodes pass this address to their clients, which would then connect to their own host.
fn warn_of_loopback(config: &Config, advertised_address: &str) {
    let is_loopback =
        advertised_address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback());
    if is_loopback && !config.cluster.listen.is_loopback() {
        tracing::warn!(
            target: "rollcall::cluster",
            told = advertised_address,
            "this node advertises a loopback address, which remote clients cannot reach; \
             set a reachable address with --bind, --listen or --advertise"
        );
    }
}

/// Logs links that go up or down.
struct LinkLog;

impl LinkObserver for LinkLog {
    fn on_up(&self, link: &LinkInfo) {
        let identity = &link.hello.identity;
        tracing::info!(
            target: "rollcall::cluster",
            peer = &*identity.name,
            node = format!("{:016x}", identity.node.0),
            address = %link.address,
            direction = link.direction.as_str(),
            roles = %identity.roles,
            "link up"
        );
    }

    fn on_down(&self, link: &LinkInfo, why: &str) {
        let identity = &link.hello.identity;
        let direction = link.direction.as_str();
        tracing::warn!(target: "rollcall::cluster", peer = &*identity.name, address = %link.address, direction, why, "link down");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advertised_client_address_is_reachable() {
        let mut config = Config::default();
        config.cluster.listen = "10.0.0.1:9614".parse().expect("an address");
        let advertised_address =
            |config: &Config, bolt: &str| client_address(config, bolt.parse().expect(bolt));

        assert_eq!(advertised_address(&config, "10.0.0.2:9600"), "10.0.0.2:9600");
        assert_eq!(advertised_address(&config, "0.0.0.0:9600"), "10.0.0.1:9600");
        assert_eq!(advertised_address(&config, "[::]:9600"), "10.0.0.1:9600");
        config.cluster.advertise = Some("node-a.example".parse().expect("a name"));
        assert_eq!(advertised_address(&config, "0.0.0.0:9600"), "node-a.example:9600");
        config.node.advertise = Some("registry.example".parse().expect("a name"));
        assert_eq!(advertised_address(&config, "10.0.0.2:9600"), "registry.example:9600");
    }
}

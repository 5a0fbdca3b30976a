//! Implements the admin API's view of the node on top of the data cores and the cluster membership.

use std::cell::Ref;
use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use futures_channel::oneshot;
use rollcall_admin::config_store::ConfigNode;
use rollcall_admin::{
    self as admin, AdminPeerQuery, DiscoveryPreference, LargeResponsePermit, NodeFacts, NodePhase,
    PeerError, Pending, ProposalError, ProposalOutcome, QueryError,
};
use rollcall_base::data::history::HistoryStore;
use rollcall_base::messages::ToControl;
use rollcall_cluster::link::Roles;
use rollcall_cluster::pressure::NodePressure;
use rollcall_cluster::slots::{NodeState, Slot, SlotRow, SlotTable, TableChange};
use rollcall_core::limits;
use rollcall_core::query::{AdminCommand, CoreCounts, Query, QueryResult};
use rollcall_core::worker::ToCore;
use rollcall_core::worker::client_move::ClientMove;
use rollcall_io::clock::Clock;
use rollcall_io::executor;
use rollcall_io::host::interfaces;
use rollcall_io::links::LinkEndpoint;
use rollcall_meta_core::cluster_settings::deleted_namespaces::DeletedNamespaces;
use rollcall_meta_core::config_store::{
    ConfigStore, ConfigVersion, ConfigWrite, VersionPage, VersionQuery,
};
use rollcall_meta_core::membership::Problem;
use rollcall_meta_core::{MetaCommand, MetaState, UnfilteredConfigs};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_protocol::support::listing_memory::ListingMemory;
use rollcall_raft::raft::RecoveryPoint;

use super::Control;
use crate::core_client::{timed_out, total_affected};

/// The error for a cluster operation on a standalone node.
const NOT_IN_CLUSTER: Message = message!("standalone", "this node is not part of a cluster");

impl ConfigNode for Control {
    fn configs(&self) -> Ref<'_, ConfigStore> {
        Ref::map(self.settings.state(), MetaState::configs)
    }

    fn write_config(&self, write: ConfigWrite) -> Pending<Result<ProposalOutcome, ProposalError>> {
        self.settings.write_config(write, self.committer())
    }

    fn config_versions(&self, query: VersionQuery) -> Pending<Result<VersionPage, QueryError>> {
        let deleted = match query.includes_former {
            true => DeletedNamespaces::default(),
            false => DeletedNamespaces::of(&self.settings.state()),
        };
        Box::pin(Rc::clone(&self.settings).read_history(move |it| it.page(&query, &deleted)))
    }

    fn config_version(&self, id: u64) -> Pending<Result<Option<ConfigVersion>, QueryError>> {
        Box::pin(Rc::clone(&self.settings).read_history(move |it| it.version(id)))
    }
}

impl admin::AdminNode for Control {
    fn facts(&self) -> NodeFacts {
        let member = self.member.get();
        let mut problems = self.local_warnings();
        problems.extend(member.into_iter().flat_map(|member| member.degraded_reasons()));
        let problem = self.problem().filter(|_| self.phase.get() == NodePhase::Serving);
        let preference = match member {
            _ if problem.is_some() => DiscoveryPreference::Last,
            Some(member) => member.client_priority(member.me().id),
            None => DiscoveryPreference::default(),
        };
        let warnings = self.login_setup.warning(&self.meta()).into_iter();
        let warnings = warnings.chain(self.facts.warnings.iter().cloned());
        NodeFacts {
            phase: self.phase.get(),
            // Operators can change the roles at runtime.
            roles: member.map_or(self.facts.roles, |it| it.me().roles),
            degraded_reasons: problems,
            unready_reason: problem
                .as_ref()
                .map(ToMessage::to_message)
                .or_else(|| self.login_setup.unready_reason(&self.meta())),
            is_isolated: member.is_some_and(|member| member.machine().is_isolated()),
            warnings: warnings.chain(crate::time_scale::notice(&self.meta())).collect(),
            preference,
            peers: member.map_or_else(Vec::new, |member| member.peer_entries()),
            raft: member.map(|member| member.raft()),
            refused_settings: self.refused_settings.get(),
            configs: self.settings.config_facts(),
            tls_expires_ms: self.tls.expires_at_ms(),
            pressure: self.pressure.borrow().report(),
            ..self.facts.clone()
        }
    }

    fn interface_addresses(&self, ip: IpAddr) -> Vec<IpAddr> {
        interfaces::addresses_of_interface(ip)
    }

    fn wall_ms(&self) -> u64 {
        Clock::now().wall_ms
    }

    fn monotonic(&self) -> Instant {
        Clock::monotonic()
    }

    fn yield_now(&self) -> Pending<()> {
        // A core may be waiting for this CPU.
        std::thread::yield_now();
        // The reply arrives after the kernel has woken `run` for another iteration.
        let reply = self.cores.ping_self();
        Box::pin(async {
            // No reply arrives if the node has stopped.
            let _ = reply.await;
        })
    }

    fn large_response_permit(&self) -> Option<LargeResponsePermit> {
        self.whole_answer.take()
    }

    fn meta(&self) -> Ref<'_, MetaState> {
        self.settings.state()
    }

    fn query_core(&self, core: CoreId, query: Query) -> Pending<Result<QueryResult, QueryError>> {
        if self.phase.get() == NodePhase::Starting {
            let why = message!("still_starting", "the node is still starting");
            let core = Some(core);
            return Box::pin(ready(Err(QueryError { core, why })));
        }
        if self.problem() == Some(Problem::CoreStalled(core)) {
            return Box::pin(ready(Err(timed_out(core))));
        }
        let pending = self.cores.pending_count();
        if pending >= limits::QUERIES_IN_FLIGHT_MAX {
            let why =
                message!("queries_busy", "{pending} admin queries are in progress; retry", pending);
            return Box::pin(ready(Err(QueryError { core: None, why })));
        }
        let answer = self.cores.request(core, |ticket| ToCore::Query(ticket, query));
        Box::pin(async move {
            match answer.await {
                Ok(ToControl::QueryResponse(_, answer)) => Ok(answer),
                Ok(_) | Err(oneshot::Canceled) => Err(timed_out(core)),
            }
        })
    }

    fn execute(&self, command: AdminCommand) -> Pending<Result<u64, QueryError>> {
        let replies = self.cores.request_all(|ticket| ToCore::Command(ticket, command.clone()));
        Box::pin(total_affected(replies))
    }

    fn move_clients(&self, departure: ClientMove) {
        self.cores.broadcast(|| ToCore::MoveClients(departure.clone()));
    }

    fn cluster(&self) -> Option<admin::ClusterFacts> {
        Some(self.member.get()?.facts())
    }

    fn slot_of(&self, data_info_id: &DataInfoId) -> Option<(Slot, SlotRow)> {
        self.member.get()?.slot_of(data_info_id)
    }

    fn slot_table(&self) -> Option<SlotTable> {
        self.member.get()?.slot_table()
    }

    fn counts_of(&self, node: NodeId) -> Pending<Option<CoreCounts>> {
        match self.member.get() {
            Some(member) => member.counts_of(node),
            None => Box::pin(ready(None)),
        }
    }

    fn query_peer(
        &self,
        node: NodeId,
        query: AdminPeerQuery,
    ) -> Pending<Result<Vec<u8>, PeerError>> {
        match self.member.get() {
            Some(member) => member.query_node(node, query),
            None => Box::pin(ready(Err(PeerError::Unreachable))),
        }
    }

    fn late_peers(&self) -> &admin::LatePeers {
        &self.late_peers
    }

    fn set_state(&self, node: NodeId, state: NodeState) -> Pending<Result<(), ProposalError>> {
        let member = self.member.get().cloned();
        let change = TableChange::State { node, state };
        Box::pin(async move {
            match member {
                Some(member) => member.change_slots(change).await,
                None => Ok(()),
            }
        })
    }

    fn change_meta(&self, node: NodeId, runs: bool) -> Pending<Result<(), Message>> {
        match self.member.get() {
            Some(member) => Box::pin(with_key(Rc::clone(member).change_meta(node, runs))),
            None => Box::pin(ready(Err(NOT_IN_CLUSTER.to_owned()))),
        }
    }

    fn recover(&self) -> Pending<Result<RecoveryPoint, Message>> {
        match self.member.get() {
            Some(member) => Box::pin(with_key(Rc::clone(member).recover_cluster())),
            None => Box::pin(ready(Err(NOT_IN_CLUSTER.to_owned()))),
        }
    }

    fn on_setting_refused(&self) {
        self.refused_settings.update(|count| count + 1);
    }

    fn propose(&self, command: MetaCommand) -> Pending<Result<ProposalOutcome, ProposalError>> {
        let admitted = self.settings.admit(&command);
        let commit = self.committer();
        let result: Pending<_> = match (admitted, command) {
            (Err(why), _) => Box::pin(ready(Err(why))),
            (Ok(()), command) if self.meta().wants_upgrade(&command) => {
                let settings = Rc::clone(&self.settings);
                Box::pin(async move {
                    settings.upgrade(&commit).await?;
                    commit(command).await
                })
            }
            (Ok(()), command) => commit(command),
        };
        let refused = Rc::clone(&self.refused_settings);
        Box::pin(async move {
            let result = result.await;
            if result.as_ref().is_err_and(ProposalError::is_over_limit) {
                refused.update(|count| count + 1);
            }
            result
        })
    }
}

/// The facts of a node that does not serve yet.
pub(crate) fn initial_facts(
    config: &rollcall_base::config::Config,
    cores: u16,
    bolt: SocketAddr,
    nacos: Option<SocketAddr>,
    cluster: Option<Arc<LinkEndpoint>>,
    history: Option<HistoryStore>,
    listings: Arc<ListingMemory>,
) -> NodeFacts {
    NodeFacts {
        cores,
        phase: NodePhase::Starting,
        preference: DiscoveryPreference::default(),
        roles: if config.cluster.is_enabled() { config.node.roles } else { Roles::ALL },
        data_center: config.node.data_center.clone(),
        cluster_id: Default::default(),
        zone: config.node.zone.clone(),
        bolt,
        nacos,
        advertise: config.node.advertise.as_ref().map(|advertise| admin::AdvertisedBolt {
            host: advertise.host().to_owned(),
            port: advertise.port(),
        }),
        nacos_port: match config.nacos.http {
            rollcall_base::config::ListenOrOff::At(listen) => Some(listen.port()),
            rollcall_base::config::ListenOrOff::Off => None,
        },
        started_ms: Clock::now().wall_ms,
        degraded_reasons: Vec::new(),
        unready_reason: None,
        is_isolated: false,
        warnings: config.warnings().into(),
        runtime: executor::runtime_name(),
        release: crate::release(),
        peers: Vec::new(),
        raft: None,
        cluster,
        refused_settings: 0,
        sofa_format: config.admin.sofaregistry_format,
        trust: config.tls.trust().map(Arc::new),
        keys: Arc::new(config.encryption.keys.clone()),
        configs: admin::ConfigStoreFacts::default(),
        tls_expires_ms: None,
        history,
        listings,
        pressure: NodePressure::default(),
    }
}

/// The reason of a failed change of the meta nodes comes from Raft or from another node, as a text.
async fn with_key<T>(change: impl Future<Output = Result<T, String>>) -> Result<T, Message> {
    change.await.map_err(|reason| message!("meta_change_failed", "{reason}", reason))
}

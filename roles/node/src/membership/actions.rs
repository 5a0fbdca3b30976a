//! Performs the actions of the membership machine.

use std::rc::Rc;
use std::sync::Arc;

use rollcall_cluster::link::LinkTopic;
use rollcall_cluster::slots::SlotTable;
use rollcall_core::worker::{ClusterTopology, ToCore};
use rollcall_io::executor::rt;
use rollcall_io::links::refuses_connections;
use rollcall_meta_core::membership::{Action, Event, HealthReport, HealthSummary};
use rollcall_meta_core::{MetaCommand, drained};
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::database::encode;

use super::member::ClusterMember;
use super::messages::{LeaseRenewal, RENEW, ROUND_REQUEST};
use super::notices;

/// A `HealthReport` and then its `condition`, `load` and `memory` fields and the parts of its reasons, to the leader, without a response.
pub(super) const HEALTH_REPORT: LinkTopic = LinkTopic(13);
/// A `HealthSummary` and then its `loads` and `failover_room` fields, from the leader, without a response.
pub(super) const HEALTH_SUMMARY: LinkTopic = LinkTopic(14);

impl ClusterMember {
    pub(super) fn perform(self: &Rc<Self>, action: Action) {
        match action {
            Action::Propose { source, proposal, command } => {
                self.submit(source, proposal, command, self.sources.commit_bytes_max(), None)
            }
            Action::StartFollowing(after) => self.start_following(after),
            Action::StopFollowing => self.stop_following(),
            Action::Applied(index, command) => self.state_server.on_committed(index, &command),
            Action::Restored(index) => self.state_server.on_snapshot(index),
            Action::SetCluster(parameters, generation) => {
                self.local.set_cluster(parameters.cluster.0, u64::from(generation));
                self.node.cluster_id.set(parameters.cluster);
            }
            Action::EnterGeneration(generation) => {
                notices::log_recovery(generation);
                self.links.reset_all();
            }
            Action::SetIncarnation(incarnation) => {
                notices::log_rejoin();
                self.local.set_incarnation(incarnation);
            }
            Action::ApplySettings(command) => self.apply_settings(&command),
            Action::RecordVersions(versions) => self.record_versions(versions),
            Action::ReplaceSettings => self.replace_settings(),
            Action::BackUpSettings => {
                if let Some(settings) = self.node.settings.upgrade() {
                    settings.back_up_standalone();
                }
            }
            Action::InstallTable(table) | Action::InstallSavedTable(table) => {
                self.install_table(table)
            }
            Action::RenewLease(leader) => self.renew_lease(leader),
            Action::SendReport(leader, report) => self.send_report(leader, &report),
            Action::SendSummary(nodes, summary) => self.send_summary(&nodes, &summary),
            Action::SendRoundRequest(leader, request) => {
                self.notify(&[leader], ROUND_REQUEST, &encode(&request))
            }
            Action::ProbeCore(core) => self.node.send(core, ToCore::Probe),
            Action::ProbePorts(node) => rt::spawn(Rc::clone(self).probe_ports(node)),
            Action::SetUnreachable(nodes) => {
                self.node.broadcast(|| ToCore::Unreachable(nodes.clone()))
            }
            Action::SetCutOff(is_cut_off) => self.node.broadcast(|| ToCore::CutOff(is_cut_off)),
            Action::SetBehind(is_behind) => self.node.broadcast(|| ToCore::Behind(is_behind)),
            Action::ReserveForReturning(bytes) => {
                self.node.broadcast(|| ToCore::ReserveForReturning(bytes))
            }
            Action::SetLoad(load) => {
                self.local.set_timeout_extension(load.timeout_extension());
                self.node.broadcast(|| ToCore::Load(load));
            }
            Action::MoveClients(round) => {
                notices::log_evacuation();
                self.node.broadcast(|| ToCore::Evacuate(round));
            }
            Action::Log(notice) => notices::log(&notice, self.state().version()),
        }
    }

    fn apply_settings(&self, command: &MetaCommand) {
        if let Some(settings) = self.node.settings.upgrade() {
            let core_replies = settings.apply_committed(command.clone());
            self.sources.on_applied(command, core_replies);
            self.save_settings();
        }
    }

    fn replace_settings(&self) {
        if let Some(settings) = self.node.settings.upgrade() {
            settings.replace(self.state().settings().clone());
            self.save_settings();
        }
    }

    fn save_settings(&self) {
        if let (Some(settings), Some(parameters)) =
            (self.node.settings.upgrade(), self.state().parameters())
        {
            settings.save(parameters.cluster);
        }
    }

    fn install_table(&self, table: Arc<SlotTable>) {
        let machine = self.machine();
        self.node.connections.reserve_files(machine.reserved_files());
        let (state, me) = (machine.state(), machine.me());
        let others = || state.nodes().filter(|node| node.id != me.id);
        // Operators may have added meta nodes that are not in this node's configuration.
        for node in others().filter(|node| node.roles.meta && !self.links.is_up(node.id)) {
            self.links.maintain(&node.advertised.links);
        }
        self.name_meta_nodes();
        let peers = others().filter(|node| node.roles.session || node.roles.data);
        let labels = state.nodes().map(|node| (node.id, node.label()));
        let topology = Arc::new(ClusterTopology {
            peers: peers
                .map(|node| (node.id, node.advertised.links.clone(), node.incarnation))
                .collect(),
            stopping: drained::stopping_nodes(state.settings(), &table).collect(),
            incarnation: me.incarnation,
            labels: Arc::new(labels.collect()),
            grace: machine.grace(),
            is_saved: machine.serves_saved_data(),
            table,
        });
        self.node.broadcast(|| ToCore::Topology(Arc::clone(&topology)));
    }

    fn renew_lease(&self, leader: NodeId) {
        let renewal =
            LeaseRenewal { incarnation: self.me().incarnation, clients: self.clients.local() };
        // A lost renewal is covered by the next one.
        let _ = self.links.notify(leader, RENEW, &encode(&renewal));
    }

    fn send_report(&self, leader: NodeId, report: &HealthReport) {
        self.notify(&[leader], HEALTH_REPORT, &encode(report));
    }

    fn send_summary(&self, nodes: &[NodeId], summary: &HealthSummary) {
        self.notify(nodes, HEALTH_SUMMARY, &encode(summary));
    }

    fn notify(&self, nodes: &[NodeId], topic: LinkTopic, body: &[u8]) {
        for &node in nodes {
            // A lost message is covered by the next one.
            let _ = self.links.notify(node, topic, body);
        }
    }

    /// A proxy may have stopped in front of only the cluster port, so the client port counts too.
    async fn probe_ports(self: Rc<Self>, node: NodeId) {
        let Some(advertised) = self.state().node(node).map(|it| it.advertised.clone()) else {
            return;
        };
        let mut is_closed = refuses_connections(&advertised.links).await;
        if let Some(clients) = advertised.clients.filter(|_| is_closed) {
            is_closed = refuses_connections(&clients).await;
        }
        self.handle(Event::PortProbed { node, is_closed });
    }
}

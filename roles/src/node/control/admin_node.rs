//! Implements the admin API's view of the node on top of the data cores and the cluster membership.

use std::cell::Ref;
use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use futures_channel::oneshot;
use rollcall_core::cluster::slots::{Change, NodeState, Row, Slot};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::meta::{MetaCommand, MetaState};
use rollcall_core::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_core::query::{Answer, Counts, Order, Query};
use rollcall_io::clock::Clock;
use rollcall_io::executor;
use rollcall_io::interfaces;
use rollcall_io::links::Local;

use super::Control;
use crate::admin::{
    self, Digest, Facts, NotProposed, Pending, Phase, Proposed, Unanswered, Welcome, WholeAnswer,
};
use crate::meta::raft::Resumed;
use crate::node::core_client::{timed_out, total_affected};
use crate::runtime::messages::{Departure, ToControl, ToCore};

/// The error for a cluster operation on a standalone node.
const NOT_IN_CLUSTER: &str = "this node is not part of a cluster";

impl admin::Node for Control {
    fn facts(&self) -> Facts {
        let member = self.member.get();
        let mut troubles: Vec<_> = self.degraded_cores.borrow().values().cloned().collect();
        // Several cores may report the same reason.
        troubles.dedup();
        troubles.extend(member.and_then(|member| member.trouble()));
        troubles.extend(self.tls.trouble());
        Facts {
            phase: self.phase.get(),
            // Operators can change the roles at runtime.
            roles: member.map_or(self.facts.roles, |it| it.me().roles),
            troubles,
            welcome: member.map_or_else(Welcome::default, |it| it.welcome(it.me().id)),
            others: member.map_or_else(Vec::new, |member| member.others()),
            raft: member.map(|member| member.raft()),
            tls_ends_ms: self.tls.ends_ms(),
            ..self.facts.clone()
        }
    }

    fn addresses_beside(&self, ip: IpAddr) -> Vec<IpAddr> {
        interfaces::addresses_beside(ip)
    }

    fn wall_ms(&self) -> u64 {
        Clock::now().wall_ms
    }

    fn monotonic(&self) -> Instant {
        Clock::monotonic()
    }

    fn rest(&self) -> Pending<()> {
        // A core may be waiting for this CPU.
        std::thread::yield_now();
        // The reply arrives after the kernel has woken `run` for another iteration.
        let reply = self.cores.ping_self();
        Box::pin(async {
            // No reply arrives if the node has stopped.
            let _ = reply.await;
        })
    }

    fn whole_answer(&self) -> Option<WholeAnswer> {
        self.whole_answer.take()
    }

    fn meta(&self) -> Ref<'_, MetaState> {
        self.settings.state()
    }

    fn ask(&self, core: CoreId, query: Query) -> Pending<Result<Answer, Unanswered>> {
        if self.phase.get() == Phase::Starting {
            let why = "the node is still starting".to_owned();
            let core = Some(core);
            return Box::pin(ready(Err(Unanswered { core, why })));
        }
        let under_way = self.cores.pending_count();
        if under_way >= limits::QUESTIONS_UNDER_WAY_MAX {
            let why = format!("{under_way} admin queries are in progress; retry");
            return Box::pin(ready(Err(Unanswered { core: None, why })));
        }
        let answer = self
            .cores
            .request(core, |ticket| ToCore::Ask(ticket, query));
        Box::pin(async move {
            match answer.await {
                Ok(ToControl::Answered(_, answer)) => Ok(answer),
                Ok(_) | Err(oneshot::Canceled) => Err(timed_out(core)),
            }
        })
    }

    fn order(&self, order: Order) -> Pending<Result<u64, Unanswered>> {
        let answers = self
            .cores
            .request_all(|ticket| ToCore::Order(ticket, order.clone()));
        Box::pin(total_affected(answers))
    }

    fn send_away(&self, departure: Departure) {
        self.cores.broadcast(|| ToCore::SendAway(departure.clone()));
    }

    fn cluster(&self) -> Option<admin::ClusterFacts> {
        Some(self.member.get()?.facts())
    }

    fn slot_of(&self, data_info_id: &DataInfoId) -> Option<(Slot, Row)> {
        self.member.get()?.slot_of(data_info_id)
    }

    fn counts_of(&self, node: NodeId) -> Pending<Option<Counts>> {
        match self.member.get() {
            Some(member) => member.counts_of(node),
            None => Box::pin(ready(None)),
        }
    }

    fn digest_of(&self, node: NodeId, digest: Digest) -> Pending<Option<Vec<u8>>> {
        match self.member.get() {
            Some(member) => member.digest_of(node, digest),
            None => Box::pin(ready(None)),
        }
    }

    fn set_state(&self, node: NodeId, state: NodeState) -> Pending<Result<(), NotProposed>> {
        let member = self.member.get().cloned();
        let change = Change::State { node, state };
        Box::pin(async move {
            match member {
                Some(member) => member.change_slots(change).await,
                None => Ok(()),
            }
        })
    }

    fn change_meta(&self, node: NodeId, runs: bool) -> Pending<Result<(), String>> {
        match self.member.get() {
            Some(member) => Box::pin(Rc::clone(member).change_meta(node, runs)),
            None => Box::pin(ready(Err(NOT_IN_CLUSTER.to_owned()))),
        }
    }

    fn begin_anew(&self) -> Pending<Result<Resumed, String>> {
        match self.member.get() {
            Some(member) => Box::pin(Rc::clone(member).begin_anew()),
            None => Box::pin(ready(Err(NOT_IN_CLUSTER.to_owned()))),
        }
    }

    fn propose(&self, command: MetaCommand) -> Pending<Result<Proposed, NotProposed>> {
        match self.member.get() {
            Some(member) => Box::pin(Rc::clone(member).operate(command)),
            None => Rc::clone(&self.settings).propose_standalone(command),
        }
    }
}

/// The facts of a node that does not serve yet.
pub(crate) fn initial_facts(
    config: &crate::config::Config,
    cores: u16,
    bolt: SocketAddr,
    cluster: Option<Arc<Local>>,
) -> Facts {
    Facts {
        cores,
        phase: Phase::Starting,
        welcome: Welcome::default(),
        roles: if config.cluster.is_on() {
            config.node.roles
        } else {
            admin::Roles::ALL
        },
        data_center: config.node.data_center.clone(),
        zone: config.node.zone.clone(),
        bolt,
        advertise: config
            .node
            .advertise
            .as_ref()
            .map(|advertise| admin::Advertise {
                host: advertise.host().to_owned(),
                port: advertise.port(),
            }),
        started_ms: Clock::now().wall_ms,
        troubles: Vec::new(),
        warnings: config.warnings().into(),
        runtime: executor::runtime_name(),
        others: Vec::new(),
        raft: None,
        cluster,
        tls_ends_ms: None,
    }
}

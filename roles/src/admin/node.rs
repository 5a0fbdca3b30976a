//! What HTTP needs of the node that it speaks for: its facts, its cores, its operators' data.

use std::cell::Ref;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

pub use rollcall_core::cluster::link::Roles;
use rollcall_core::cluster::slots::{NodeState, Row, Slot};
use rollcall_core::machine::Instant;
use rollcall_core::meta::cluster::Node as Listed;
use rollcall_core::meta::consensus::NotCommitted;
use rollcall_core::meta::{Applied, MetaCommand, MetaState, Refusal};
use rollcall_core::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_core::query::{Answer, Counts, Order, Query};
use rollcall_io::links::Local;

use super::peer_query::Digest;
use crate::meta::raft::{Health, Resumed, Times};
use crate::runtime::messages::Departure;

/// Something that is there later. It borrows nothing, so that an answer can be produced while it is sent.
pub type Pending<T> = Pin<Box<dyn Future<Output = T>>>;

/// The node as HTTP sees it. Lives on the control executor.
pub trait Node {
    /// What is so at this moment. Cheap.
    fn facts(&self) -> Facts;

    /// The addresses of this host's interface that has `ip`.
    fn addresses_beside(&self, ip: IpAddr) -> Vec<IpAddr>;

    /// Milliseconds since 1970.
    fn wall_ms(&self) -> u64;

    /// The clock that never goes back.
    fn monotonic(&self) -> Instant;

    /// Lets others have their turn, also those whom the kernel has something to tell. Between two pieces of a long answer: while its
    /// reader takes every piece at once, nothing else would make its producer wait, and the whole of it would be one turn of the executor.
    fn rest(&self) -> Pending<()>;

    /// The right to hold an answer as a whole, because it has to be sorted; none while another has it.
    fn whole_answer(&self) -> Option<WholeAnswer>;

    /// The operators' data as far as this node has applied it. Not held across an await.
    fn meta(&self) -> Ref<'_, MetaState>;

    /// Asks one core, `0..facts().cores`. Fails, rather than wait for ever, when the core does not answer.
    fn ask(&self, core: CoreId, query: Query) -> Pending<Result<Answer, Unanswered>>;

    /// Has all cores of this node do something; says how many connections it touched.
    fn order(&self, order: Order) -> Pending<Result<u64, Unanswered>>;

    /// Has some of its clients connect elsewhere, spread over some seconds.
    fn send_away(&self, departure: Departure);

    /// Its cluster, if it is one of several.
    fn cluster(&self) -> Option<ClusterFacts>;

    /// Which slot of its cluster a service has, and who has that.
    fn slot_of(&self, data_info_id: &DataInfoId) -> Option<(Slot, Row)>;

    /// What a node of its cluster serves; nothing if that one does not say in time.
    fn counts_of(&self, node: NodeId) -> Pending<Option<Counts>>;

    /// What another node of its cluster tells of itself, as JSON; nothing if it does not in time.
    fn digest_of(&self, node: NodeId, digest: Digest) -> Pending<Option<Vec<u8>>>;

    /// Has a node of its cluster hand over all that it keeps, or take part again.
    fn set_state(&self, node: NodeId, state: NodeState) -> Pending<Result<(), NotProposed>>;

    /// Has a node of its cluster run meta from here on, or no more. An error says why it does not.
    fn change_meta(&self, node: NodeId, runs: bool) -> Pending<Result<(), String>>;

    /// Has its cluster go on from what this node holds, after most meta nodes were lost for good.
    fn begin_anew(&self) -> Pending<Result<Resumed, String>>;

    /// Has a command put in order, made to last and applied. Afterwards `meta` and every core of this node know it.
    fn propose(&self, command: MetaCommand) -> Pending<Result<Proposed, NotProposed>>;
}

/// A command that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// What it did to the operators' data.
    pub applied: Applied,
    /// How many connections of this node it met.
    pub met: u64,
}

/// The one place of a node for an answer that is in memory as a whole: so many askers at a time cost no more than one.
#[derive(Clone, Debug, Default)]
pub struct WholeAnswer(Rc<()>);

impl WholeAnswer {
    /// The place, unless it is taken; it is free again when what is returned is dropped.
    pub fn take(&self) -> Option<Self> {
        (Rc::strong_count(&self.0) == 1).then(|| self.clone())
    }
}

/// What is known of the node without asking a core.
#[derive(Clone, Debug)]
pub struct Facts {
    /// How many data cores there are.
    pub cores: u16,
    /// How far along its life the node is.
    pub phase: Phase,
    /// Which roles it has.
    pub roles: Roles,
    /// Its data center.
    pub data_center: String,
    /// Its zone (region); a client without zone is shown the servers of this one.
    pub zone: String,
    /// Where its Bolt listeners are bound, with the real port.
    pub bolt: SocketAddr,
    /// What an operator wants clients to be told instead.
    pub advertise: Option<Advertise>,
    /// When the process started, in milliseconds since 1970.
    pub started_ms: u64,
    /// What is wrong with it, though it serves.
    pub troubles: Vec<String>,
    /// Settings that are accepted but risky or deprecated. They do not affect health.
    pub warnings: Arc<[String]>,
    /// The I/O runtime in use: `io_uring` or `epoll`.
    pub runtime: &'static str,
    /// How much it wants clients beside the others.
    pub welcome: Welcome,
    /// The other nodes of the cluster.
    pub others: Vec<NodeEntry>,
    /// What its meta role is at, if it is one of several.
    pub raft: Option<RaftFacts>,
    /// What its links have in common, if it is one of several.
    pub cluster: Option<Arc<Local>>,
    /// When its certificate ends, in milliseconds since 1970, if it has one.
    pub tls_ends_ms: Option<u64>,
}

/// An address for clients, chosen by an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertise {
    /// A name or an address.
    pub host: String,
    /// `None` for the real Bolt port.
    pub port: Option<u16>,
}

/// How far along its life a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Not all ports are answered.
    Starting,
    /// At work.
    Serving,
    /// Hands its clients over; takes no new ones.
    Draining,
}

/// Another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEntry {
    /// Which roles it has.
    pub roles: Roles,
    /// Where clients and nodes reach it.
    pub host: String,
    /// Its port for clients.
    pub bolt_port: u16,
    /// Its zone.
    pub zone: String,
    /// How many client connections it has, if that is known.
    pub connections: Option<u64>,
    /// How much it wants clients beside the others.
    pub welcome: Welcome,
}

/// How much a session node wants clients, those that serve the same ones taken together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Welcome {
    /// It has fewer than others: they should come here before they go elsewhere.
    First,
    /// As much as others do.
    #[default]
    AsOthers,
    /// It is about to leave: only where there is no other.
    Last,
}

/// What the meta role of a node is at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftFacts {
    /// Whether it leads.
    pub leads: bool,
    /// Whether somebody leads, and nothing keeps this node from taking part.
    pub is_ready: bool,
}

/// A cluster as one of its nodes knows it.
#[derive(Clone, Debug)]
pub struct ClusterFacts {
    /// What it is called.
    pub name: String,
    /// What tells it from others of that name, once it was founded.
    pub id: Option<u64>,
    /// Which node this is.
    pub node: NodeId,
    /// Grows with each change of its nodes and slots.
    pub epoch: u64,
    /// How often it was begun anew after most meta nodes were lost.
    pub generation: u32,
    /// Up to where this node was told.
    pub place: u64,
    /// Who leads.
    pub leader: Option<NodeId>,
    /// Whether this node is listed, and knows what operators have set.
    pub is_in_step: bool,
    /// All nodes.
    pub nodes: Vec<Listed>,
    /// Who has which slot, in numbers; nothing before a data node has joined.
    pub slots: Option<SlotFacts>,
    /// The Raft core of this node, if it has one.
    pub health: Option<Health>,
    /// How long commands from here took until they were committed and known here.
    pub commits: Times,
}

/// How messages refer to a node: `n3 (10.0.0.3:9610)`.
pub(crate) fn label(node: &Listed) -> String {
    format!("{} ({})", node.name, node.advertised.links)
}

/// Who has which slot, in numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotFacts {
    /// How many there are.
    pub count: usize,
    /// How many nodes shall have each.
    pub copies: usize,
    /// Nodes that hand theirs over, to leave for good.
    pub leaving: Vec<NodeId>,
    /// Slots that are to have another owner.
    pub moving: usize,
    /// Slots whose owner has not got everything yet, and shows nobody anything new.
    pub incomplete: usize,
    /// Slots with a copy that is not level yet.
    pub not_level: usize,
    /// Slots with fewer copies than nodes could have.
    pub short: usize,
    /// How many each node owns, and how many it has a copy of.
    pub held: BTreeMap<NodeId, (usize, usize)>,
}

/// A core that gave no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unanswered {
    /// Which core, if it was one.
    pub core: Option<CoreId>,
    /// Why, as far as it is known.
    pub why: String,
}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.core {
            Some(core) => write!(f, "core {} did not respond: {}", core.0, self.why),
            None => write!(f, "cannot complete the request: {}", self.why),
        }
    }
}

impl std::error::Error for Unanswered {}

/// A command that was not applied, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotProposed {
    /// It was understood and not taken.
    #[error("{0}")]
    Refused(Refusal),
    /// It cannot be kept over a restart, and so was not taken; says why.
    #[error("{0}")]
    NotStored(String),
    /// It has no place among the commands of the cluster, as far as is known.
    #[error("{0}")]
    NotCommitted(NotCommitted),
    /// Nobody put it in order in time.
    #[error("{0}")]
    Unanswered(Unanswered),
}

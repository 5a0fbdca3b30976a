//! The follower of one core: it subscribes to services in other data centers, and knows how current
//! each list is.
//!
//! ```text
//! set_centers, follow, unfollow ───────► Follower ──► next_list: a list or its state has changed
//! on_connected, on_received, on_closed ─►         ──► take_effects: connect, send, close, log
//! handle_timeout ───────────────────────►         ──► reports
//! ```
//!
//! | Module | Decides |
//! |---|---|
//! | this one | Which data centers need a connection, and which are refused for their identity |
//! | `center` | When to connect, to which server, and what the server's status means for the lists |
//! | `connection` | What is sent on one connection: first the request for the identity, then subscriptions |
//! | `remote` | What is known of a data center across connections, and its report |
//! | `lists` | The timers, counts and memory of a data center's lists |
//! | `list` | Whether a received list is taken, and the state of one list |
//! | `content` | The union of two lists, and the versions that the session gets |
//!
//! A list is current only after the server has pushed it on the open connection, and only while
//! nothing is known that would keep a change from arriving. The versions of two clusters are never
//! compared.
//!
//! If the remote reports another cluster id under the same name, or has no cluster id and reports a lower version,
//! its previous providers are served beside the current ones for 35 s. If it reports another name, its lists
//! replace the previous ones at once. A remote without a cluster id cannot report a revoked subscription either, so
//! each list is requested again in turn.

mod cause;
mod center;
mod connection;
mod content;
mod list;
mod lists;
mod remote;

use std::collections::BTreeMap;

use self::cause::shortened;
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::cluster::ClusterId;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::support::budget::ConsumerShare;

use crate::limits;
use crate::query::centers::CenterReport;
use crate::session::introduction::SharedClusterId;
use crate::session::{CenterList, SessionOptions};
use cause::Cause;
use center::FollowedCenter;

/// Identifies one connection attempt of a follower. Events of an ended one are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DialId(u64);

/// What the follower asks of its host.
#[derive(Debug, PartialEq, Eq)]
pub enum FollowerEffect {
    /// Connect to a configured address, then call `on_connected` or `on_closed`.
    Connect {
        dial: DialId,
        center: Name,
        address: Box<str>,
        /// Selects one of the servers behind a discovery address.
        turn: usize,
    },
    Send(DialId, Vec<u8>),
    /// Close the connection, or abandon the attempt.
    Close(DialId),
    /// Log that the state of a data center has changed.
    Changed(CenterReport),
}

/// Follows all other data centers for one core.
#[derive(Debug)]
pub struct Follower {
    centers: BTreeMap<Name, FollowedCenter>,
    own_cluster: SharedClusterId,
    keeps_connections: bool,
    /// A consumer may wait for a remote list, so connections must be open before they are needed.
    has_failover: bool,
    context: FollowerContext,
}

/// What all data centers of a follower share.
#[derive(Debug)]
struct FollowerContext {
    /// The application name that remote servers show.
    app: Name,
    random: u64,
    last_dial: u64,
    memory: ConsumerShare,
    /// How often a list was dropped for lack of memory.
    dropped_lists: u64,
    /// A server has introduced itself since identities were last compared.
    needs_review: bool,
    effects: Vec<FollowerEffect>,
}

impl FollowerContext {
    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        (self.random ^ self.random >> 31).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 16
    }
}

impl Follower {
    /// Starts without data centers. With `keeps_connections`, it connects even while it follows no
    /// list, so that the health of each data center is known.
    pub fn new(options: &SessionOptions, keeps_connections: bool, seed: u64) -> Self {
        Self {
            centers: BTreeMap::new(),
            own_cluster: options.cluster.clone(),
            keeps_connections,
            has_failover: false,
            context: FollowerContext {
                app: format!("rollcall of {}", options.data_center).into(),
                random: seed,
                last_dial: 0,
                memory: ConsumerShare::for_remote_lists(&options.memory),
                dropped_lists: 0,
                needs_review: false,
                effects: Vec::new(),
            },
        }
    }

    /// Sets the data centers that are in use.
    pub fn set_centers(&mut self, now: Now, centers: Vec<Center>) {
        self.has_failover = centers.iter().any(|it| !it.options.failover.is_empty());
        for center in &centers {
            self.add(&center.name);
        }
        for (name, followed) in &mut self.centers {
            followed.configure(now, centers.iter().find(|it| it.name == *name), &mut self.context);
        }
        // A removed data center remembers its highest version, in case its name is used again.
        if self.centers.len() > 2 * limits::CENTERS_MAX {
            self.centers.retain(|_, it| it.is_configured() || it.list_count() > 0);
        }
        self.context.needs_review = true;
        self.settle(now);
    }

    /// Follows a service in a data center, which may be configured later. If it is followed already,
    /// its list is reported again.
    pub fn follow(&mut self, now: Now, center: &Name, service: DataInfoId) {
        self.add(center);
        if let Some(center) = self.centers.get_mut(center) {
            center.follow(now, service, &mut self.context);
        }
        self.settle(now);
    }

    pub fn unfollow(&mut self, now: Now, center: &Name, service: &DataInfoId) {
        if let Some(center) = self.centers.get_mut(center) {
            center.unfollow(now, service, &mut self.context);
        }
        self.settle(now);
    }

    pub fn on_connected(&mut self, now: Now, dial: DialId) {
        self.on_dial(now, dial, |center, _| center.on_connected(now, dial));
    }

    /// Handles the next bytes of a connection. They need not be whole frames.
    pub fn on_received(&mut self, now: Now, dial: DialId, bytes: &[u8]) {
        self.on_dial(now, dial, |center, context| center.on_received(now, bytes, context));
    }

    /// Handles a failed attempt or a lost connection.
    pub fn on_closed(&mut self, now: Now, dial: DialId, reason: impl ToMessage) {
        let reason = reason.into_message();
        let reason = if shortened(&reason).len() < reason.len() {
            shortened(&reason).into_message()
        } else {
            reason
        };
        self.on_dial(now, dial, |center, context| center.reconnect(now, reason, context));
    }

    /// When to call [`Self::handle_timeout`].
    pub fn next_timeout(&self) -> Option<Instant> {
        self.centers.values().filter_map(FollowedCenter::next_timeout).min()
    }

    pub fn handle_timeout(&mut self, now: Now) {
        for center in self.centers.values_mut() {
            center.handle_timeout(now, &mut self.context);
        }
        self.settle(now);
    }

    /// Takes the effects of all calls so far.
    pub fn take_effects(&mut self) -> Vec<FollowerEffect> {
        std::mem::take(&mut self.context.effects)
    }

    /// Whether [`Self::next_list`] has a list.
    pub fn has_lists(&self) -> bool {
        self.centers.values().any(|it| it.lists().has_changes())
    }

    /// Takes a list whose content or state has changed. Changes that were not taken yet are merged,
    /// so a slow session needs no queue.
    pub fn next_list(&mut self) -> Option<CenterList> {
        self.centers.values_mut().find_map(FollowedCenter::next_list)
    }

    /// The state of each data center in use, sorted by name.
    pub fn reports(&self, now: Instant) -> Vec<CenterReport> {
        self.centers.values().filter(|it| it.is_configured()).map(|it| it.report(now)).collect()
    }

    /// The number of followed lists in all data centers.
    pub fn list_count(&self) -> usize {
        self.centers.values().map(FollowedCenter::list_count).sum()
    }

    /// How often a list was dropped for lack of memory.
    pub fn dropped_lists(&self) -> u64 {
        self.context.dropped_lists
    }

    /// Checks the indexes, the memory, and that every list that is not current will be asked for.
    pub fn check_invariants(&self) -> Result<(), String> {
        for (name, center) in &self.centers {
            center.check_invariants().map_err(|what| format!("data center {name}: {what}"))?;
        }
        let held: usize = self.centers.values().map(|it| it.lists().memory_bytes()).sum();
        match self.context.memory.used() {
            used if used == held => Ok(()),
            used => Err(format!("the lists have {held} bytes, but {used} are reserved")),
        }
    }

    fn add(&mut self, name: &Name) {
        if !self.centers.contains_key(name) {
            // A random start spreads cores and nodes over the servers.
            let turn = self.context.next_random() as usize;
            self.centers.insert(Name::clone(name), FollowedCenter::new(Name::clone(name), turn));
        }
    }

    fn on_dial(
        &mut self,
        now: Now,
        dial: DialId,
        handle: impl FnOnce(&mut FollowedCenter, &mut FollowerContext),
    ) {
        if let Some(center) = self.centers.values_mut().find(|it| it.dial() == Some(dial)) {
            handle(center, &mut self.context);
            self.settle(now);
        }
    }

    /// Ends each call: opens and closes connections, and sends what is due.
    fn settle(&mut self, now: Now) {
        if std::mem::take(&mut self.context.needs_review) {
            self.review(now);
        }
        // One list needs the identities of all data centers, because any may be the same cluster.
        let is_needed = self.keeps_connections
            || self.has_failover
            || self.centers.values().any(|it| it.is_configured() && it.list_count() > 0);
        for center in self.centers.values_mut() {
            center.settle(now, is_needed, &mut self.context);
        }
    }

    /// Refuses this node's own cluster, and all names of another cluster but the preferred one.
    fn review(&mut self, now: Now) {
        let mut claims: Vec<_> = self.centers.values().filter_map(FollowedCenter::claim).collect();
        claims.sort();
        let own = self.own_cluster.get();
        for (name, center) in &mut self.centers {
            let cluster = center.claim().map(|it| it.cluster);
            let first = claims.iter().find(|it| Some(it.cluster) == cluster);
            let refusal = first.and_then(|first| match Some(first.cluster) == own {
                true => Some(Cause::OwnCluster),
                false => (first.name != *name).then(|| Cause::SecondName(Name::clone(&first.name))),
            });
            center.on_reviewed(now, refusal, &mut self.context);
        }
    }
}

/// A configured name that leads to a cluster. The lowest claim to a cluster is served.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ClusterClaim {
    cluster: ClusterId,
    lacks_failover: bool,
    /// The cluster has another name for itself.
    is_misnamed: bool,
    changed_ms: u64,
    name: Name,
}

#[cfg(test)]
mod tests;

//! What clients would lose through a change of the access keys that is not committed yet.
//!
//! The checks are those that revoke registrations after the commit, run with the planned keys.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use rollcall_meta_core::auth::{ANONYMOUS, KeyEdits, Permission};
use rollcall_protocol::model::names::{ConnectId, DataInfoId, Name};
use serde::{Deserialize, Serialize};

use super::{Grant, Guard, KeyChange, Principal};

/// Identifies the client of a lease, in the same way on all nodes. All services of one Nacos instance are one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaseClientId(pub(crate) u64);

/// A planned change of the keys. All queries about it share one, so that a node prepares the keys once.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeyPlan {
    edits: KeyEdits,
    #[serde(skip)]
    change: OnceLock<KeyChange>,
}

impl KeyPlan {
    /// Creates the plan of these edits.
    pub fn new(edits: KeyEdits) -> Self {
        Self { edits, change: OnceLock::new() }
    }

    /// Applies the edits to a copy of the `current` keys, unless an earlier call has done so.
    pub fn prepare(&self, current: &Guard) -> &KeyChange {
        self.change.get_or_init(|| KeyChange {
            before: current.clone(),
            after: Guard::new(current.keys().edited(&self.edits)),
        })
    }

    /// The result of [`Self::prepare`], if it has been called.
    pub fn prepared(&self) -> Option<&KeyChange> {
        self.change.get()
    }
}

impl PartialEq for KeyPlan {
    fn eq(&self, other: &Self) -> bool {
        self.edits == other.edits
    }
}

/// Something that a client would lose, the most harmful kind first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AccessLoss {
    /// An instance of this service.
    Publisher(DataInfoId),
    /// A subscription to this service or value.
    Subscription(DataInfoId),
    /// The notifications about the config entry with this name.
    Listen(String),
    /// The secret with which it authenticates.
    Secret,
}

/// A client, and what it would lose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAccess {
    pub address: SocketAddr,
    /// Its application, if it named one.
    pub app: Option<Name>,
    /// The keys and certificates that it holds, before or after the change.
    pub principals: Vec<Principal>,
    /// Set for a Bolt connection. The caller must check its registrations, which other cores hold.
    pub bolt: Option<ConnectId>,
    /// Set for a lease. Its client may have others, on any node.
    pub lease_client: Option<LeaseClientId>,
    /// The most harmful loss.
    pub loss: Option<AccessLoss>,
    /// The number of losses.
    pub loss_count: u64,
}

impl ClientAccess {
    /// A client that loses nothing.
    pub fn new(address: SocketAddr, app: Option<Name>, principals: Vec<Principal>) -> Self {
        Self { address, app, principals, bolt: None, lease_client: None, loss: None, loss_count: 0 }
    }

    /// Records a loss.
    pub fn add(&mut self, loss: AccessLoss) {
        self.loss_count += 1;
        if self.loss.as_ref().is_none_or(|worst| loss < *worst) {
            self.loss = Some(loss);
        }
    }

    /// Records the loss of a grant that the keys `after` do not allow. The connection holds `login` under those keys.
    pub fn check(&mut self, grant: &Grant, after: &Guard, login: Option<&Arc<Principal>>) {
        let adopted = login.and_then(|it| grant.with_login(after, it));
        if !after.still_allows(adopted.as_ref().unwrap_or(grant)) {
            self.add(match grant.permission() {
                Permission::Publish => AccessLoss::Publisher(grant.service().clone()),
                _ => AccessLoss::Subscription(grant.service().clone()),
            });
        }
    }

    /// Records the loss of its credential, if it loses nothing else.
    pub fn check_secret(&mut self, change: &KeyChange) {
        if self.loss.is_none() && change.cuts_off(self.principals.iter()) {
            self.add(AccessLoss::Secret);
        }
    }
}

/// The names of the existing keys among `principals`, or else `anonymous`.
pub fn key_names<'a>(
    guard: &Guard,
    principals: impl IntoIterator<Item = &'a Principal>,
) -> Vec<Name> {
    let names = principals.into_iter().filter_map(|it| guard.key_name(Some(it)));
    let mut names: Vec<Name> = names.map(Name::from).collect();
    names.sort();
    names.dedup();
    if names.is_empty() {
        names.push(Name::from(ANONYMOUS));
    }
    names
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::auth::AccessKey;

    use super::*;
    use crate::access::tests::{caller, guard, key, service};

    /// What the holder of the key `a`, which publishes `shop`, loses through one edit.
    fn loss(before: &Guard, name: &str, next: Option<AccessKey>) -> Option<AccessLoss> {
        let holder = caller("a", 1);
        let grant =
            before.authorize(&holder, Permission::Publish, &service("shop")).expect("allowed");
        let plan = KeyPlan::new(KeyEdits::from([(name.into(), next.map(|it| it.value()))]));
        let change = plan.prepare(before);
        let mut client =
            ClientAccess::new(holder.peer, None, holder.principals().cloned().collect());
        client.check(&grant, &change.after, None);
        client.check_secret(change);
        client.loss
    }

    #[test]
    fn a_client_is_cut_off_only_if_no_remaining_key_covers_it() {
        let all = |born_ms| key(&["*"], &[], born_ms);
        let instance = Some(AccessLoss::Publisher(service("shop")));
        let (open, own) = (guard(&[]), guard(&[("a", all(1))]));
        let both = guard(&[("a", all(1)), (ANONYMOUS, all(1))]);
        let narrow = guard(&[("a", key(&["pay"], &[], 1)), (ANONYMOUS, all(1))]);

        assert_eq!(loss(&open, "b", Some(all(1))), instance);
        assert_eq!(loss(&open, ANONYMOUS, Some(all(1))), None);
        assert_eq!(loss(&own, "a", Some(key(&["pay"], &[], 1))), instance);
        assert_eq!(loss(&own, "a", Some(key(&["shop"], &[], 1))), None);
        assert_eq!(loss(&own, "a", None), instance);
        assert_eq!(loss(&both, ANONYMOUS, None), None);
        assert_eq!(loss(&narrow, ANONYMOUS, None), instance);
        assert_eq!(loss(&both, "a", Some(all(2))), Some(AccessLoss::Secret));
    }
}

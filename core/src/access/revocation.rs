//! A change of the access keys, as the session and the data shard need it to end what it no longer
//! allows.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};

use super::guard::Guard;
use rollcall_protocol::model::caller::Principal;

/// The keys before and after a change.
#[derive(Clone, Debug)]
pub struct KeyChange {
    /// The previous keys.
    pub before: Guard,
    /// The current keys.
    pub after: Guard,
}

impl KeyChange {
    /// Whether the change ends a publisher that awaits its client.
    ///
    /// The ids that an older release stored reveal no owner. They count as keyless, but only a
    /// change that takes the service from keyless clients ends them.
    pub fn ends_publisher(&self, id: &RegisterId, service: &DataInfoId) -> bool {
        let is_allowed = match self.ends_all_secrets(id) {
            true => self.after.allows(None, Permission::Publish, service),
            false => self.after.allows_publisher(id, service),
        };
        !is_allowed && self.before.allows_publisher(id, service) && !self.may_have_login(id)
    }

    /// Whether the owner of a publisher has none of its secrets left. The id does not show which one it has used.
    fn ends_all_secrets(&self, id: &RegisterId) -> bool {
        let (before, after) = (self.before.keys(), self.after.keys());
        let name = id.owner().filter(|it| !it.is_certificate()).and_then(|it| before.name_of(it));
        name.is_some_and(|it| !after.keeps_a_secret(it, before))
    }

    /// Whether the change ends a credential of a client with these principals, so that it must authenticate
    /// again. The removal of a key spares a client that has another, or that may log in without one.
    pub fn cuts_off<'a>(&self, principals: impl Iterator<Item = &'a Principal> + Clone) -> bool {
        let valid = principals.clone().filter(|it| self.after.key_name(Some(it)).is_some());
        let keys = principals.filter(|it| !it.is_certificate());
        keys.filter(|it| self.before.key_name(Some(it)).is_some()).any(|holder| {
            let mut valid = valid.clone();
            match self.after.keys().find(&holder.name) {
                Some(_) => !valid.any(|it| !it.is_certificate() && it.name == holder.name),
                None => valid.next().is_none() && !self.after.keys().is_provisional(&holder.name),
            }
        })
    }

    /// Whether a provisional login may stand behind a publisher. Only its client can show that, so it
    /// keeps its grace period.
    fn may_have_login(&self, id: &RegisterId) -> bool {
        id.owner().is_none() && self.after.keys().has_passwords()
    }
}

/// What the Bolt connections of one core have presented.
#[derive(Debug, Default)]
pub struct BoltPrincipals {
    /// The principals of those that have authenticated.
    pub verified: BTreeMap<ConnectId, Vec<Principal>>,
    /// Those that have registered with a signature that matched no key at the time.
    pub unverified: BTreeSet<ConnectId>,
}

impl FromIterator<(ConnectId, Vec<Principal>)> for BoltPrincipals {
    fn from_iter<I: IntoIterator<Item = (ConnectId, Vec<Principal>)>>(verified: I) -> Self {
        Self { verified: verified.into_iter().collect(), ..Self::default() }
    }
}

/// A change of the keys, with the identities of one core's connections.
#[derive(Debug)]
pub struct Revocation {
    pub change: KeyChange,
    /// The identities of the Bolt connections.
    pub principals: BoltPrincipals,
    /// The open virtual connections. Their table holds their grants and ends them itself.
    pub spared: BTreeSet<ConnectId>,
}

impl Revocation {
    /// Whether the change ends a publisher of a Bolt connection, or of a closed one.
    pub fn ends_publisher(
        &self,
        connect_id: ConnectId,
        id: &RegisterId,
        service: &DataInfoId,
    ) -> bool {
        if connect_id.is_virtual() {
            return self.change.ends_publisher(id, service);
        }
        if !self.principals.verified.contains_key(&connect_id) && self.change.ends_all_secrets(id) {
            return self.change.ends_publisher(id, service);
        }
        !self.allows_publisher(connect_id, id, service)
            && self.may_publish(&self.change.before, connect_id, id, service)
    }

    /// The Bolt connections that the change [cuts off](KeyChange::cuts_off).
    pub fn cut_off_connections(&self) -> impl Iterator<Item = ConnectId> {
        let all = self.principals.verified.iter();
        all.filter(|(_, principals)| self.change.cuts_off(principals.iter())).map(|(&id, _)| id)
    }

    /// Whether a Bolt connection may have this publisher.
    pub fn allows_publisher(
        &self,
        connect_id: ConnectId,
        id: &RegisterId,
        service: &DataInfoId,
    ) -> bool {
        self.may_publish(&self.change.after, connect_id, id, service)
    }

    /// The keys of a connection also cover what it has published before they existed, which
    /// has no owner or belongs to its certificate.
    fn may_publish(
        &self,
        guard: &Guard,
        connect_id: ConnectId,
        id: &RegisterId,
        service: &DataInfoId,
    ) -> bool {
        let mut principals = self.principals.verified.get(&connect_id).into_iter().flatten();
        let owner = id.owner().filter(|it| !it.is_certificate());
        let is_of_owner = |it: &&Principal| {
            !it.is_certificate() && owner.is_some_and(|owner| owner.tag() == it.owner_tag())
        };
        let mut holders = principals.clone().filter(is_of_owner).peekable();
        if holders.peek().is_some() && holders.all(|it| guard.key_name(Some(it)).is_none()) {
            return guard.allows(None, Permission::Publish, service);
        }
        guard.allows_publisher(id, service)
            || id.owner().is_none_or(|it| it.is_certificate())
                && principals.any(|it| guard.allows(Some(it), Permission::Publish, service))
    }

    /// Whether a Bolt connection may subscribe to a service, or to a configuration value.
    pub fn allows_subscriber(
        &self,
        connect_id: ConnectId,
        id: &DataInfoId,
        is_value: bool,
    ) -> bool {
        let guard = &self.change.after;
        let principals = self.principals.verified.get(&connect_id).into_iter().flatten();
        principals.map(Some).chain([None]).any(|principal| {
            if is_value {
                guard.allows_value(principal, id)
            } else {
                guard.allows(principal, Permission::Subscribe, id)
            }
        })
    }
}

//! Roles: named sets of permissions that several keys share.
//!
//! A role is one stored value with its permissions and its members. One commit therefore changes what all
//! its members may do, and no change of a key can alter a binding.
//!
//! Roles are stored in the group of the keys, because every release lets only administrators write to it.
//! A value in another group could have been put there with the role `operate` before an upgrade.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ANONYMOUS, AdminRole, ImportState, Pattern, Permission, STORE_GROUP, UserPatterns};
use crate::shared_map::SharedMap;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{DataInfoId, OwnerTag};

/// The instance id that tells a role from a key in their group.
const STORE_INSTANCE_ID: &str = "ROLE";

/// The patterns of each permission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PatternSet {
    pub publish: Vec<Pattern>,
    pub subscribe: Vec<Pattern>,
    pub read_config: Vec<Pattern>,
    pub write_config: Vec<Pattern>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub propose_config: Vec<Pattern>,
}

impl PatternSet {
    /// Returns the patterns of one permission.
    pub fn of(&self, permission: Permission) -> &[Pattern] {
        match permission {
            Permission::Publish => &self.publish,
            Permission::Subscribe => &self.subscribe,
            Permission::ReadConfig => &self.read_config,
            Permission::WriteConfig => &self.write_config,
            Permission::ProposeConfig => &self.propose_config,
        }
    }

    /// Like [`Self::of`], to change them.
    pub fn of_mut(&mut self, permission: Permission) -> &mut Vec<Pattern> {
        match permission {
            Permission::Publish => &mut self.publish,
            Permission::Subscribe => &mut self.subscribe,
            Permission::ReadConfig => &mut self.read_config,
            Permission::WriteConfig => &mut self.write_config,
            Permission::ProposeConfig => &mut self.propose_config,
        }
    }
}

/// A permission as Nacos writes it. Its translation is stored too, so its meaning never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NacosPermission {
    /// `NAMESPACE:GROUP:TYPE/NAME`.
    pub resource: String,
    /// `r`, `w`, `rw` or [`Self::PROPOSE`].
    pub action: String,
    pub patterns: PatternSet,
}

impl NacosPermission {
    /// The action for proposing drafts. Nacos has none, so its routes neither take nor show it.
    pub const PROPOSE: &str = "p";

    /// Translates a permission, or returns why it has no equivalent. See [`UserPatterns::add`].
    pub fn new(resource: &str, action: &str, is_nacos_3: bool) -> Result<Self, Message> {
        if !["r", "w", "rw"].contains(&action) {
            return Err(message!("permission_action", "the action must be r, w or rw"));
        }
        if resource.contains(char::is_control) {
            return Err(message!(
                "permission_control_character",
                "a resource must have no control character"
            ));
        }
        let mut patterns = UserPatterns::default();
        patterns.add(resource, action, is_nacos_3)?;
        Ok(Self {
            resource: resource.to_owned(),
            action: action.to_owned(),
            patterns: patterns.into(),
        })
    }

    /// Like [`Self::new`], but also takes [`Self::PROPOSE`].
    pub fn with_any_action(
        resource: &str,
        action: &str,
        is_nacos_3: bool,
    ) -> Result<Self, Message> {
        if action != Self::PROPOSE {
            return Self::new(resource, action, is_nacos_3);
        }
        let Self { resource, patterns, .. } = Self::new(resource, "w", is_nacos_3)?;
        if patterns.write_config.is_empty() {
            return Err(message!("permission_drafts", "only config entries have drafts"));
        }
        let patterns = PatternSet { propose_config: patterns.write_config, ..Default::default() };
        Ok(Self { resource, action: action.to_owned(), patterns })
    }

    /// Whether it was made from this resource and action.
    pub fn is(&self, resource: &str, action: &str) -> bool {
        self.resource == resource && self.action == action
    }
}

/// What the members of a role may do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RolePermissions {
    pub patterns: PatternSet,
    pub may: AdminRole,
    pub nacos: Vec<NacosPermission>,
}

impl RolePermissions {
    /// The patterns of one permission, in whichever form they were given.
    pub fn all_patterns(&self, permission: Permission) -> impl Iterator<Item = &Pattern> {
        let translated = self.nacos.iter().flat_map(move |it| it.patterns.of(permission));
        self.patterns.of(permission).iter().chain(translated)
    }
}

/// A role, as stored in the admin settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRole {
    pub permissions: RolePermissions,
    /// The names of the keys that have the role. A name without a key grants nothing, and is removed
    /// before a key gets it.
    pub members: BTreeSet<Box<str>>,
    /// Set for a role of Nacos.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<ImportState>,
}

impl AccessRole {
    /// Returns the id under which the role with this name is stored.
    pub fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, STORE_INSTANCE_ID, STORE_GROUP)
    }

    /// Returns whether a stored value's id is that of a role.
    pub fn is_role_id(id: &DataInfoId) -> bool {
        id.group() == STORE_GROUP && id.instance_id() == STORE_INSTANCE_ID
    }

    /// Returns the role in a stored value, if it is one.
    pub fn from_stored(id: &DataInfoId, value: &str) -> Option<Self> {
        Self::is_role_id(id).then(|| serde_json::from_str(value).ok())?
    }

    /// Returns the role as a stored JSON value.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self).expect("strings always serialize to JSON").into()
    }

    /// The number of patterns that the role adds to keys, which each core keeps in memory.
    pub fn bound_patterns(&self) -> usize {
        let counts = Permission::ALL.map(|it| self.permissions.all_patterns(it).count());
        counts.iter().sum::<usize>().saturating_mul(self.members.len())
    }
}

/// All roles, with an index by member.
#[derive(Clone, Debug, Default)]
pub struct AccessRoles {
    by_name: SharedMap<Arc<str>, Arc<AccessRole>>,
    by_member: SharedMap<Arc<str>, Arc<[Arc<str>]>>,
}

impl AccessRoles {
    /// Replaces a role, or removes it.
    pub(crate) fn set(&mut self, name: &str, role: Option<AccessRole>) {
        let (name, role, none) = (Arc::<str>::from(name), role.map(Arc::new), BTreeSet::new());
        let previous = self.by_name.set(Arc::clone(&name), role.clone());
        let [before, after] =
            [&previous, &role].map(|it| it.as_ref().map_or(&none, |it| &it.members));
        // What all clients may do is stated in one place: the key `anonymous` itself.
        for member in before.symmetric_difference(after).filter(|it| &***it != ANONYMOUS) {
            let mut names = self.by_member.get(&**member).map(|it| it.to_vec()).unwrap_or_default();
            match names.binary_search(&name) {
                Ok(index) => drop(names.remove(index)),
                Err(index) => names.insert(index, Arc::clone(&name)),
            }
            self.by_member.set(Arc::from(&**member), (!names.is_empty()).then(|| names.into()));
        }
    }

    /// The members whose permissions may differ with the `other` roles.
    pub(crate) fn differing_members<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let mut members = Vec::new();
        for name in self.by_name.differing_keys(&other.by_name) {
            match (self.find(name), other.find(name)) {
                (Some(own), Some(theirs)) if own.permissions == theirs.permissions => {
                    members.extend(own.members.symmetric_difference(&theirs.members));
                }
                (own, theirs) => {
                    members.extend(own.into_iter().chain(theirs).flat_map(|it| &it.members))
                }
            }
        }
        members.into_iter().map(|it| &**it).collect()
    }

    pub fn find(&self, name: &str) -> Option<&AccessRole> {
        self.by_name.get(name).map(|role| &**role)
    }

    /// Iterates over all roles, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &AccessRole)> {
        self.by_name.iter().map(|(name, role)| (&**name, &**role))
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The permissions of the roles that list this key.
    pub fn permissions_of(&self, user: &str) -> impl Iterator<Item = &RolePermissions> {
        self.names_of(user).filter_map(|name| Some(&self.find(name)?.permissions))
    }

    /// The keys that share a role with this key which may publish the service. People and their
    /// applications have different keys, so each of them may override the instances of all.
    pub fn team_of(&self, user: &str, service: &DataInfoId) -> BTreeSet<OwnerTag> {
        let roles = self.names_of(user).filter_map(|name| self.find(name));
        let publishing = roles.filter(|role| {
            role.permissions.all_patterns(Permission::Publish).any(|it| it.covers(service))
        });
        publishing.flat_map(|role| &role.members).map(|name| OwnerTag::of(name)).collect()
    }

    /// The names of the roles that list this key, in order.
    pub fn names_of<'a>(&'a self, user: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.by_member.get(user).into_iter().flat_map(|it| it.iter()).map(|name| &**name)
    }
}

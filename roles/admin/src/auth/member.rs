//! What the permissions of a key, as opposed to its admin role, allow on the admin ports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_base::http::reply::ApiError;
use rollcall_core::access::Principal;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{EffectiveKey, Permission, Rights};
use rollcall_meta_core::state::AccessValues;
use rollcall_protocol::message;
use rollcall_protocol::model::names::DataInfoId;

use crate::node::AdminNode;
use crate::peer_query::ServiceScope;

/// The refusal to show the addresses of a service. It does not depend on whether the service exists.
pub(crate) const SUBSCRIBE_DENIED: ApiError = ApiError::Forbidden {
    why: message!(
        "needs_subscribe",
        "permission denied: the instances, subscribers and history of a service need a key or role whose --subscribe matches it, or the read permission (`--may read`); check the namespace"
    ),
};
/// The refusal to change an instance.
pub(crate) const PUBLISH_DENIED: ApiError = ApiError::Forbidden {
    why: message!(
        "needs_publish",
        "permission denied: changing an instance needs a key or role whose --publish matches its service, or the operate permission (`--may operate`); check the namespace"
    ),
};

/// The number of members that are cached.
const CACHED_MEMBERS_MAX: usize = 64;

thread_local! {
    /// All admin requests run on the control executor.
    static CACHE: RefCell<MemberCache> = RefCell::default();
}

/// Recent members. Each request is checked several times, and merging a key's roles takes time for each role.
#[derive(Default)]
struct MemberCache {
    /// The keys and roles that the members were made from. Any change of them empties the cache.
    source: AccessValues,
    by_name: BTreeMap<Box<str>, Member>,
}

impl MemberCache {
    fn find(&mut self, name: &str, meta_state: &MetaState) -> Option<Member> {
        let values = meta_state.access_values();
        if !self.source.is_same_copy(values) {
            *self = Self { source: values.clone(), by_name: BTreeMap::new() };
        }
        if let Some(member) = self.by_name.get(name) {
            return Some(member.clone());
        }
        let member = Member::load(name, meta_state)?;
        if self.by_name.len() >= CACHED_MEMBERS_MAX {
            self.by_name.pop_first();
        }
        self.by_name.insert(name.into(), member.clone());
        Some(member)
    }
}

/// The holder of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub principal: Principal,
    pub services: Arc<ServiceScope>,
    pub(super) key: Arc<EffectiveKey>,
    pub(super) rights: Rights,
}

impl Member {
    pub fn find(name: &str, is_certificate: bool, meta_state: &MetaState) -> Option<Self> {
        let mut member = CACHE.with_borrow_mut(|cache| cache.find(name, meta_state))?;
        if is_certificate {
            member.principal = Principal::certificate(name);
        }
        Some(member)
    }

    fn load(name: &str, meta_state: &MetaState) -> Option<Self> {
        use Permission::{Publish, Subscribe};
        let rights = Rights::find(meta_state, Some(name));
        let key = Arc::clone(rights.named_key()?);
        let principal = Principal::key(name, key.generation());
        let services = ServiceScope::new(rights.patterns(Publish), rights.patterns(Subscribe));
        Some(Self { principal, services: Arc::new(services), key, rights })
    }

    /// Whether it has one of these permissions for some service or entry.
    pub(super) fn has_any(&self, wanted: &[Permission]) -> bool {
        wanted.iter().any(|it| self.rights.has_any(*it))
    }
}

/// Explains why a scoped node would show nothing of a service's addresses.
pub fn check_addresses(node: &dyn AdminNode, service: &DataInfoId) -> Result<(), ApiError> {
    let is_visible = node.scope().is_none_or(|it| it.sees_addresses(service));
    is_visible.then_some(()).ok_or(SUBSCRIBE_DENIED)
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::MetaCommand;
    use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AccessRole, AdminRole};

    use super::*;

    fn put_key(name: &str, subscribe: &str, version: i64) -> MetaCommand {
        let key = AccessKey::new(Vec::new(), vec![subscribe.into()], AdminRole::Nothing, 1);
        MetaCommand::Put { data_info_id: AccessKey::id(name), version, value: key.value() }
    }

    fn put_role(subscribe: &str, member: &str, version: i64) -> MetaCommand {
        let mut role = AccessRole { members: [member.into()].into(), ..AccessRole::default() };
        role.permissions.patterns.subscribe.push(subscribe.into());
        MetaCommand::Put { data_info_id: AccessRole::id("team"), version, value: role.value() }
    }

    #[test]
    fn a_member_is_reused_until_a_key_or_a_role_changes() {
        let mut state = MetaState::default();
        for (command, visible) in [
            (put_key("ann", "a", 1), "a"),
            (put_role("b", "ann", 1), "ab"),
            (put_role("c", "ann", 2), "ac"),
            (put_key(ANONYMOUS, "d", 1), "acd"),
            (put_role("c", "bob", 3), "ad"),
            (put_key("ann", "b", 2), "bd"),
        ] {
            state.apply(command).expect("a newer version");

            let [first, second] =
                [false, true].map(|it| Member::find("ann", it, &state).expect("a key"));
            assert!(Arc::ptr_eq(&first.services, &second.services));
            assert_eq!(first.principal, Principal::key("ann", 1));
            assert_eq!(second.principal, Principal::certificate("ann"));
            for name in ["a", "b", "c", "d"] {
                let is_visible = first.services.sees_addresses(&DataInfoId::new(name, "", ""));
                assert_eq!(is_visible, visible.contains(name), "{name} among {visible}");
            }
        }

        let removal = MetaCommand::Remove { data_info_id: AccessKey::id("ann"), version: 2 };
        state.apply(removal).expect("the stored version");
        assert_eq!(Member::find("ann", false, &state), None);
    }
}

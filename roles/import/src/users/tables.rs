//! Reads the users, bindings and permissions of Nacos, and makes the requests that import them.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_base::admin_api::access::RoleImport;
use rollcall_base::messages::users::NACOS_ADMIN_ROLE;
use rollcall_meta_core::auth::{AdminRole, NacosPermission, UserPatterns};
use serde_json::{Value, json};

use crate::Fallible;
use crate::job::ImportJob;
use crate::response::nacos::{PermissionRow, RoleRow, RowPage, UserRow};
use crate::routes::NacosRoute;
use crate::source::major_and_minor;

/// Nacos stores its LDAP users under this prefix, all with the same published password.
const LDAP_PREFIX: &str = "LDAP_";

/// What Nacos has, as far as it can be copied.
#[derive(Default)]
pub(super) struct UserTables {
    pub(super) users: BTreeMap<String, NacosUser>,
    /// Without the role of the administrators, whose keys hold their permissions themselves.
    pub(super) roles: BTreeMap<String, RoleImport>,
    /// The users that cannot be copied, with the reasons.
    pub(super) user_problems: BTreeMap<String, String>,
    /// The same for the permissions of roles.
    pub(super) role_problems: BTreeMap<String, String>,
}

pub(super) struct NacosUser {
    password_hash: String,
    roles: BTreeSet<String>,
}

impl NacosUser {
    pub(super) fn is_administrator(&self) -> bool {
        self.roles.contains(NACOS_ADMIN_ROLE)
    }
}

impl UserTables {
    pub(super) fn read(job: &ImportJob<'_>) -> Fallible<Self> {
        let users = job.source.get_all::<RowPage<_>>(NacosRoute::Users, &[])?.page_items;
        let bindings = job.source.get_all::<RowPage<_>>(NacosRoute::Roles, &[])?.page_items;
        let permissions =
            job.source.get_all::<RowPage<PermissionRow>>(NacosRoute::Permissions, &[])?;
        let mut permissions = permissions.page_items;
        if grants_services_by_public(job.source.check()?.release()) {
            for row in &mut permissions {
                if let Some(resource) = public_services(&row.resource) {
                    row.resource = resource;
                }
            }
        }
        Ok(Self::new(users, bindings, permissions, job.source.major_version()? >= 3))
    }

    fn new(
        users: Vec<UserRow>,
        bindings: Vec<RoleRow>,
        permissions: Vec<PermissionRow>,
        nacos3: bool,
    ) -> Self {
        let mut tables = Self::default();
        for UserRow { username, password } in users {
            if username.starts_with(LDAP_PREFIX) {
                tables.user_problems.insert(username, "LDAP is not supported".to_owned());
            } else {
                let user =
                    NacosUser { password_hash: password.to_string(), roles: BTreeSet::new() };
                tables.users.insert(username, user);
            }
        }
        // A role exists while it has a binding. Nacos keeps the permissions of a deleted one.
        for RoleRow { role, username } in bindings {
            let user = tables.users.get_mut(&username);
            let is_copied = user.map(|it| it.roles.insert(role.clone())).is_some();
            if role != NACOS_ADMIN_ROLE {
                let empty = || RoleImport { name: role.clone(), nacos3, ..RoleImport::default() };
                let request = tables.roles.entry(role.clone()).or_insert_with(empty);
                request.members.extend(is_copied.then_some(username));
            }
        }
        for PermissionRow { role, resource, action } in permissions {
            // Nacos only looks for these letters.
            let action = String::from_iter("rw".chars().filter(|&it| action.contains(it)));
            let Some(request) = tables.roles.get_mut(&role).filter(|_| !action.is_empty()) else {
                continue;
            };
            if let Err(why) = NacosPermission::new(&resource, &action, nacos3) {
                tables.role_problems.insert(format!("{role}, permission {resource}"), why.into());
            } else {
                request.permissions.insert(format!("{action}:{resource}"));
            }
        }
        tables
    }

    /// The request that imports a user. Its key gets the permissions of the roles that are not `held` as roles.
    pub(super) fn request(&self, name: &str, user: &NacosUser, held: &BTreeSet<&str>) -> Value {
        let mut patterns = UserPatterns::default();
        let flattened = user.roles.iter().filter(|it| !held.contains(it.as_str()));
        let flattened = flattened.filter_map(|it| self.roles.get(it));
        let permissions =
            flattened.flat_map(|role| role.permissions.iter().map(|it| (&**it, role.nacos3)));
        for (text, is_nacos_3) in
            permissions.chain(user.is_administrator().then_some(("rw:*", false)))
        {
            let (action, resource) = text.split_once(':').unwrap_or_default();
            patterns
                .add(resource, action, is_nacos_3)
                .expect("only permissions with a translation are kept");
        }
        let mut request = json!(patterns);
        (request["name"], request["passwordHash"]) = (name.into(), (*user.password_hash).into());
        // As in Nacos, an administrator can take the instances of other users offline.
        if user.is_administrator() {
            request["may"] = json!(AdminRole::Operate);
        }
        request
    }
}

/// Before 2.3, Nacos compares a permission with the namespace that a naming client sends, which is `public` by default.
fn grants_services_by_public(release: &str) -> bool {
    major_and_minor(release).is_some_and(|it| it < (2, 3))
}

/// The services that a resource in `public` covers, as later releases write them. It has never covered the
/// entries of the default namespace.
fn public_services(resource: &str) -> Option<String> {
    let (group, name) = match resource.strip_prefix("public:")? {
        "*" => ("*", "*"),
        rest => match rest.split_once(':')? {
            (group, "*") => (group, "*"),
            (group, typed) => (group, typed.strip_prefix("naming/").or(typed.strip_prefix("*/"))?),
        },
    };
    Some(format!(":{group}:naming/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::sample;

    fn tables() -> UserTables {
        let users = [("root", NACOS_ADMIN_ROLE), ("shop", "apps"), ("LDAP_ann", "apps")];
        let permissions = [("apps", "prod:*:*"), ("apps", "(a):*:*"), ("deleted", "*")];
        UserTables::new(
            users.map(|(name, _)| sample(json!({"username": name, "password": "hash"}))).into(),
            users.map(|(name, role)| sample(json!({"username": name, "role": role}))).into(),
            permissions
                .map(|(role, it)| sample(json!({"role": role, "resource": it, "action": "wr"})))
                .into(),
            false,
        )
    }

    #[test]
    fn only_an_administrator_may_operate_and_an_ldap_user_is_reported() {
        let tables = tables();
        let request = |name| tables.request(name, &tables.users[name], &BTreeSet::new());

        assert_eq!(Vec::from_iter(tables.users.keys()), ["root", "shop"]);
        assert_eq!(request("root")["may"], "operate");
        assert_eq!(request("root")["publish"], json!(["*"]));
        assert_eq!(request("shop").get("may"), None);
        assert_eq!(Vec::from_iter(tables.user_problems.keys()), ["LDAP_ann"]);
    }

    #[test]
    fn before_nacos_2_3_public_stands_for_the_services_of_the_default_namespace() {
        assert_eq!(["2.1.2", "2.2.3", "2.3.0"].map(grants_services_by_public), [true, true, false]);
        for (resource, expected) in [
            ("public:*:*", Some(":*:naming/*")),
            ("public:*", Some(":*:naming/*")),
            ("public:PAY:naming/cart*", Some(":PAY:naming/cart*")),
            ("public:*:*/cart", Some(":*:naming/cart")),
            ("public:*:config/*", None),
            ("publicity:*:*", None),
        ] {
            assert_eq!(public_services(resource).as_deref(), expected);
        }
    }

    #[test]
    fn a_key_has_the_permissions_of_a_role_only_if_the_role_is_not_held() {
        let tables = tables();
        let publish = |held: BTreeSet<&str>| {
            tables.request("shop", &tables.users["shop"], &held)["publish"].take()
        };

        assert_eq!(
            [publish([].into()), publish(["apps"].into())],
            [json!(["*#@#prod"]), json!([])]
        );
        let role = json!({"name": "apps", "permissions": ["rw:prod:*:*"], "members": ["shop"], "nacos3": false, "removed": false});
        assert_eq!(json!(tables.roles), json!({"apps": role}));
        assert_eq!(Vec::from_iter(tables.role_problems.keys()), ["apps, permission (a):*:*"]);
    }
}

//! Checks credentials against the access keys, and decides what a caller may do.

use std::fmt::Display;
use std::sync::Arc;

use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{
    ANONYMOUS, AccessKey, AccessKeys, AdminRole, EffectiveKey, Permission, Proof, Rights,
};
use rollcall_meta_core::config_store::{ConfigCondition, ConfigKey, DEFAULT_NAMESPACE};
use rollcall_protocol::model::names::{
    DEFAULT_INSTANCE_ID, DataInfoId, OwnerTag, RegisterId, RegistrationOwner,
};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::sofa::Credentials;

use super::throttle::{Attempt, GuessTarget, SecretKind};
use crate::limits;
use rollcall_protocol::model::caller::{Caller, Principal};

/// The groups under which nodes store their own records among the configuration values.
const INTERNAL_GROUPS: [&str; 10] = [
    "ACCESS_KEY",
    "CLUSTER_SETTING",
    "DATA_CENTER",
    "DRAINED_NODE",
    "INSTANCE_OVERRIDE",
    "NACOS_IMPORT",
    "NACOS_NAMESPACE",
    "NACOS_PERSISTENT",
    "NACOS_SERVICE",
    "NACOS_SWITCH",
];

/// A client's proof that it holds an access key.
#[derive(Clone, Copy)]
pub enum Credential<'a> {
    /// The key's name and secret.
    Password(&'a str, &'a str),
    /// A token from a Nacos login.
    Token(&'a str),
    /// The signature of a Bolt registration.
    Signature(&'a Credentials<'a>),
}

impl<'a> Credential<'a> {
    /// The name of the key that the credential claims.
    pub fn key_name(self) -> &'a str {
        match self {
            Self::Password(name, _) => name,
            Self::Token(token) => token.split_once(':').map_or("", |(name, _)| name),
            Self::Signature(credentials) => &credentials.access_key,
        }
    }
}

/// The result of checking a credential. The throttle decides whether the caller may learn it.
#[derive(Debug)]
pub struct Verification {
    /// The input of the throttle.
    pub attempt: Attempt,
    /// The key, if the credential is right.
    pub principal: Option<Principal>,
}

/// Proof that a caller had a permission on a service. Only the guard makes one.
#[derive(Clone, Debug)]
pub struct Grant(Arc<GrantedRight>);

#[derive(Debug)]
struct GrantedRight {
    caller: Caller,
    owner: Option<RegistrationOwner>,
    permission: Permission,
    service: DataInfoId,
    /// No change of the keys ends it.
    is_unowned: bool,
}

impl Grant {
    pub(super) fn new(
        caller: &Caller,
        permission: Permission,
        service: &DataInfoId,
        is_unowned: bool,
    ) -> Self {
        Self(Arc::new(GrantedRight {
            caller: caller.clone(),
            owner: caller.principal.as_ref().map(Principal::owner),
            permission,
            service: service.clone(),
            is_unowned,
        }))
    }

    /// This grant with the permissions of `login` too, if no other key stands behind it.
    pub(super) fn with_login(&self, guard: &Guard, login: &Arc<Principal>) -> Option<Self> {
        let caller = self.caller();
        guard.may_adopt(login, [caller.principal.as_ref(), caller.login.as_deref()]).then(|| {
            let caller = Caller { login: Some(Arc::clone(login)), ..caller.clone() };
            Self::new(&caller, self.permission(), self.service(), self.is_unowned())
        })
    }

    /// Who was authorized.
    pub fn caller(&self) -> &Caller {
        &self.0.caller
    }

    pub fn service(&self) -> &DataInfoId {
        &self.0.service
    }

    pub fn permission(&self) -> Permission {
        self.0.permission
    }

    pub(super) fn owner(&self) -> Option<RegistrationOwner> {
        self.0.owner
    }

    /// The tag of the caller's registrations, or `None` if it has no credentials.
    pub fn owner_tag(&self) -> Option<OwnerTag> {
        self.0.owner.map(RegistrationOwner::tag)
    }

    /// Whether it is for a stored instance that an earlier release has accepted.
    pub fn is_unowned(&self) -> bool {
        self.0.is_unowned
    }

    /// The id under which nodes store the publisher that the caller names `id`.
    pub fn scope(&self, id: &RegisterId) -> RegisterId {
        id.scoped_to(self.0.owner)
    }
}

/// A caller's standing toward config entries. Only the guard makes one, and it checks the
/// grant against its current keys for each entry, so that all listeners of a request share one.
#[derive(Clone, Debug)]
pub struct ConfigGrant(Arc<ConfigHolder>);

impl ConfigGrant {
    /// Like [`Caller::principals`].
    pub(crate) fn principals(&self) -> impl Iterator<Item = &Principal> {
        self.0.principal.iter().chain(self.0.login.as_deref())
    }

    /// Like [`Grant::with_login`].
    pub(crate) fn with_login(&self, guard: &Guard, login: &Arc<Principal>) -> Option<Self> {
        let holder = &*self.0;
        guard.may_adopt(login, [holder.principal.as_ref(), holder.login.as_deref()]).then(|| {
            Self(Arc::new(ConfigHolder { login: Some(Arc::clone(login)), ..holder.clone() }))
        })
    }
}

#[derive(Clone, Debug)]
struct ConfigHolder {
    principal: Option<Principal>,
    login: Option<Arc<Principal>>,
    /// It has the admin token or an operator certificate, which no change of the keys affects.
    is_administrator: bool,
}

/// The access keys at one point in time, and every decision that depends on them.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    keys: Arc<AccessKeys>,
}

impl Guard {
    /// Creates a guard for these keys.
    pub fn new(keys: AccessKeys) -> Self {
        Self { keys: Arc::new(keys) }
    }

    /// Returns a guard for the keys in `settings`, or `None` if they are the same as this one's.
    pub fn reloaded(&self, settings: &MetaState) -> Option<Self> {
        self.keys.reloaded(settings).map(Self::new)
    }

    /// The access keys.
    pub fn keys(&self) -> &AccessKeys {
        &self.keys
    }

    /// Whether access control is off, so that everybody may publish and subscribe.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.keys.is_disabled()
    }

    /// Checks a credential against the derived secrets. Returns `None` if it has expired or is a stale
    /// token: correct clients send those, so they are not guesses.
    pub fn verify(&self, credential: Credential<'_>, now_ms: u64) -> Option<Verification> {
        let (keys, name) = (&self.keys, self.claimed_name(credential));
        let (born_ms, kind, parts) = match credential {
            Credential::Token(token) if AccessKeys::has_expired(token, now_ms) => return None,
            Credential::Signature(signed) if !AccessKeys::is_timely(signed, now_ms) => return None,
            Credential::Password(_, secret) => {
                (keys.match_secret(name, secret, now_ms), SecretKind::Generated, [name, secret])
            }
            Credential::Token(token) => {
                let born_ms = self.secret_of_token(name, token, now_ms);
                if born_ms.is_none() && AccessKeys::is_plausible(token, now_ms) {
                    return None;
                }
                (born_ms, SecretKind::Token, [token, ""])
            }
            Credential::Signature(signed) => {
                let born_ms = keys.authenticate(signed, now_ms).map(|(_, born_ms)| born_ms);
                (born_ms, SecretKind::Generated, [name, &*signed.signature])
            }
        };
        let principal = keys.find(name).zip(born_ms).map(|(key, born_ms)| {
            Principal::key(name, key.generation()).with_proof(Proof::Secret(born_ms))
        });
        let mut attempt =
            Attempt::new(GuessTarget::of_name(name), parts, principal.is_some().then_some(kind));
        attempt.is_key_missing = keys.find(name).is_none();
        Some(Verification { attempt, principal })
    }

    /// The time of the named key's secret that a token stands for.
    fn secret_of_token(&self, name: &str, token: &str, now_ms: u64) -> Option<u64> {
        if let Some((user, born_ms)) = self.keys.verify_token(token, now_ms) {
            return (user == name).then_some(born_ms);
        }
        let (user, id) = self.keys.read_provisional_token(token, now_ms)?;
        (user == name && self.keys.find(name)?.has_secret(id, now_ms)).then_some(id)
    }

    /// The key that a provisional token stands for, if that key does not exist yet. Otherwise only
    /// [`Self::verify`] decides, because a rotation may have ended the token.
    pub fn provisional_login(&self, token: &str, now_ms: u64) -> Option<Principal> {
        let (name, id) = self.keys.read_provisional_token(token, now_ms)?;
        Some(Principal::provisional(&name, id)).filter(|it| self.key_of(it).is_none())
    }

    /// Whether `login` may stand behind what its connection has registered as these `holders`. A
    /// certificate stands in only until the connection's key exists, and a secret until its successor is presented.
    fn may_adopt(&self, login: &Principal, holders: [Option<&Principal>; 2]) -> bool {
        let is_valid = |it| self.key_name(Some(it)).is_some();
        let mut holders = holders.into_iter().flatten();
        holders.all(|it| {
            it.is_certificate() || it.name == login.name && (!is_valid(it) || is_valid(login))
        })
    }

    /// Whether `principal` holds the key that a credential claims.
    pub fn is_authenticated_as(
        &self,
        principal: Option<&Principal>,
        credential: Credential<'_>,
    ) -> bool {
        let key = principal.filter(|it| it.generation.is_some());
        self.key_name(key) == Some(self.claimed_name(credential))
    }

    /// Whether `principal` has proved the newest secret of the key that a credential claims, so that
    /// checking the credential could change nothing.
    pub fn needs_no_check(
        &self,
        principal: Option<&Principal>,
        credential: Credential<'_>,
    ) -> bool {
        principal.is_some_and(|it| {
            *it.name == *self.claimed_name(credential) && self.has_newest_secret(it)
        })
    }

    /// Whether a principal has authenticated with the newest secret of its key.
    pub fn has_newest_secret(&self, principal: &Principal) -> bool {
        self.key_of(principal).is_some_and(|key| principal.proof == Proof::Secret(key.born_ms))
    }

    fn claimed_name<'a>(&'a self, credential: Credential<'a>) -> &'a str {
        match credential {
            Credential::Token(_) => self.keys.name_in_token(credential.key_name()),
            _ => credential.key_name(),
        }
    }

    /// The principal's key, unless that was removed or replaced by another.
    fn key_of(&self, principal: &Principal) -> Option<&AccessKey> {
        let key = self.keys.find(&principal.name)?;
        principal.generation.is_none_or(|it| key.has_generation(it)).then_some(key)
    }

    /// The name of the principal's key, unless that key or the principal's credential has ended. Every
    /// permission depends on this, so it ends all that a credential has opened.
    pub fn key_name<'a>(&self, principal: Option<&'a Principal>) -> Option<&'a str> {
        let principal = principal?;
        self.keys.key_accepts(self.key_of(principal)?, principal.proof).then_some(&principal.name)
    }

    /// Whether the principal's key exists, but no longer accepts its credential.
    pub fn has_ended(&self, principal: &Principal) -> bool {
        self.key_of(principal).is_some_and(|key| !self.keys.key_accepts(key, principal.proof))
    }

    /// The admin role of the principal's key.
    pub fn admin_role(&self, principal: Option<&Principal>) -> AdminRole {
        let key = self.key_name(principal).and_then(|it| self.keys.find(it));
        key.map_or(AdminRole::Nothing, |key| key.power())
    }

    /// Whether the principal's key, or the anonymous key, has a permission on a service.
    pub fn allows(
        &self,
        principal: Option<&Principal>,
        permission: Permission,
        service: &DataInfoId,
    ) -> bool {
        let name = self.key_name(principal);
        self.keys.allows(name, permission, service)
    }

    fn allows_caller(&self, caller: &Caller, permission: Permission, service: &DataInfoId) -> bool {
        self.allows(caller.principal.as_ref(), permission, service)
            || caller.login.is_some() && self.allows(caller.login.as_deref(), permission, service)
    }

    pub(crate) fn may_publish(&self, caller: &Caller, service: &DataInfoId) -> bool {
        self.allows_caller(caller, Permission::Publish, service)
    }

    /// Whether the owner of a stored registration may publish a service.
    pub fn allows_publisher(&self, id: &RegisterId, service: &DataInfoId) -> bool {
        let name = id.owner().and_then(|owner| self.keys.name_of(owner));
        self.keys.allows(name, Permission::Publish, service)
    }

    /// Whether a principal may subscribe to a configuration value. The nodes' own records need the
    /// same role as on the admin ports.
    pub fn allows_value(&self, principal: Option<&Principal>, id: &DataInfoId) -> bool {
        let is_hidden = !self.is_open()
            && INTERNAL_GROUPS.contains(&id.group())
            && self.admin_role(principal) < AdminRole::Read;
        !is_hidden && self.allows(principal, Permission::Subscribe, id)
    }

    /// Checks the names of a service, and the caller's permission on it.
    pub fn authorize(
        &self,
        caller: &Caller,
        permission: Permission,
        service: &DataInfoId,
    ) -> Result<Grant, Refusal> {
        check_service(service)?;
        if self.allows_caller(caller, permission, service) {
            Ok(Grant::new(caller, permission, service, false))
        } else if caller.is_operator && caller.principal.is_none() {
            Err(admin_token_denied().of("", service))
        } else {
            Err(denied(caller).of(caller.user(), service))
        }
    }

    /// Allows the node to publish a stored instance whose key was never recorded.
    pub fn grant_unowned(caller: &Caller, service: &DataInfoId) -> Grant {
        Grant::new(caller, Permission::Publish, service, true)
    }

    /// Whether a grant is still valid.
    pub fn still_allows(&self, grant: &Grant) -> bool {
        grant.0.is_unowned
            || self.allows_caller(grant.caller(), grant.permission(), grant.service())
    }

    /// Checks that a grant is still valid, and is for this permission.
    pub fn check(&self, grant: &Grant, permission: Permission) -> Result<(), Refusal> {
        let is_valid = grant.permission() == permission && self.still_allows(grant);
        is_valid.then_some(()).ok_or_else(|| denied(grant.caller()))
    }

    /// Checks that a caller may ask for something that names no service: it has a key, or clients
    /// without one have some permission.
    pub fn authorize_listing(&self, caller: &Caller) -> Result<(), Refusal> {
        let has_key = self.key_name(caller.principal.as_ref()).is_some();
        let anonymous = self.keys.find(ANONYMOUS);
        let is_public = anonymous.is_some_and(|it| it.publish.len() + it.subscribe.len() > 0);
        let is_allowed = self.is_open() || caller.is_operator || has_key || is_public;
        is_allowed
            .then_some(())
            .ok_or_else(|| denied(caller).of(caller.user(), &"the list of services"))
    }

    /// Whether a listing shows this service to the caller.
    pub fn is_visible(&self, caller: &Caller, service: &DataInfoId) -> bool {
        let principal = caller.principal.as_ref();
        caller.is_operator
            || self.allows(principal, Permission::Subscribe, service)
            || self.allows(principal, Permission::Publish, service)
            || self.admin_role(principal) >= AdminRole::Read
    }

    /// Whether the caller has some permission on a service or a config entry in a namespace,
    /// which is given as an instance id.
    pub fn reaches_namespace(&self, caller: &Caller, instance_id: &str) -> bool {
        let (instance_id, namespace) = match instance_id {
            "" | DEFAULT_INSTANCE_ID => (DEFAULT_INSTANCE_ID, DEFAULT_NAMESPACE),
            other => (other, other),
        };
        let rights = self.keys.rights([self.key_name(caller.principal.as_ref()), None]);
        let reaches = |(permission, namespace)| rights.reaches(permission, namespace);
        let spellings = [
            (Permission::Publish, instance_id),
            (Permission::Subscribe, instance_id),
            (Permission::ReadConfig, namespace),
            (Permission::WriteConfig, namespace),
        ];
        self.is_open() || spellings.into_iter().any(reaches)
    }

    /// The grant of a caller that was authenticated with these keys.
    pub fn config_grant(&self, caller: &Caller) -> ConfigGrant {
        // An operator by its key's role, or as a local program, depends on the keys.
        let has_lost_key =
            |it: &Principal| !it.is_certificate() && self.key_name(Some(it)).is_none();
        let is_administrator = caller.is_operator
            && !caller.principal.as_ref().is_some_and(has_lost_key)
            && !self.is_open()
            && self.admin_role(caller.principal.as_ref()) < AdminRole::Operate;
        ConfigGrant(Arc::new(ConfigHolder {
            principal: caller.principal.clone(),
            login: caller.login.clone(),
            is_administrator,
        }))
    }

    /// What a grant allows with these keys.
    #[inline]
    pub fn config_rights(&self, grant: &ConfigGrant) -> Rights<&Arc<EffectiveKey>> {
        if self.is_open() || grant.0.is_administrator {
            return Rights::all_configs();
        }
        let holders = [grant.0.principal.as_ref(), grant.0.login.as_deref()];
        self.keys.rights(holders.map(|it| self.key_name(it)))
    }

    /// Whether a grant has a permission on a config entry.
    pub fn covers_config(
        &self,
        grant: &ConfigGrant,
        permission: Permission,
        key: &ConfigKey,
    ) -> bool {
        self.config_rights(grant).allows(permission, key)
    }

    /// Like [`Self::covers_config`], with the refusal.
    pub fn check_config(
        &self,
        grant: &ConfigGrant,
        permission: Permission,
        key: &ConfigKey,
    ) -> Result<(), Refusal> {
        let is_allowed = self.covers_config(grant, permission, key);
        is_allowed.then_some(()).ok_or_else(|| config_denied(grant, permission, key))
    }

    /// Checks that a grant may write an entry on this condition.
    pub fn check_config_write(
        &self,
        grant: &ConfigGrant,
        key: &ConfigKey,
        condition: &ConfigCondition,
    ) -> Result<(), Refusal> {
        self.check_config(grant, Permission::WriteConfig, key)?;
        let is_allowed = self.config_rights(grant).may_expect(key, condition);
        is_allowed.then_some(()).ok_or_else(|| config_denied(grant, Permission::ReadConfig, key))
    }

    /// Checks that a grant may read some config entries.
    pub fn check_config_listing(&self, grant: &ConfigGrant) -> Result<(), Refusal> {
        self.check_any_config(grant, Permission::ReadConfig)
    }

    /// Checks that a grant has a permission for some config entries.
    pub fn check_any_config(
        &self,
        grant: &ConfigGrant,
        permission: Permission,
    ) -> Result<(), Refusal> {
        let is_allowed = self.config_rights(grant).has_any(permission);
        is_allowed.then_some(()).ok_or_else(|| config_denied(grant, permission, &"entries"))
    }
}

fn config_denied(grant: &ConfigGrant, permission: Permission, what: &dyn Display) -> Refusal {
    let name = grant.0.principal.as_ref().map_or(ANONYMOUS, |it| &it.name);
    let verb = match permission {
        Permission::WriteConfig => "write",
        _ => "read",
    };
    let message = format!(
        "permission denied for {name} to {verb} config {what}; grant access with `rollcall access add-key --{verb}-config`"
    );
    Refusal::new(RefusalKind::Denied, message).of(name, what)
}

fn denied(caller: &Caller) -> Refusal {
    let name = caller.principal.as_ref().map_or(ANONYMOUS, |it| &it.name);
    let message =
        format!("permission denied for {name}; grant access with `rollcall access add-key`");
    Refusal::new(RefusalKind::Denied, message)
}

/// A registration or subscription ends with the key that allowed it, so each needs one.
fn admin_token_denied() -> Refusal {
    let message = format!(
        "permission denied for {ANONYMOUS}; the admin token cannot publish or subscribe, so use an access key from `rollcall access add-key`"
    );
    Refusal::new(RefusalKind::Denied, message)
}

/// Checks the length of a name. `field` is what the error calls it.
pub fn check_name(field: &str, name: &str) -> Result<(), Refusal> {
    let (bytes, limit) = (name.len(), limits::NAME_BYTES_MAX);
    if bytes <= limit {
        return Ok(());
    }
    let message = format!("{field} of {bytes} bytes: limit is {limit}");
    Err(Refusal::new(RefusalKind::Malformed, message))
}

/// Checks the lengths of a service's name, namespace and group.
pub fn check_service(service: &DataInfoId) -> Result<(), Refusal> {
    check_name("service name", service.data_id())?;
    check_name("namespace", service.instance_id())?;
    check_name("group", service.group())
}

#[cfg(test)]
pub(crate) mod tests;

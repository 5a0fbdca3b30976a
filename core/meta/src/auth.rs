//! Access keys: who may publish, subscribe, use config entries and run admin commands. Until
//! the first key exists, everything is allowed.
//!
//! ```text
//! root secret of the nodes ──────┐
//! key name and creation time ────┴─► key secret ──► signs registrations, or is a password
//! ```
//!
//! Key secrets are therefore never stored or sent between nodes. The admin settings hold each key's
//! permissions, and every node derives the secret. A chosen password is stored as a hash.

pub mod closed;
mod effective;
pub mod first_user;
mod imported_password;
mod late_logins;
mod nacos_tokens;
mod password;
mod password_queue;
mod proof;
mod provisional;
mod rights;
mod rotation;
mod secret_change;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hmac::{Hmac, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use crate::MetaState;
use crate::cluster_settings::nacos_tokens_id;
use crate::limits;
use crate::permissions::STORE_GROUP;
use crate::shared_map::SharedMap;
use crate::state::AccessValues;
use imported_password::ImportedPassword;
use rollcall_cluster::link::Secret;
use rollcall_protocol::model::names::{DataInfoId, OwnerTag, RegistrationOwner};
use rollcall_protocol::nacos::credentials::is_issued_token;
use rollcall_protocol::sofa::Credentials;
use rollcall_protocol::sofa::signer::keyed_mac;

pub use crate::permissions::{
    ANONYMOUS, AccessRole, AccessRoles, AdminRole, ImportState, NacosPermission, Pattern,
    PatternSet, Permission, RolePermissions, UserPatterns, encode_agent_name, is_access_id,
};
pub use effective::EffectiveKey;
pub use late_logins::{LateLogins, LoginLink};
pub use nacos_tokens::{NacosTokens, SigningKeyError};
pub use password::{PasswordCache, PasswordClaim, PasswordHash, PasswordMatch};
pub use password_queue::{PasswordJob, PasswordQueue};
pub use proof::Proof;
pub use provisional::{password_id, password_salt};
pub use rights::Rights;
pub use rotation::{KeySecret, TooManySecrets};
pub use secret_change::SecretChange;

/// The derivation label for key secrets. It separates them from other values derived from the root
/// secret.
const SECRET_LABEL: &str = "rollcall access key";
const TOKEN: &str = "token";
/// Precedes a name that a token carries in Base64, because headers and URLs would alter it.
const ENCODED_NAME: char = '~';

/// Each key that a change affects, as an encoded [`EffectiveKey`], or `None` if it removes the key.
pub type KeyEdits = BTreeMap<Box<str>, Option<Arc<str>>>;

/// The name in [`KeyEdits`] that removes the signing key of Nacos. No access key has it.
pub const NACOS_TOKENS_EDIT: &str = "";

/// An access key as stored in the admin settings. [`EffectiveKey`] adds the permissions of its roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// The services that the key may publish.
    pub publish: Vec<Pattern>,
    /// The services that the key may subscribe to.
    pub subscribe: Vec<Pattern>,
    /// The config entries that the key may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_config: Vec<Pattern>,
    /// The config entries that the key may publish and remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub write_config: Vec<Pattern>,
    /// The config entries for which the key may submit drafts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub propose_config: Vec<Pattern>,
    /// The role on the admin ports. Older builds store only `operates`, which means the highest
    /// role.
    #[serde(default)]
    power: Option<AdminRole>,
    #[serde(default)]
    operates: bool,
    /// The time of the creation or the last rotation in Unix milliseconds, which determines the secret.
    /// For a chosen password it is usually the [`password_id`] instead.
    pub born_ms: u64,
    /// The creation time of a key that was rotated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    created_ms: Option<u64>,
    /// Other generations whose clients count as holders of this key, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    aliases: Vec<u64>,
    /// The version at which an earlier key of this name was removed. It is part of the password ids, so that
    /// the tokens of that key stay invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removal_version: Option<i64>,
    /// The hash of a chosen password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_hash: Option<PasswordHash>,
    /// The secrets that rotations have replaced, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    previous: Vec<KeySecret>,
    /// Set for a user of Nacos.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<ImportState>,
    /// Set if the password of that user is not the one of its first import.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    imported_password: Option<ImportedPassword>,
}

impl AccessKey {
    /// Creates a key with these permissions and this creation time in Unix milliseconds.
    pub fn new(
        publish: Vec<Pattern>,
        subscribe: Vec<Pattern>,
        power: AdminRole,
        born_ms: u64,
    ) -> Self {
        Self {
            publish,
            subscribe,
            power: Some(power),
            operates: power == AdminRole::Administer,
            born_ms,
            ..Self::default()
        }
    }

    /// Sets the config entries that the key may read, and those that it may write.
    #[must_use]
    pub fn with_config(self, read_config: Vec<Pattern>, write_config: Vec<Pattern>) -> Self {
        Self { read_config, write_config, ..self }
    }

    /// Tells a key that is about to be created from a removed one with its name.
    pub fn follow_removal(&mut self, settings: &MetaState, name: &str) {
        let removal = settings.provided(&Self::id(name)).filter(|it| it.value.is_none());
        self.removal_version = removal.map(|it| it.version);
    }

    /// Returns whether `earlier` was removed before this key was created.
    pub fn follows_removal_of(&self, earlier: &Self) -> bool {
        self.removal_version > earlier.removal_version
    }

    /// Returns the patterns of one permission.
    pub fn patterns(&self, permission: Permission) -> &[Pattern] {
        match permission {
            Permission::Publish => &self.publish,
            Permission::Subscribe => &self.subscribe,
            Permission::ReadConfig => &self.read_config,
            Permission::WriteConfig => &self.write_config,
            Permission::ProposeConfig => &self.propose_config,
        }
    }

    /// Returns whether the key may use any service or config entry.
    pub fn has_permissions(&self) -> bool {
        Permission::ALL.into_iter().any(|it| !self.patterns(it).is_empty())
    }

    /// Returns the key's role on the admin ports.
    pub fn power(&self) -> AdminRole {
        let legacy_role = || {
            if self.operates { AdminRole::Administer } else { AdminRole::Nothing }
        };
        self.power.unwrap_or_else(legacy_role)
    }

    /// Returns the id under which the key with this name is stored.
    pub fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", STORE_GROUP)
    }

    /// Returns whether a stored value's id is that of a key.
    pub fn is_key_id(id: &DataInfoId) -> bool {
        is_access_id(id) && !AccessRole::is_role_id(id)
    }

    /// Returns the key in a stored value, if it is one.
    pub fn from_stored(id: &DataInfoId, value: &str) -> Option<Self> {
        Self::is_key_id(id).then(|| serde_json::from_str(value).ok())?
    }

    /// Returns the key as a stored JSON value.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self).expect("strings always serialize to JSON").into()
    }

    /// Returns the key with this name.
    pub fn find(settings: &MetaState, name: &str) -> Option<Self> {
        let stored = settings.provided(&Self::id(name))?;
        serde_json::from_str(stored.value.as_deref()?).ok()
    }

    /// Returns whether any key exists.
    pub fn any_exists(settings: &MetaState) -> bool {
        settings.access_values().has_keys()
    }

    /// Returns all keys by name.
    pub fn all(settings: &MetaState) -> BTreeMap<Box<str>, Self> {
        let keys = settings.values_in(STORE_GROUP).filter_map(|(id, value)| {
            let key = Self::from_stored(id, value)?;
            Some((id.data_id().into(), key))
        });
        keys.collect()
    }

    /// Derives the key's secret.
    pub fn secret(&self, root: &Secret, name: &str) -> String {
        derive_secret(root, name, self.born_ms)
    }
}

/// Derives the secret that a key got at this time.
pub fn derive_secret(root: &Secret, name: &str, born_ms: u64) -> String {
    let birth = born_ms.to_le_bytes().to_vec();
    URL_SAFE_NO_PAD.encode(root.derive(SECRET_LABEL, &[name.as_bytes().to_vec(), birth]))
}

/// Returns a stored value as it may leave the nodes: without password hashes and signing keys.
pub fn public_value(id: &DataInfoId, value: &Arc<str>) -> Option<Arc<str>> {
    match AccessKey::from_stored(id, value) {
        Some(mut key) if !key.is_plain() => {
            key.hide_hashes();
            Some(key.value())
        }
        _ => (*id != nacos_tokens_id()).then(|| Arc::clone(value)),
    }
}

/// All access keys with the permissions of their roles, prepared for authentication and authorization.
#[derive(Default)]
pub struct AccessKeys {
    root: Option<Secret>,
    /// Whether a key is required even while none exists.
    is_required: bool,
    /// See [`closed`].
    is_closed: bool,
    /// The version at which each name without a key was last removed.
    removals: SharedMap<Arc<str>, i64>,
    by_name: SharedMap<Arc<str>, Arc<LoadedKey>>,
    /// The latest values that are known to give these keys. It advances even if they stay the same, so
    /// that no reload reads a change twice.
    source: Mutex<AccessValues>,
    /// The owner of each key's registrations, and the key's name.
    by_tag: SharedMap<OwnerTag, (RegistrationOwner, Arc<str>)>,
    /// When each replaced secret ends, with the name of its key.
    ends: SharedMap<(u64, Arc<str>), ()>,
    /// The number of keys that may have a chosen password.
    password_count: usize,
    nacos_tokens: Option<NacosTokens>,
    /// The Unix milliseconds at which proofs are judged.
    now_ms: u64,
    /// When a secret or the acceptance of Nacos tokens ends next, which takes a reload.
    next_end_ms: Option<u64>,
}

struct LoadedKey {
    key: Arc<EffectiveKey>,
    /// Each secret with the MAC that verifies its signatures.
    macs: Vec<(KeySecret, Hmac<Sha256>)>,
    owner: RegistrationOwner,
}

impl AccessKeys {
    /// Creates an empty set. Without `root`, no key can be verified.
    pub fn new(root: Option<Secret>) -> Self {
        Self { root, ..Self::default() }
    }

    /// Creates an empty set that allows nothing without a key.
    pub fn required(root: Option<Secret>) -> Self {
        Self { is_required: true, ..Self::new(root) }
    }

    /// Replaces the keys with those in the admin settings.
    pub fn reload(&mut self, settings: &MetaState) {
        if let Some(reloaded) = self.reloaded(settings) {
            *self = reloaded;
        }
    }

    /// Returns the keys in the admin settings, or `None` if they are the same as these.
    pub fn reloaded(&self, settings: &MetaState) -> Option<Self> {
        self.reloaded_at(settings, self.now_ms)
    }

    /// Like [`Self::reloaded`], without the secrets that have ended by this time.
    ///
    /// Every data core does this after each change, so it reads only the keys that the change affects.
    pub fn reloaded_at(&self, settings: &MetaState, now_ms: u64) -> Option<Self> {
        let (values, source) = (settings.access_values(), self.source().clone());
        let mut next = Self { is_closed: closed::is_closed(settings), ..self.copy(values.clone()) };
        let mut is_same = next.is_closed == self.is_closed && !self.is_outdated(now_ms);
        for name in values.differing_keys(&source) {
            let removals = values.of_key(name).filter(|it| it.value.is_none());
            let removal = removals.map(|it| it.version).max();
            is_same &= next.removals.set(name.into(), removal) == removal;
            let key = EffectiveKey::find_in(values, name);
            if key.as_deref() != self.find(name) {
                is_same = false;
                next.set_key(name, key);
            }
        }
        let nacos_tokens = NacosTokens::find(settings);
        if is_same && nacos_tokens == self.nacos_tokens {
            self.source().clone_from(values);
            return None;
        }
        Some(next.judged_at(nacos_tokens, now_ms))
    }

    /// Returns these keys with the named ones replaced, or removed. The result is a plan, and must not be reloaded.
    #[must_use]
    pub fn edited(&self, edits: &KeyEdits) -> Self {
        let mut next = self.copy(AccessValues::default());
        for (name, value) in edits {
            let key = value.as_deref().and_then(|it| serde_json::from_str(it).ok());
            next.set_key(name, key.map(EffectiveKey::of_merged));
        }
        let nacos_tokens =
            self.nacos_tokens.clone().filter(|_| !edits.contains_key(NACOS_TOKENS_EDIT));
        next.judged_at(nacos_tokens, self.now_ms)
    }

    fn source(&self) -> MutexGuard<'_, AccessValues> {
        self.source.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy that [`Self::judged_at`] completes.
    fn copy(&self, source: AccessValues) -> Self {
        Self {
            root: self.root.clone(),
            removals: self.removals.clone(),
            by_name: self.by_name.clone(),
            source: Mutex::new(source),
            by_tag: self.by_tag.clone(),
            ends: self.ends.clone(),
            nacos_tokens: None,
            ..*self
        }
    }

    fn judged_at(self, nacos_tokens: Option<NacosTokens>, now_ms: u64) -> Self {
        let of_secret =
            self.ends.iter_from(|(at, _)| *at <= now_ms).next().map(|((at, _), ())| *at);
        let of_tokens = nacos_tokens.as_ref().map(|it| it.until_ms).filter(|&it| now_ms < it);
        Self {
            next_end_ms: of_secret.into_iter().chain(of_tokens).min(),
            nacos_tokens,
            now_ms,
            ..self
        }
    }

    /// Replaces a key, or removes it.
    fn set_key(&mut self, name: &str, key: Option<EffectiveKey>) {
        let (loaded, name) = (key.map(|it| self.load(name, it)), Arc::<str>::from(name));
        if let Some(previous) = self.by_name.set(Arc::clone(&name), loaded.clone()) {
            self.password_count -= usize::from(!previous.key.is_plain());
            if self.by_tag.get(&previous.owner.tag()).is_some_and(|(_, it)| *it == name) {
                self.by_tag.set(previous.owner.tag(), None);
            }
            for secret in &previous.key.previous {
                self.ends.set((secret.until_ms, Arc::clone(&name)), None);
            }
        }
        if let Some(loaded) = loaded {
            self.password_count += usize::from(!loaded.key.is_plain());
            for secret in &loaded.key.previous {
                self.ends.set((secret.until_ms, Arc::clone(&name)), Some(()));
            }
            self.by_tag.set(loaded.owner.tag(), Some((loaded.owner, name)));
        }
    }

    fn load(&self, name: &str, key: EffectiveKey) -> Arc<LoadedKey> {
        let macs = key.secrets(0).filter_map(|secret| {
            let mac = keyed_mac(&derive_secret(self.root.as_ref()?, name, secret.born_ms));
            Some((secret, mac))
        });
        let macs = macs.collect();
        let owner = RegistrationOwner::new(name, Some(key.generation()));
        Arc::new(LoadedKey { key: Arc::new(key), macs, owner })
    }

    /// Returns the key with this name.
    pub fn find(&self, name: &str) -> Option<&AccessKey> {
        self.by_name.get(name).map(|loaded| &**loaded.key)
    }

    /// Returns the names of all keys, in order.
    pub fn names(&self) -> Vec<&str> {
        self.by_name.iter().map(|(name, _)| &**name).collect()
    }

    /// Returns the name of the key whose permissions this owner has.
    pub fn name_of(&self, owner: RegistrationOwner) -> Option<&str> {
        let (current, name) = self.by_tag.get(&owner.tag())?;
        let is_alias = || {
            let mut aliases = self.find(name).into_iter().flat_map(|key| &key.aliases);
            aliases.any(|&it| RegistrationOwner::new(name, Some(it)) == owner)
        };
        (owner.is_certificate() || owner == *current || is_alias()).then_some(&**name)
    }

    /// Returns whether access control is off.
    pub fn is_disabled(&self) -> bool {
        self.by_name.is_empty() && !self.is_required && !self.is_closed
    }

    /// Returns whether this key, or the anonymous key, has the permission on the service.
    pub fn allows(
        &self,
        key_name: Option<&str>,
        permission: Permission,
        service: &DataInfoId,
    ) -> bool {
        self.is_disabled() || self.rights([key_name, None]).allows_service(permission, service)
    }

    /// The rights of a caller who holds these keys.
    #[inline]
    pub fn rights(&self, names: [Option<&str>; 2]) -> Rights<&Arc<EffectiveKey>> {
        Rights::of_keys(names, |name| self.by_name.get(name).map(|loaded| &loaded.key))
    }

    /// Returns whether a signature's timestamp is close enough to the current time.
    pub fn is_timely(credentials: &Credentials<'_>, now_ms: u64) -> bool {
        credentials.timestamp.parse().is_ok_and(|signed_ms: u64| {
            now_ms.saturating_add(limits::SIGNATURE_SKEW_MS) >= signed_ms
                && now_ms < signed_ms.saturating_add(limits::SIGNATURE_TTL_MS)
        })
    }

    /// Verifies a registration's credentials, and returns the name of the key that signed them, and the time
    /// of its secret.
    pub fn authenticate(&self, credentials: &Credentials<'_>, now_ms: u64) -> Option<(&str, u64)> {
        if !Self::is_timely(credentials, now_ms) {
            return None;
        }
        let text = [credentials.instance_id.as_bytes(), credentials.timestamp.as_bytes()];
        let signature = STANDARD.decode(credentials.signature.as_bytes()).ok()?;
        self.verify_signature(&credentials.access_key, &text, &signature, now_ms)
    }

    /// Returns the time of the named key's derived secret that `given` is.
    pub fn match_secret(&self, name: &str, given: &str, now_ms: u64) -> Option<u64> {
        // Compare MACs keyed with each secret, so that the comparison takes constant time.
        let proof = keyed_mac(given).chain_update(name.as_bytes()).finalize();
        let verified = self.verify_signature(name, &[name.as_bytes()], &proof.into_bytes(), now_ms);
        verified.map(|(_, born_ms)| born_ms)
    }

    /// Returns whether `password` is the current secret of the named key.
    pub fn has_secret(&self, name: &str, password: &str) -> bool {
        self.find(name).is_some_and(|key| self.match_secret(name, password, 0) == Some(key.born_ms))
    }

    /// Returns whether any key may have a chosen password.
    pub fn has_passwords(&self) -> bool {
        self.password_count > 0
    }

    /// [`AccessKey::password_claim`] for the named key.
    pub fn password_claim(&self, name: &str, given: &str, now_ms: u64) -> Option<PasswordClaim> {
        self.find(name)?.password_claim(self.root.as_ref()?, name, given, now_ms)
    }

    /// Returns which tokens of Nacos are accepted.
    pub fn nacos_tokens(&self) -> Option<&NacosTokens> {
        self.nacos_tokens.as_ref()
    }

    /// Issues a temporary bearer token if `password` is a derived secret of the named key.
    #[cfg(test)]
    fn log_in(&self, name: &str, password: &str, now_ms: u64) -> Option<String> {
        self.issue_token(name, self.match_secret(name, password, now_ms)?, now_ms)
    }

    /// Issues a token to the verified holder of the secret with this time. It does not outlive that secret.
    pub fn issue_token(&self, name: &str, born_ms: u64, now_ms: u64) -> Option<String> {
        let loaded = self.by_name.get(name)?;
        let (_, mac) = loaded.macs.iter().find(|(it, _)| it.born_ms == born_ms)?;
        let ends_ms = now_ms.saturating_add(limits::TOKEN_TTL_MS).to_string();
        let mac = mac.clone().chain_update(TOKEN).chain_update(&ends_ms);
        let proof = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
        let is_safe = |it: u8| it.is_ascii_alphanumeric() || b"-_.".contains(&it);
        Some(if loaded.key.is_plain() || name.bytes().all(is_safe) {
            format!("{name}:{ends_ms}:{proof}")
        } else {
            format!("{ENCODED_NAME}{}:{ends_ms}:{proof}", URL_SAFE_NO_PAD.encode(name))
        })
    }

    /// Returns the name of the key that the first part of a token stands for.
    pub fn name_in_token<'a>(&'a self, part: &'a str) -> &'a str {
        let decoded = || {
            let encoded = part.strip_prefix(ENCODED_NAME).filter(|_| self.find(part).is_none())?;
            let name = String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()?;
            Some(&**self.by_name.get_key_value(&*name)?.0)
        };
        decoded().unwrap_or(part)
    }

    /// Returns whether a login at Nacos or at a node may have returned this token.
    pub fn is_plausible(token: &str, now_ms: u64) -> bool {
        let latest_ms = now_ms.saturating_add(limits::TOKEN_TTL_MS + limits::SIGNATURE_SKEW_MS);
        is_issued_token(token) && (!token.contains(':') || Self::has_expired(token, latest_ms))
    }

    /// Returns whether a bearer token states an expiry that has passed.
    pub fn has_expired(token: &str, now_ms: u64) -> bool {
        let ends_ms = token.rsplit(':').nth(1).and_then(|it| it.parse().ok());
        ends_ms.is_some_and(|ends_ms: u64| ends_ms <= now_ms)
    }

    /// Verifies a bearer token, and returns the name of its key and the time of its secret.
    pub fn verify_token(&self, token: &str, now_ms: u64) -> Option<(&str, u64)> {
        let (rest, proof) = token.rsplit_once(':')?;
        let (name, ends_ms) = rest.rsplit_once(':')?;
        if ends_ms.parse::<u64>().ok()? <= now_ms {
            return None;
        }
        let proof = URL_SAFE_NO_PAD.decode(proof).ok()?;
        let text = [TOKEN.as_bytes(), ends_ms.as_bytes()];
        self.verify_signature(self.name_in_token(name), &text, &proof, now_ms)
    }

    /// Returns the key's name, and the time of the secret that has signed.
    fn verify_signature(
        &self,
        name: &str,
        text: &[&[u8]],
        signature: &[u8],
        now_ms: u64,
    ) -> Option<(&str, u64)> {
        let (name, loaded) = self.by_name.get_key_value(name)?;
        let mut valid = loaded.macs.iter().filter(|(it, _)| now_ms < it.until_ms);
        valid.find_map(|(secret, mac)| {
            let mut mac = mac.clone();
            text.iter().for_each(|part| mac.update(part));
            mac.verify_slice(signature).is_ok().then_some((&**name, secret.born_ms))
        })
    }
}

impl fmt::Debug for AccessKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

#[cfg(test)]
mod tests;

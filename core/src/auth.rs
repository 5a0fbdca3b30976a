//! Access keys: who may publish, subscribe, use configuration entries and run admin commands. While
//! no key exists, everything is allowed.
//!
//! ```text
//! root secret of the nodes ──────┐
//! key name and creation time ────┴─► key secret ──► signs registrations, or is a password
//! ```
//!
//! Key secrets are therefore never stored or sent between nodes. The admin settings hold each key's
//! permissions, and every node derives the secret.

mod admin_role;
mod pattern;
mod signer;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use crate::cluster::link::Secret;
use crate::limits;
use crate::meta::MetaState;
use crate::model::names::{DataInfoId, OwnerTag, RegistrationOwner};
use crate::protocol::sofa::Credentials;

pub use admin_role::AdminRole;
pub use pattern::Pattern;
pub use signer::Signer;

/// The key name for clients without credentials. It can have permissions like any other key.
pub const ANONYMOUS: &str = "anonymous";
/// The group under which keys are stored in the admin settings.
const STORE_GROUP: &str = "ACCESS_KEY";
/// The derivation label for key secrets. It separates them from other values derived from the root
/// secret.
const SECRET_LABEL: &str = "rollcall access key";
const TOKEN: &str = "token";

/// An action on a service or a configuration entry that needs permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Register as a publisher.
    Publish,
    /// Receive the list of publishers.
    Subscribe,
    /// Read a configuration entry, listen to it and see it in lists.
    ReadConfig,
    /// Publish or remove a configuration entry.
    WriteConfig,
}

/// The permissions of an access key, as stored in the admin settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// The services that the key may publish.
    pub publish: Vec<Pattern>,
    /// The services that the key may subscribe to.
    pub subscribe: Vec<Pattern>,
    /// The configuration entries that the key may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_config: Vec<Pattern>,
    /// The configuration entries that the key may publish and remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub write_config: Vec<Pattern>,
    /// The role on the admin ports. Older builds store only `operates`, which means the highest
    /// role.
    #[serde(default)]
    power: Option<AdminRole>,
    #[serde(default)]
    operates: bool,
    /// The creation time in Unix milliseconds. A recreated key therefore has a different secret.
    pub born_ms: u64,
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
            read_config: Vec::new(),
            write_config: Vec::new(),
            power: Some(power),
            operates: power == AdminRole::Administer,
            born_ms,
        }
    }

    /// Sets the configuration entries that the key may read, and those that it may write.
    #[must_use]
    pub fn with_config(self, read_config: Vec<Pattern>, write_config: Vec<Pattern>) -> Self {
        Self {
            read_config,
            write_config,
            ..self
        }
    }

    /// Returns the patterns of one permission.
    pub fn patterns(&self, permission: Permission) -> &[Pattern] {
        match permission {
            Permission::Publish => &self.publish,
            Permission::Subscribe => &self.subscribe,
            Permission::ReadConfig => &self.read_config,
            Permission::WriteConfig => &self.write_config,
        }
    }

    /// Returns the key's role on the admin ports.
    pub fn power(&self) -> AdminRole {
        let legacy_role = || {
            if self.operates {
                AdminRole::Administer
            } else {
                AdminRole::Nothing
            }
        };
        self.power.unwrap_or_else(legacy_role)
    }

    /// Returns the id under which the key with this name is stored.
    pub fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", STORE_GROUP)
    }

    /// Returns whether a stored value's id is that of a key.
    pub fn is_key_id(id: &DataInfoId) -> bool {
        id.group() == STORE_GROUP
    }

    /// Returns the key as a stored JSON value.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self)
            .expect("strings always serialize to JSON")
            .into()
    }

    /// Returns the key with this name.
    pub fn find(settings: &MetaState, name: &str) -> Option<Self> {
        let stored = settings.provided(&Self::id(name))?;
        serde_json::from_str(stored.value.as_deref()?).ok()
    }

    /// Returns whether any key exists.
    pub fn any_exists(settings: &MetaState) -> bool {
        let mut stored = settings.all_provided();
        stored.any(|(id, provided)| Self::is_key_id(id) && provided.value.is_some())
    }

    /// Returns all keys by name.
    pub fn all(settings: &MetaState) -> BTreeMap<Box<str>, Self> {
        let stored = settings.all_provided();
        let stored = stored.filter(|(id, _)| Self::is_key_id(id));
        let keys = stored.filter_map(|(id, provided)| {
            let key = serde_json::from_str(provided.value.as_deref()?).ok()?;
            Some((id.data_id().into(), key))
        });
        keys.collect()
    }

    /// Derives the key's secret.
    pub fn secret(&self, root: &Secret, name: &str) -> String {
        let birth = self.born_ms.to_le_bytes().to_vec();
        URL_SAFE_NO_PAD.encode(root.derive(SECRET_LABEL, &[name.as_bytes().to_vec(), birth]))
    }

    fn allows(&self, permission: Permission, service: &DataInfoId) -> bool {
        let mut patterns = self.patterns(permission).iter();
        patterns.any(|pattern| pattern.covers(service))
    }
}

/// All access keys, prepared for authentication and authorization.
#[derive(Default)]
pub struct AccessKeys {
    root: Option<Secret>,
    /// Whether a key is required even while none exists.
    is_required: bool,
    by_name: BTreeMap<Box<str>, LoadedKey>,
    /// The owner of each key's registrations, and the key's name.
    by_tag: BTreeMap<OwnerTag, (RegistrationOwner, Box<str>)>,
}

struct LoadedKey {
    key: AccessKey,
    /// The MAC keyed with the key's secret, for verifying signatures.
    mac: Option<Hmac<Sha256>>,
}

impl AccessKeys {
    /// Creates an empty set. Without `root`, no key can be verified.
    pub fn new(root: Option<Secret>) -> Self {
        Self {
            root,
            ..Self::default()
        }
    }

    /// Creates an empty set that allows nothing without a key.
    pub fn required(root: Option<Secret>) -> Self {
        Self {
            is_required: true,
            ..Self::new(root)
        }
    }

    /// Replaces the keys with those in the admin settings.
    pub fn reload(&mut self, settings: &MetaState) {
        if let Some(reloaded) = self.reloaded(settings) {
            *self = reloaded;
        }
    }

    /// Returns the keys in the admin settings, or `None` if they are the same as these.
    pub fn reloaded(&self, settings: &MetaState) -> Option<Self> {
        let keys = AccessKey::all(settings);
        let known = self.by_name.iter().map(|(name, it)| (name, &it.key));
        if known.eq(&keys) {
            return None;
        }
        let owners = keys.iter().map(|(name, key)| {
            let owner = RegistrationOwner::new(name, Some(key.born_ms));
            (owner.tag(), (owner, name.clone()))
        });
        let by_tag = owners.collect();
        let loaded = keys.into_iter().map(|(name, key)| {
            let secret = self.root.as_ref().map(|root| key.secret(root, &name));
            let mac = secret.map(|secret| keyed_mac(&secret));
            (name, LoadedKey { key, mac })
        });
        Some(Self {
            root: self.root.clone(),
            is_required: self.is_required,
            by_name: loaded.collect(),
            by_tag,
        })
    }

    /// Returns the key with this name.
    pub fn find(&self, name: &str) -> Option<&AccessKey> {
        self.by_name.get(name).map(|loaded| &loaded.key)
    }

    /// Returns the name of the key whose permissions this owner has.
    pub fn name_of(&self, owner: RegistrationOwner) -> Option<&str> {
        let (current, name) = self.by_tag.get(&owner.tag())?;
        (owner.is_certificate() || owner == *current).then_some(&**name)
    }

    /// Returns whether access control is off.
    pub fn is_disabled(&self) -> bool {
        self.by_name.is_empty() && !self.is_required
    }

    /// Returns whether this key, or the anonymous key, has the permission on the service.
    pub fn allows(
        &self,
        key_name: Option<&str>,
        permission: Permission,
        service: &DataInfoId,
    ) -> bool {
        let has = |name| {
            let loaded = self.by_name.get(name);
            loaded.is_some_and(|loaded| loaded.key.allows(permission, service))
        };
        self.is_disabled() || key_name.is_some_and(has) || has(ANONYMOUS)
    }

    /// Returns whether a signature's timestamp is close enough to the current time.
    pub fn is_timely(credentials: &Credentials<'_>, now_ms: u64) -> bool {
        credentials.timestamp.parse().is_ok_and(|signed_ms: u64| {
            now_ms.saturating_add(limits::SIGNATURE_SKEW_MS) >= signed_ms
                && now_ms < signed_ms.saturating_add(limits::SIGNATURE_TTL_MS)
        })
    }

    /// Verifies a registration's credentials, and returns the name of the key that signed them.
    pub fn authenticate(&self, credentials: &Credentials<'_>, now_ms: u64) -> Option<&str> {
        if !Self::is_timely(credentials, now_ms) {
            return None;
        }
        let text = [
            credentials.instance_id.as_bytes(),
            credentials.timestamp.as_bytes(),
        ];
        let signature = STANDARD.decode(credentials.signature.as_bytes()).ok()?;
        self.verify_signature(&credentials.access_key, &text, &signature)
    }

    /// Returns whether `password` is the secret of the named key.
    pub fn has_secret(&self, name: &str, password: &str) -> bool {
        // Compare MACs keyed with each secret, so that the comparison takes constant time.
        let proof = keyed_mac(password).chain_update(name.as_bytes()).finalize();
        let verified = self.verify_signature(name, &[name.as_bytes()], &proof.into_bytes());
        verified.is_some()
    }

    /// Issues a temporary bearer token if `password` is the secret of the named key.
    pub fn log_in(&self, name: &str, password: &str, now_ms: u64) -> Option<String> {
        let loaded = self.by_name.get(name);
        let loaded = loaded.filter(|_| self.has_secret(name, password))?;
        let ends_ms = now_ms.saturating_add(limits::TOKEN_TTL_MS).to_string();
        let mac = loaded.mac.clone()?;
        let mac = mac.chain_update(TOKEN).chain_update(&ends_ms);
        let proof = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
        Some(format!("{name}:{ends_ms}:{proof}"))
    }

    /// Returns whether a bearer token states an expiry that has passed.
    pub fn has_expired(token: &str, now_ms: u64) -> bool {
        let ends_ms = token.rsplit(':').nth(1).and_then(|it| it.parse().ok());
        ends_ms.is_some_and(|ends_ms: u64| ends_ms <= now_ms)
    }

    /// Verifies a bearer token, and returns the name of its key.
    pub fn verify_token(&self, token: &str, now_ms: u64) -> Option<&str> {
        let (rest, proof) = token.rsplit_once(':')?;
        let (name, ends_ms) = rest.rsplit_once(':')?;
        if ends_ms.parse::<u64>().ok()? <= now_ms {
            return None;
        }
        let proof = URL_SAFE_NO_PAD.decode(proof).ok()?;
        self.verify_signature(name, &[TOKEN.as_bytes(), ends_ms.as_bytes()], &proof)
    }

    fn verify_signature(&self, name: &str, text: &[&[u8]], signature: &[u8]) -> Option<&str> {
        let (name, loaded) = self.by_name.get_key_value(name)?;
        let mut mac = loaded.mac.clone()?;
        text.iter().for_each(|part| mac.update(part));
        mac.verify_slice(signature).is_ok().then_some(name)
    }
}

fn keyed_mac(secret: &str) -> Hmac<Sha256> {
    <Hmac<Sha256> as KeyInit>::new_from_slice(secret.as_bytes())
        .expect("HMAC accepts keys of any length")
}

impl fmt::Debug for AccessKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.by_name.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;
    use crate::meta::MetaCommand;

    const NOW: u64 = 1_800_000_000_000;

    fn root() -> Secret {
        Secret::new(b"what only the nodes know").expect("long enough")
    }

    fn key(publish: &[&str], subscribe: &[&str], born_ms: u64) -> AccessKey {
        let patterns = |texts: &[&str]| texts.iter().map(|&text| Pattern::from(text)).collect();
        let [publish, subscribe] = [publish, subscribe].map(patterns);
        AccessKey::new(publish, subscribe, AdminRole::Nothing, born_ms)
    }

    fn keys(all: &[(&str, &AccessKey)]) -> AccessKeys {
        let mut settings = MetaState::default();
        for (name, key) in all {
            let put = MetaCommand::Put {
                data_info_id: AccessKey::id(name),
                version: 1,
                value: key.value(),
            };
            settings.apply(put).expect("there is room");
            assert_eq!(AccessKey::find(&settings, name).as_ref(), Some(*key));
        }
        let mut keys = AccessKeys::new(Some(root()));
        keys.reload(&settings);
        keys
    }

    fn service(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", "")
    }

    fn signed(name: &str, secret: &str, at_ms: u64) -> Credentials<'static> {
        let signer = Signer::new(name, secret);
        let credentials = signer.sign("instance", at_ms);
        Credentials {
            access_key: credentials.access_key.into_owned().into(),
            instance_id: "instance".into(),
            signature: credentials.signature.into_owned().into(),
            timestamp: credentials.timestamp.into_owned().into(),
        }
    }

    #[test]
    fn everything_is_allowed_until_a_key_exists() {
        let (orders, shop) = (service("com.example.orders.Pay"), service("shop"));
        assert!(AccessKeys::new(None).allows(None, Permission::Publish, &shop));
        assert!(!AccessKeys::required(None).allows(None, Permission::Publish, &shop));
        let of_orders = key(&["com.example.orders.*"], &["*"], 1);

        let keys = keys(&[("orders", &of_orders)]);

        let may = |key_name, permission, service| keys.allows(key_name, permission, service);
        assert!(may(Some("orders"), Permission::Publish, &orders));
        assert!(!may(Some("orders"), Permission::Publish, &shop));
        assert!(may(Some("orders"), Permission::Subscribe, &shop));
        for unknown in [None, Some("others"), Some("")] {
            assert!(!may(unknown, Permission::Publish, &orders));
            assert!(!may(unknown, Permission::Subscribe, &orders));
        }
    }

    #[test]
    fn keys_include_the_anonymous_permissions() {
        let (anonymous, one) = (key(&[], &["shop"], 1), key(&["shop"], &[], 1));
        let keys = keys(&[(ANONYMOUS, &anonymous), ("one", &one)]);

        assert!(keys.allows(None, Permission::Subscribe, &service("shop")));
        assert!(!keys.allows(None, Permission::Publish, &service("shop")));
        assert!(keys.allows(Some("one"), Permission::Subscribe, &service("shop")));
    }

    #[test]
    fn config_permissions_are_separate_and_an_older_key_has_none() {
        let stored =
            r#"{"publish":["*"],"subscribe":["*"],"power":"nothing","operates":false,"born_ms":1}"#;
        let older: AccessKey = serde_json::from_str(stored).expect("a key");
        let reader = key(&[], &[], 1).with_config(vec!["*".into()], Vec::new());
        let keys = keys(&[("older", &older), ("reader", &reader)]);

        let may = |name, permission| keys.allows(Some(name), permission, &service("app.yml"));
        assert!(!may("older", Permission::ReadConfig) && !may("older", Permission::WriteConfig));
        assert!(may("reader", Permission::ReadConfig) && !may("reader", Permission::WriteConfig));
        assert!(!may("reader", Permission::Subscribe));
        assert_eq!(&*older.value(), stored);
    }

    #[test]
    fn a_legacy_operator_key_has_the_highest_role() {
        let read = |json: &str| serde_json::from_str::<AccessKey>(json).expect("a key");
        let old = r#"{"publish":[],"subscribe":[],"operates":true,"born_ms":1}"#;

        assert_eq!(read(old).power(), AdminRole::Administer);
        assert_eq!(
            read(&old.replace("true", "false")).power(),
            AdminRole::Nothing
        );
        for power in AdminRole::ALL {
            let key = AccessKey::new(Vec::new(), Vec::new(), power, 1);
            assert_eq!(read(&key.value()).power(), power);
        }
    }

    #[test]
    fn a_signature_is_valid_only_for_its_key_and_time() {
        let (one, other) = (key(&["*"], &[], 1), key(&["*"], &[], 2));
        let keys = keys(&[("one", &one), ("other", &other)]);
        let secret = one.secret(&root(), "one");
        let good = signed("one", &secret, NOW);
        assert_eq!(keys.authenticate(&good, NOW), Some("one"));

        // Clients sign for the current five-minute window, and clocks differ.
        for (now, is_good) in [
            (NOW + 9 * 60_000, true),
            (NOW + 10 * 60_000, false),
            (NOW - 5 * 60_000, true),
            (NOW - 5 * 60_000 - 1, false),
        ] {
            assert_eq!(keys.authenticate(&good, now).is_some(), is_good, "{now}");
        }
        let changed = |change: fn(&mut Credentials<'_>)| {
            let mut credentials = good.clone();
            change(&mut credentials);
            keys.authenticate(&credentials, NOW)
        };
        assert_eq!(changed(|it| it.access_key = "other".into()), None);
        assert_eq!(changed(|it| it.instance_id = "another".into()), None);
        assert_eq!(
            changed(|it| it.timestamp = (NOW + 1).to_string().into()),
            None
        );
        assert_eq!(changed(|it| it.signature = Cow::Borrowed("")), None);
        assert_eq!(
            changed(|it| it.signature = Cow::Borrowed("no base64!")),
            None
        );
        // A recreated key has a different secret.
        let stale = other.secret(&root(), "one");
        assert_eq!(keys.authenticate(&signed("one", &stale, NOW), NOW), None);
    }

    #[test]
    fn a_password_yields_a_token_that_expires() {
        let one = key(&["*"], &[], 1);
        let keys = keys(&[("one", &one), (ANONYMOUS, &key(&[], &["*"], 1))]);
        let secret = one.secret(&root(), "one");
        assert_eq!(keys.log_in("one", "guess", NOW), None);
        assert_eq!(keys.log_in("two", &secret, NOW), None);

        let token = keys.log_in("one", &secret, NOW).expect("the right one");

        assert_eq!(keys.verify_token(&token, NOW), Some("one"));
        assert_eq!(keys.verify_token(&token, NOW + limits::TOKEN_TTL_MS), None);
        for forged in [
            token.replace("one", ANONYMOUS),
            token.replace(":1800", ":1900"),
            token[..token.len() - 1].to_owned(),
            "one".to_owned(),
            String::new(),
        ] {
            assert_eq!(keys.verify_token(&forged, NOW), None, "{forged}");
        }
        assert!(!format!("{keys:?}").contains(&secret));
    }

    #[test]
    fn secrets_and_tokens_are_as_specified() {
        let shop = key(&["*"], &[], 7);
        let token = "shop:1800000001000:7kCzBzvqBrU_tlMz6JbuoobRWq3rtEYf7A7mdY2_js8";

        assert_eq!(
            shop.secret(&root(), "shop"),
            "HrVqTeEfaCj8rhnPDTb_ZyJ0y-R8_IDt-hkHGQlVpiQ"
        );
        assert_eq!(
            shop.secret(&root().hardened("prod"), "shop"),
            "FRLLDWTDQTIQ602zWiRI9p_BA4cZkhCEXheY5AtkviQ"
        );
        assert_eq!(
            keys(&[("shop", &shop)]).verify_token(token, NOW),
            Some("shop")
        );
    }
}

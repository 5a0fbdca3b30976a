//! Access keys: who may publish, subscribe and run admin commands. While no key exists, everything
//! is allowed.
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
use crate::model::names::{DataInfoId, Owner};
use crate::protocol::sofa::Credentials;

pub use admin_role::Power;
pub use pattern::Pattern;
pub use signer::Signer;

/// The key name for clients without credentials. It can have permissions like any other key.
pub const ANONYMOUS: &str = "anonymous";
/// The group under which keys are stored in the admin settings.
const STORED: &str = "ACCESS_KEY";
/// The derivation label for key secrets. It separates them from other values derived from the root
/// secret.
const PURPOSE: &str = "rollcall access key";
/// The derivation label for registration owners.
const OWNER: &str = "rollcall owner of registrations";
const TOKEN: &str = "token";

/// An action on a service that needs permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Register as a publisher.
    Publish,
    /// Receive the list of publishers.
    Subscribe,
}

/// The permissions of an access key, as stored in the admin settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The services that the key may publish.
    pub publish: Vec<Pattern>,
    /// The services that the key may subscribe to.
    pub subscribe: Vec<Pattern>,
    /// The role on the admin ports. Older builds store only `operates`, which means the highest
    /// role.
    #[serde(default)]
    power: Option<Power>,
    #[serde(default)]
    operates: bool,
    /// The creation time in Unix milliseconds. A recreated key therefore has a different secret.
    pub born_ms: u64,
}

impl Key {
    /// Creates a key with these permissions and this creation time in Unix milliseconds.
    pub fn new(publish: Vec<Pattern>, subscribe: Vec<Pattern>, power: Power, born_ms: u64) -> Self {
        Self {
            publish,
            subscribe,
            power: Some(power),
            operates: power == Power::Administer,
            born_ms,
        }
    }

    /// Returns the key's role on the admin ports.
    pub fn power(&self) -> Power {
        let of_old = || {
            if self.operates {
                Power::Administer
            } else {
                Power::Nothing
            }
        };
        self.power.unwrap_or_else(of_old)
    }

    /// Returns the id under which the key with this name is stored.
    pub fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", STORED)
    }

    /// Returns whether a stored value's id is that of a key.
    pub fn is_stored_as(id: &DataInfoId) -> bool {
        id.group() == STORED
    }

    /// Returns the key as a stored JSON value.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self).expect("texts").into()
    }

    /// Returns the key with this name.
    pub fn find(operators: &MetaState, name: &str) -> Option<Self> {
        let stored = operators.provided(&Self::id(name))?;
        serde_json::from_str(stored.value.as_deref()?).ok()
    }

    /// Returns whether any key exists.
    pub fn is_any(operators: &MetaState) -> bool {
        let mut stored = operators.all_provided();
        stored.any(|(id, provided)| Self::is_stored_as(id) && provided.value.is_some())
    }

    /// Returns all keys by name.
    pub fn all(operators: &MetaState) -> BTreeMap<Box<str>, Self> {
        let stored = operators.all_provided();
        let stored = stored.filter(|(id, _)| Self::is_stored_as(id));
        let keys = stored.filter_map(|(id, provided)| {
            let key = serde_json::from_str(provided.value.as_deref()?).ok()?;
            Some((id.data_id().into(), key))
        });
        keys.collect()
    }

    /// Derives the key's secret.
    pub fn secret(&self, root: &Secret, name: &str) -> String {
        let birth = self.born_ms.to_le_bytes().to_vec();
        URL_SAFE_NO_PAD.encode(root.derive(PURPOSE, &[name.as_bytes().to_vec(), birth]))
    }

    fn has(&self, right: Right, service: &DataInfoId) -> bool {
        let patterns = match right {
            Right::Publish => &self.publish,
            Right::Subscribe => &self.subscribe,
        };
        patterns.iter().any(|pattern| pattern.covers(service))
    }

    /// Returns whether this key certainly allows everything that `other` allows.
    fn allows_all_of(&self, other: &Self) -> bool {
        let all = Pattern::from("*");
        let both = [
            (&self.publish, &other.publish),
            (&self.subscribe, &other.subscribe),
        ];
        both.iter().all(|(now, before)| {
            now.contains(&all) || before.iter().all(|pattern| now.contains(pattern))
        })
    }
}

/// The permissions that a client lost when the keys changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The client has the same permissions, or more.
    Nothing,
    /// The client lost some permissions.
    Something,
    /// The client lost some permissions, and may not publish at all.
    Publishing,
}

/// All access keys, prepared for authentication and authorization.
#[derive(Default)]
pub struct Keys {
    root: Option<Secret>,
    /// Whether a key is required even while none exists.
    are_demanded: bool,
    held: BTreeMap<Box<str>, Held>,
}

struct Held {
    key: Key,
    /// The MAC keyed with the key's secret, for verifying signatures.
    mac: Option<Hmac<Sha256>>,
}

impl Keys {
    /// Creates an empty set. Without `root`, no key can be verified.
    pub fn new(root: Option<Secret>) -> Self {
        Self {
            root,
            are_demanded: false,
            held: BTreeMap::new(),
        }
    }

    /// Creates an empty set that allows nothing without a key.
    pub fn demanded(root: Option<Secret>) -> Self {
        Self {
            are_demanded: true,
            ..Self::new(root)
        }
    }

    /// Replaces the keys with those in the admin settings, and returns the previous keys.
    pub fn read(&mut self, operators: &MetaState) -> Self {
        let keys = Key::all(operators).into_iter();
        let root = self.root.as_ref();
        let held = keys.map(|(name, key)| {
            let secret = root.map(|root| key.secret(root, &name));
            let mac = secret.map(|secret| signer(&secret));
            (name, Held { key, mac })
        });
        let former = std::mem::replace(&mut self.held, held.collect());
        Self {
            root: None,
            are_demanded: self.are_demanded,
            held: former,
        }
    }

    /// Returns the registration owner for the key or certificate with this name, or `None` if the
    /// nodes share no secret.
    pub fn owner(&self, name: &str) -> Option<Owner> {
        let known_by = self.root.as_ref()?.derive(OWNER, &[name.into()]);
        let (first, _) = known_by.split_first_chunk()?;
        Some(Owner(u128::from_le_bytes(*first)))
    }

    /// Returns the permissions of a key, combined with the anonymous permissions.
    fn rights_of(&self, who: Option<&str>) -> Key {
        if self.are_none() {
            return Key {
                publish: vec![Pattern::from("*")],
                subscribe: vec![Pattern::from("*")],
                ..Key::default()
            };
        }
        let held = who.into_iter().chain([ANONYMOUS]);
        let held = held.filter_map(|name| self.held.get(name));
        held.fold(Key::default(), |mut all, held| {
            all.publish.extend_from_slice(&held.key.publish);
            all.subscribe.extend_from_slice(&held.key.subscribe);
            all
        })
    }

    /// Returns what a key has lost compared with the `former` keys.
    pub fn loss(&self, former: &Self, who: Option<&str>) -> Loss {
        let (now, before) = (self.rights_of(who), former.rights_of(who));
        if now.allows_all_of(&before) {
            Loss::Nothing
        } else if now.publish.is_empty() {
            Loss::Publishing
        } else {
            Loss::Something
        }
    }

    /// Returns whether access control is off.
    pub fn are_none(&self) -> bool {
        self.held.is_empty() && !self.are_demanded
    }

    /// Returns whether this key, or the anonymous key, has the permission on the service.
    pub fn may(&self, who: Option<&str>, right: Right, service: &DataInfoId) -> bool {
        let has = |name| {
            let held = self.held.get(name);
            held.is_some_and(|held| held.key.has(right, service))
        };
        self.are_none() || who.is_some_and(has) || has(ANONYMOUS)
    }

    /// Verifies a registration's credentials, and returns the name of the key that signed them.
    pub fn who(&self, shown: &Credentials<'_>, now_ms: u64) -> Option<&str> {
        let signed_ms: u64 = shown.timestamp.parse().ok()?;
        let is_near = now_ms.saturating_add(limits::SIGNATURE_AHEAD_MS) >= signed_ms
            && now_ms < signed_ms.saturating_add(limits::SIGNATURE_LASTS_MS);
        if !is_near {
            return None;
        }
        let text = [shown.instance_id.as_bytes(), shown.timestamp.as_bytes()];
        let signature = STANDARD.decode(shown.signature.as_bytes()).ok()?;
        self.signed(&shown.access_key, &text, &signature)
    }

    /// Issues a temporary bearer token if `password` is the secret of the named key.
    pub fn log_in(&self, name: &str, password: &str, now_ms: u64) -> Option<String> {
        let (name, held) = self.held.get_key_value(name)?;
        // Compare MACs keyed with each secret, so that the comparison takes constant time.
        let proof = signer(password).chain_update(name.as_bytes()).finalize();
        self.signed(name, &[name.as_bytes()], &proof.into_bytes())?;
        let ends_ms = now_ms.saturating_add(limits::TOKEN_LASTS_MS).to_string();
        let mac = held.mac.clone()?;
        let mac = mac.chain_update(TOKEN).chain_update(&ends_ms);
        let proof = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
        Some(format!("{name}:{ends_ms}:{proof}"))
    }

    /// Verifies a bearer token, and returns the name of its key.
    pub fn bearer(&self, token: &str, now_ms: u64) -> Option<&str> {
        let (rest, proof) = token.rsplit_once(':')?;
        let (name, ends_ms) = rest.rsplit_once(':')?;
        if ends_ms.parse::<u64>().ok()? <= now_ms {
            return None;
        }
        let proof = URL_SAFE_NO_PAD.decode(proof).ok()?;
        self.signed(name, &[TOKEN.as_bytes(), ends_ms.as_bytes()], &proof)
    }

    fn signed(&self, name: &str, text: &[&[u8]], signature: &[u8]) -> Option<&str> {
        let (name, held) = self.held.get_key_value(name)?;
        let mut mac = held.mac.clone()?;
        text.iter().for_each(|part| mac.update(part));
        mac.verify_slice(signature).is_ok().then_some(name)
    }
}

fn signer(secret: &str) -> Hmac<Sha256> {
    <Hmac<Sha256> as KeyInit>::new_from_slice(secret.as_bytes())
        .expect("a key of any length will do")
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.held.keys()).finish()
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

    fn key(publish: &[&str], subscribe: &[&str], born_ms: u64) -> Key {
        let patterns = |texts: &[&str]| texts.iter().map(|&text| Pattern::from(text)).collect();
        let [publish, subscribe] = [publish, subscribe].map(patterns);
        Key::new(publish, subscribe, Power::Nothing, born_ms)
    }

    fn keys(all: &[(&str, &Key)]) -> Keys {
        let mut operators = MetaState::default();
        for (name, key) in all {
            let put = MetaCommand::Put {
                data_info_id: Key::id(name),
                version: 1,
                value: key.value(),
            };
            operators.apply(put).expect("there is room");
            assert_eq!(Key::find(&operators, name).as_ref(), Some(*key));
        }
        let mut keys = Keys::new(Some(root()));
        keys.read(&operators);
        keys
    }

    fn service(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", "")
    }

    fn signed(name: &str, secret: &str, at_ms: u64) -> Credentials<'static> {
        let signer = Signer::new(name, secret);
        let shown = signer.sign("instance", at_ms);
        Credentials {
            access_key: shown.access_key.into_owned().into(),
            instance_id: "instance".into(),
            signature: shown.signature.into_owned().into(),
            timestamp: shown.timestamp.into_owned().into(),
        }
    }

    #[test]
    fn without_a_key_everybody_may_and_with_one_only_whom_it_covers() {
        let (orders, shop) = (service("com.example.orders.Pay"), service("shop"));
        assert!(Keys::new(None).may(None, Right::Publish, &shop));
        assert!(!Keys::demanded(None).may(None, Right::Publish, &shop));
        let of_orders = key(&["com.example.orders.*"], &["*"], 1);

        let keys = keys(&[("orders", &of_orders)]);

        let may = |who, right, service| keys.may(who, right, service);
        assert!(may(Some("orders"), Right::Publish, &orders));
        assert!(!may(Some("orders"), Right::Publish, &shop));
        assert!(may(Some("orders"), Right::Subscribe, &shop));
        for stranger in [None, Some("others"), Some("")] {
            assert!(!may(stranger, Right::Publish, &orders));
            assert!(!may(stranger, Right::Subscribe, &orders));
        }
    }

    #[test]
    fn what_anybody_may_so_may_whoever_has_a_key() {
        let (nobodys, one) = (key(&[], &["shop"], 1), key(&["shop"], &[], 1));
        let keys = keys(&[(ANONYMOUS, &nobodys), ("one", &one)]);

        assert!(keys.may(None, Right::Subscribe, &service("shop")));
        assert!(!keys.may(None, Right::Publish, &service("shop")));
        assert!(keys.may(Some("one"), Right::Subscribe, &service("shop")));
    }

    #[test]
    fn a_key_that_gave_orders_before_there_were_powers_has_the_highest() {
        let read = |json: &str| serde_json::from_str::<Key>(json).expect("a key");
        let old = r#"{"publish":[],"subscribe":[],"operates":true,"born_ms":1}"#;

        assert_eq!(read(old).power(), Power::Administer);
        assert_eq!(read(&old.replace("true", "false")).power(), Power::Nothing);
        for power in Power::ALL {
            let key = Key::new(Vec::new(), Vec::new(), power, 1);
            assert_eq!(read(&key.value()).power(), power);
        }
    }

    #[test]
    fn only_who_loses_a_right_is_told_to_lose_it() {
        let (all, none) = (key(&["*"], &["*"], 1), Keys::new(None));
        let (sees, orders) = (key(&[], &["*"], 1), key(&["orders"], &["*"], 1));
        let open = keys(&[(ANONYMOUS, &all)]);
        let closed = keys(&[(ANONYMOUS, &sees), ("orders", &orders)]);
        let without = keys(&[(ANONYMOUS, &sees)]);

        for (from, to, who, loss) in [
            // Adding a first key that allows everything loses nothing, and neither does removing
            // the last key.
            (&none, &open, None, Loss::Nothing),
            (&open, &none, Some("orders"), Loss::Nothing),
            (&open, &closed, None, Loss::Publishing),
            (&open, &closed, Some("orders"), Loss::Something),
            (&closed, &closed, Some("orders"), Loss::Nothing),
            (&closed, &without, Some("orders"), Loss::Publishing),
            (&closed, &without, None, Loss::Nothing),
            (&without, &closed, Some("orders"), Loss::Nothing),
        ] {
            assert_eq!(to.loss(from, who), loss, "{from:?} to {to:?}: {who:?}");
        }
    }

    #[test]
    fn a_signature_counts_for_its_key_and_its_time_alone() {
        let (one, other) = (key(&["*"], &[], 1), key(&["*"], &[], 2));
        let keys = keys(&[("one", &one), ("other", &other)]);
        let secret = one.secret(&root(), "one");
        let good = signed("one", &secret, NOW);
        assert_eq!(keys.who(&good, NOW), Some("one"));

        // Clients sign for the current five-minute window, and clocks differ.
        for (now, is_good) in [
            (NOW + 9 * 60_000, true),
            (NOW + 10 * 60_000, false),
            (NOW - 5 * 60_000, true),
            (NOW - 5 * 60_000 - 1, false),
        ] {
            assert_eq!(keys.who(&good, now).is_some(), is_good, "{now}");
        }
        let changed = |change: fn(&mut Credentials<'_>)| {
            let mut shown = good.clone();
            change(&mut shown);
            keys.who(&shown, NOW)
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
        assert_eq!(keys.who(&signed("one", &stale, NOW), NOW), None);
    }

    #[test]
    fn a_password_gives_a_token_that_ends() {
        let one = key(&["*"], &[], 1);
        let keys = keys(&[("one", &one), (ANONYMOUS, &key(&[], &["*"], 1))]);
        let secret = one.secret(&root(), "one");
        assert_eq!(keys.log_in("one", "guess", NOW), None);
        assert_eq!(keys.log_in("two", &secret, NOW), None);

        let token = keys.log_in("one", &secret, NOW).expect("the right one");

        assert_eq!(keys.bearer(&token, NOW), Some("one"));
        assert_eq!(keys.bearer(&token, NOW + limits::TOKEN_LASTS_MS), None);
        for forged in [
            token.replace("one", ANONYMOUS),
            token.replace(":1800", ":1900"),
            token[..token.len() - 1].to_owned(),
            "one".to_owned(),
            String::new(),
        ] {
            assert_eq!(keys.bearer(&forged, NOW), None, "{forged}");
        }
        assert!(!format!("{keys:?}").contains(&secret));
    }
}

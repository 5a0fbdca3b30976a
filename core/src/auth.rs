//! Who may publish, subscribe and give orders, once operators have made keys. As long as there is none, everybody may.
//!
//! ```text
//! what only the nodes know ──┐
//! name and birth of a key ───┴─► its secret ──► signs what a client registers, or is its password
//! ```
//!
//! So no secret is stored or sent between nodes: what operators set says what a key may do, and every node reckons the rest.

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

/// Who shows no key. It can have rights as any other.
pub const ANONYMOUS: &str = "anonymous";
/// The group of all keys among the stored values.
const STORED: &str = "ACCESS_KEY";
/// What a key is reckoned for, so that nothing else that is reckoned from the same secret equals it.
const PURPOSE: &str = "rollcall access key";
/// The same for what its registrations are known by.
const OWNER: &str = "rollcall owner of registrations";
const TOKEN: &str = "token";

/// What somebody wants to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Be listed.
    Publish,
    /// Be told who is.
    Subscribe,
}

/// What a key may do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// What it may publish.
    pub publish: Vec<Pattern>,
    /// What it may subscribe to.
    pub subscribe: Vec<Pattern>,
    /// What it may do on the ports of operators; builds before there was this wrote `operates` where it is the highest.
    #[serde(default)]
    power: Option<Power>,
    #[serde(default)]
    operates: bool,
    /// When it was made, in milliseconds since 1970: one that is made anew has another secret.
    pub born_ms: u64,
}

impl Key {
    /// One that is made at a time in milliseconds since 1970, and may do this.
    pub fn new(publish: Vec<Pattern>, subscribe: Vec<Pattern>, power: Power, born_ms: u64) -> Self {
        Self {
            publish,
            subscribe,
            power: Some(power),
            operates: power == Power::Administer,
            born_ms,
        }
    }

    /// What it may do on the ports of operators.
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

    /// Where the key of this name is stored.
    pub fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", STORED)
    }

    /// Whether a stored value is one.
    pub fn is_stored_as(id: &DataInfoId) -> bool {
        id.group() == STORED
    }

    /// What is stored there.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self).expect("texts").into()
    }

    /// The key of this name.
    pub fn find(operators: &MetaState, name: &str) -> Option<Self> {
        let stored = operators.provided(&Self::id(name))?;
        serde_json::from_str(stored.value.as_deref()?).ok()
    }

    /// Whether there is one.
    pub fn is_any(operators: &MetaState) -> bool {
        let mut stored = operators.all_provided();
        stored.any(|(id, provided)| Self::is_stored_as(id) && provided.value.is_some())
    }

    /// All keys, by their names.
    pub fn all(operators: &MetaState) -> BTreeMap<Box<str>, Self> {
        let stored = operators.all_provided();
        let stored = stored.filter(|(id, _)| Self::is_stored_as(id));
        let keys = stored.filter_map(|(id, provided)| {
            let key = serde_json::from_str(provided.value.as_deref()?).ok()?;
            Some((id.data_id().into(), key))
        });
        keys.collect()
    }

    /// What proves that somebody has it.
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

    /// Whether it is certain that this one lets do all that the other does.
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

/// What somebody may do no more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// All is as it was, or more.
    Nothing,
    /// Some of it.
    Something,
    /// Something, and it may publish nothing at all.
    Publishing,
}

/// All keys, ready to be asked for.
#[derive(Default)]
pub struct Keys {
    root: Option<Secret>,
    /// Nobody may do anything without one, also while there is none.
    are_demanded: bool,
    held: BTreeMap<Box<str>, Held>,
}

struct Held {
    key: Key,
    /// What its secret signs is compared with this.
    mac: Option<Hmac<Sha256>>,
}

impl Keys {
    /// None yet. Without `root` none can be proved.
    pub fn new(root: Option<Secret>) -> Self {
        Self {
            root,
            are_demanded: false,
            held: BTreeMap::new(),
        }
    }

    /// The same where nobody is let in without one.
    pub fn demanded(root: Option<Secret>) -> Self {
        Self {
            are_demanded: true,
            ..Self::new(root)
        }
    }

    /// These are the keys from here on. Gives those before.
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

    /// What stands for whoever has this key, or a certificate of this name; nothing where nodes have nothing in common that nobody else knows.
    pub fn owner(&self, name: &str) -> Option<Owner> {
        let known_by = self.root.as_ref()?.derive(OWNER, &[name.into()]);
        let (first, _) = known_by.split_first_chunk()?;
        Some(Owner(u128::from_le_bytes(*first)))
    }

    /// What `who` may do, with what anybody may.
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

    /// What `who` can do no more that `former` keys let it do.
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

    /// Whether nobody needs one.
    pub fn are_none(&self) -> bool {
        self.held.is_empty() && !self.are_demanded
    }

    /// Whether `who` may do this, or anybody.
    pub fn may(&self, who: Option<&str>, right: Right, service: &DataInfoId) -> bool {
        let has = |name| {
            let held = self.held.get(name);
            held.is_some_and(|held| held.key.has(right, service))
        };
        self.are_none() || who.is_some_and(has) || has(ANONYMOUS)
    }

    /// Whose key it is that signed what a client shows with a registration.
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

    /// What shows for a while that its bearer knew a password: the secret of the key whose name is given.
    pub fn log_in(&self, name: &str, password: &str, now_ms: u64) -> Option<String> {
        let (name, held) = self.held.get_key_value(name)?;
        // Both signed by their own: so the comparison takes the same time wherever they differ.
        let proof = signer(password).chain_update(name.as_bytes()).finalize();
        self.signed(name, &[name.as_bytes()], &proof.into_bytes())?;
        let ends_ms = now_ms.saturating_add(limits::TOKEN_LASTS_MS).to_string();
        let mac = held.mac.clone()?;
        let mac = mac.chain_update(TOKEN).chain_update(&ends_ms);
        let proof = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
        Some(format!("{name}:{ends_ms}:{proof}"))
    }

    /// Who was given this token.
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
            // The first key that lets everybody do everything changes nothing, and so does the last that goes.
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

        // Clients sign for the window of five minutes that they are in, and clocks differ.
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
        // A key that was made anew has another secret.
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

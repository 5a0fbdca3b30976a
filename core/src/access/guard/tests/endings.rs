//! What a credential has opened ends with that credential.

use rollcall_meta_core::auth::{
    ImportState, KeyEdits, NACOS_TOKENS_EDIT, NacosTokens, PasswordHash,
};
use rollcall_meta_core::cluster_settings::nacos_tokens_id;
use rollcall_protocol::model::names::{ConnectId, CoreId};

use super::*;
use crate::access::Revocation;

const HOUR_MS: u64 = 3_600_000;

/// The settings and the guard of a core, which the tests change step by step.
struct Core {
    settings: MetaState,
    guard: Guard,
    version: i64,
}

impl Core {
    fn with_key(key: &AccessKey) -> Self {
        let guard = Guard::new(AccessKeys::new(Some(root())));
        let mut core = Self { settings: MetaState::default(), guard, version: 0 };
        core.put(AccessKey::id("a"), key.value());
        core
    }

    fn put(&mut self, data_info_id: DataInfoId, value: Arc<str>) -> KeyChange {
        self.version += 2;
        let put = MetaCommand::Put { data_info_id, version: self.version, value };
        self.settings.apply(put).expect("there is room");
        self.reload(NOW_MS)
    }

    fn remove(&mut self) -> KeyChange {
        let remove =
            MetaCommand::Remove { data_info_id: AccessKey::id("a"), version: self.version };
        self.settings.apply(remove).expect("it exists");
        self.reload(NOW_MS)
    }

    fn key(&self) -> AccessKey {
        AccessKey::find(&self.settings, "a").expect("it exists")
    }

    fn rotate(&mut self, overlap_ms: u64) -> KeyChange {
        let mut key = self.key();
        key.rotate(None, NOW_MS, NOW_MS + overlap_ms).expect("room");
        self.put(AccessKey::id("a"), key.value())
    }

    fn reload(&mut self, now_ms: u64) -> KeyChange {
        let reloaded = self.guard.keys().reloaded_at(&self.settings, now_ms);
        let after = reloaded.map_or_else(|| self.guard.clone(), Guard::new);
        KeyChange { before: std::mem::replace(&mut self.guard, after.clone()), after }
    }

    fn token(&self) -> String {
        self.guard.keys().issue_token("a", self.key().born_ms, NOW_MS).expect("a root secret")
    }

    fn holder_of(&self, token: &str) -> Option<Principal> {
        self.guard.verify(Credential::Token(token), NOW_MS)?.principal
    }

    fn log_in(&self) -> Principal {
        self.holder_of(&self.token()).expect("a right token")
    }

    fn allows(&self, holder: &Principal) -> bool {
        self.guard.allows(Some(holder), Permission::Publish, &service("shop"))
    }
}

fn hash(password: &str) -> PasswordHash {
    PasswordHash::parse(&format!("$2b$10${}", password.repeat(53))).expect("a hash")
}

fn user(settings: &MetaState, password: &str) -> AccessKey {
    let mut key = key(&["*"], &[], NOW_MS);
    key.follow_removal(settings, "a");
    key.password_hash = Some(hash(password));
    key.identify_password(&root(), None, NOW_MS);
    key
}

#[test]
fn a_secret_ends_with_its_overlap_and_its_successor_stays() {
    let mut core = Core::with_key(&key(&["*"], &[], 1));
    let old = core.log_in();
    assert!(!core.rotate(HOUR_MS).cuts_off([&old].into_iter()));
    let new = core.log_in();
    assert!(!core.guard.keys().is_outdated(NOW_MS + HOUR_MS - 1) && core.allows(&old));
    assert!(core.guard.keys().is_outdated(NOW_MS + HOUR_MS));

    let change = core.reload(NOW_MS + HOUR_MS);

    assert_eq!([core.allows(&old), core.allows(&new)], [false, true]);
    assert!(change.cuts_off([&old].into_iter()) && !change.cuts_off([&old, &new].into_iter()));
    assert!(!core.guard.keys().is_outdated(NOW_MS + 2 * HOUR_MS));
}

#[test]
fn a_grant_passes_to_the_next_secret_but_not_to_a_login_that_stands_for_no_key() {
    let mut core = Core::with_key(&key(&["*"], &[], 1));
    let caller = caller_of(Some(core.log_in()));
    let grant =
        core.guard.authorize(&caller, Permission::Publish, &service("shop")).expect("allowed");
    core.rotate(HOUR_MS);
    assert!(grant.with_login(&core.guard, &Arc::new(Principal::provisional("a", 7))).is_none());
    let adopted = grant.with_login(&core.guard, &Arc::new(core.log_in())).expect("the same key");

    core.reload(NOW_MS + HOUR_MS);

    assert_eq!([&grant, &adopted].map(|it| core.guard.still_allows(it)), [false, true]);
}

#[test]
fn a_linked_login_lasts_as_long_as_the_secret_that_it_has_presented() {
    let mut linked = key(&["*"], &[], NOW_MS - 1);
    assert!(linked.link_login(NOW_MS - 1, 7, NOW_MS - HOUR_MS));
    let (mut core, holder) = (Core::with_key(&linked), Principal::provisional("a", 7));
    assert!(core.allows(&holder), "its token has ended, and its connection has not");

    core.rotate(HOUR_MS);
    assert!(core.allows(&holder));
    core.reload(NOW_MS + HOUR_MS);
    assert!(!core.allows(&holder));
}

#[test]
fn a_user_that_is_created_again_gets_only_the_logins_since_the_removal() {
    let mut core = Core::with_key(&user(&MetaState::default(), "p"));
    let provisional = |core: &Core| {
        let id = core.guard.keys().password_id("a", &hash("p")).expect("a root secret");
        core.guard.keys().issue_provisional_token("a", id, NOW_MS).expect("a root secret")
    };
    let (holder, earlier) = (core.log_in(), [core.token(), provisional(&core)]);
    assert!(earlier.iter().all(|it| core.holder_of(it).is_some()));
    core.remove();
    let later = provisional(&core);

    core.put(AccessKey::id("a"), user(&core.settings, "p").value());

    assert!(!core.allows(&holder) && earlier.iter().all(|it| core.holder_of(it).is_none()));
    assert!(core.allows(&core.holder_of(&later).expect("the same password")));
}

#[test]
fn the_holder_of_a_nacos_token_ends_with_the_signing_key_or_the_imported_password() {
    let start = || {
        let mut imported = key(&["*"], &[], NOW_MS - 1);
        (imported.password_hash, imported.imported) =
            (Some(hash("p")), Some(ImportState::Unchanged));
        let mut core = Core::with_key(&imported);
        let tokens = NacosTokens::new(&"signing key ".repeat(4), NOW_MS + HOUR_MS).expect("a key");
        core.put(nacos_tokens_id(), tokens.value());
        core
    };
    let holder =
        Principal::key("a", NOW_MS - 1).with_proof(Proof::NacosToken { expires_ms: NOW_MS });
    let endings: [fn(&mut Core); 3] = [
        |core| drop(core.reload(NOW_MS + HOUR_MS)),
        |core| drop(core.rotate(0)),
        |core| {
            let edits = KeyEdits::from([(NACOS_TOKENS_EDIT.into(), None)]);
            core.guard = Guard::new(core.guard.keys().edited(&edits));
        },
    ];
    for end in endings {
        let mut core = start();
        assert!(core.allows(&holder));

        end(&mut core);

        assert!(!core.allows(&holder) && core.allows(&core.log_in()));
    }
}

#[test]
fn a_bolt_publisher_ends_with_the_secret_of_its_connection() {
    let mut core = Core::with_key(&key(&["*"], &[], 1));
    let old = core.log_in();
    let id = RegisterId::new("x").scoped_to(Some(old.owner()));
    core.rotate(HOUR_MS);
    let connections = [0, 1, 2].map(|slot| ConnectId { core: CoreId(0), slot, generation: 1 });
    let outcome = |change, held: Vec<Vec<Principal>>| {
        let principals = connections.into_iter().zip(held).collect();
        let revocation = Revocation { change, principals, spared: Default::default() };
        let ended = connections.map(|it| revocation.ends_publisher(it, &id, &service("shop")));
        (ended, Vec::from_iter(revocation.cut_off_connections().map(|it| it.slot)))
    };
    // The third connection is closed, and its publisher is in its grace period.
    let held = vec![vec![old.clone()], vec![old, core.log_in()]];

    assert_eq!(
        outcome(core.reload(NOW_MS + HOUR_MS), held.clone()),
        ([true, false, false], vec![0])
    );
    assert_eq!(outcome(core.rotate(0), held), ([false, true, true], vec![1]));
}

#[test]
fn an_operator_whose_secret_has_ended_is_no_administrator_of_config_entries() {
    let mut core = Core::with_key(&AccessKey::new(Vec::new(), Vec::new(), AdminRole::Operate, 1));
    let caller = Caller { is_operator: true, ..caller_of(Some(core.log_in())) };

    core.rotate(0);

    assert!(core.guard.check_config_listing(&core.guard.config_grant(&caller)).is_err());
}

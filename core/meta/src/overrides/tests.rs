//! Tests of who may change an override, what each registration then shows, and when it ends.

use std::sync::Arc;
use std::time::Duration;

use crate::limits;
use crate::{MetaRefusal, MetaState};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{DataInfoId, OwnerTag, RegisterId, RegistrationOwner};
use rollcall_protocol::model::publisher::{Publisher, Publishers};
use rollcall_protocol::model::version::DatumVersion;

use super::*;

const TEXT: &str = "10.0.0.7:80";
const OFFLINE: &str = "10.0.0.7:80?nacos.enabled=false";

/// One address of one service, with its stored override.
struct Shop {
    settings: MetaState,
    publishers: Publishers,
    version: u64,
    overrides: ServiceOverrides,
    ends: OverrideEnds,
    now: Instant,
}

fn service() -> DataInfoId {
    DataInfoId::new("shop", "", "")
}

fn address() -> InstanceAddress {
    TEXT.parse().unwrap()
}

/// The key with this name, or no key for an empty name.
fn key(name: &str) -> Author {
    match name {
        "" => Author::Anonymous,
        name => Author::Key { name: name.into(), generation: Some(1) },
    }
}

fn id_of(owner: &str) -> RegisterId {
    RegisterId::new("id")
        .scoped_to((!owner.is_empty()).then(|| RegistrationOwner::new(owner, Some(1))))
}

fn enabled(is_enabled: bool) -> OverrideChange {
    OverrideChange { enabled: Some(is_enabled), ..OverrideChange::default() }
}

fn weight(weight: f64) -> OverrideChange {
    OverrideChange { weight: Some(weight), ..OverrideChange::default() }
}

fn pinned(change: OverrideChange) -> OverrideChange {
    OverrideChange { pinned: Some(true), ..change }
}

fn lift() -> OverrideChange {
    OverrideChange { lift: true, ..OverrideChange::default() }
}

impl Shop {
    fn with(owners: &[&str]) -> Self {
        let mut shop = Self {
            settings: MetaState::default(),
            publishers: Publishers::default(),
            version: 1,
            overrides: ServiceOverrides::new(service()),
            ends: OverrideEnds::default(),
            now: Instant::default(),
        };
        owners.iter().for_each(|owner| shop.register(owner, TEXT));
        shop
    }

    fn register(&mut self, owner: &str, text: &str) {
        self.version += 1;
        self.publishers.put(Arc::new(Publisher {
            register_id: id_of(owner),
            registered: Registered(self.version),
            ..Publisher::sample(&[text])
        }));
    }

    fn disconnect(&mut self, owner: &str) -> Option<Arc<Publisher>> {
        self.version += 1;
        self.publishers.remove(&id_of(owner))
    }

    fn deregister(&mut self, owner: &str) {
        let publisher = self.disconnect(owner);
        self.ends.on_deregistered(&self.overrides, &id_of(owner), publisher.as_deref());
    }

    fn stored(&self) -> Override {
        Override::load(&self.settings, &id(&service(), &address()))
    }

    /// Returns whether the change needed a write.
    fn change(&mut self, author: &Author, change: OverrideChange) -> Result<bool, OverrideRefusal> {
        let present = Registration::all_at(&address(), self.publishers.iter().map(Arc::as_ref));
        let next = self.stored().changed(author, &change, &present)?;
        Ok(self.store(&next))
    }

    fn store(&mut self, next: &Override) -> bool {
        let Some(command) = store_command(&self.settings, &id(&service(), &address()), next) else {
            return false;
        };
        self.settings.apply(command).unwrap();
        assert_eq!(self.stored(), *next);
        self.overrides.set(address(), next.clone());
        self.ends.on_changed(&service(), &address(), next);
        true
    }

    /// Commits the endings that are due.
    fn commit_endings(&mut self) {
        while let Some(ending) = self.ends.take_due(self.now).pop() {
            assert!(self.store(&self.stored().ended(&ending)));
        }
    }

    fn review_after(&mut self, time: Duration) {
        self.now = self.now + time;
        let version = DatumVersion::new(self.version);
        self.ends.begin_review();
        self.ends.review(self.now, &self.overrides, version, &self.publishers);
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.review_after(limits::OVERRIDE_REVIEW_INTERVAL);
            self.commit_endings();
        }
    }

    fn shown(&self, owner: &str) -> String {
        let (service, publisher) = (service(), self.publishers.find(&id_of(owner)).unwrap());
        let instance = effective_instances(&self.settings, &service, publisher).next();
        let listed = self.overrides.apply(&[Arc::clone(publisher)], true, usize::MAX);
        let value = instance.unwrap().value;
        assert_eq!(listed.unwrap()[0].boxes, [&*value].into_iter().collect());
        value
    }
}

#[test]
fn an_id_names_its_service_and_address_whatever_they_contain() {
    let address: InstanceAddress = "[::1]:80".parse().unwrap();
    let names = ["", "a", "@@", "@", "%40", "#", "a@@b#%25"];
    for (name, group) in names.iter().flat_map(|a| names.iter().map(move |b| (a, b))) {
        let service = DataInfoId::new(name, "dev", group);

        assert_eq!(target(&id(&service, &address)), Some((service, address.clone())));
    }
    assert_eq!(target(&DataInfoId::new("0::1:80#G@@a", "", STORE_GROUP)), None);
}

#[test]
fn a_value_that_no_node_would_store_is_no_override() {
    let entry = |scope, rest| format!(r#"{{"scope":"{scope}","author":"operator",{rest}}}"#);
    let stored = |entries: &str| Override::parse(&format!(r#"{{"entries":[{entries}]}}"#));
    let valid = entry("all", r#""edits":{"weight":1},"pinned":true"#);

    assert!(stored(&valid).is_some_and(|it| it.is_pinned()));
    for invalid in [
        String::new(),
        format!("{valid},{valid}"),
        entry("all", r#""edits":{"weight":-1}"#),
        entry("keyless", r#""edits":{"weight":1},"pinned":true"#),
    ] {
        assert_eq!(stored(&invalid), None, "{invalid}");
    }
}

#[test]
fn an_unchanged_override_needs_no_write_and_online_leaves_none() {
    for author in [Author::Operator, key("a"), key("")] {
        let mut shop = Shop::with(&[""]);

        assert_eq!(shop.change(&author, enabled(true)), Ok(false));
        assert_eq!(shop.change(&author, enabled(false)), Ok(true));
        assert_eq!(shop.change(&author, enabled(false)), Ok(false));
        assert_eq!(shop.shown(""), OFFLINE);
        assert_eq!(shop.change(&author, enabled(true)), Ok(true));
        assert!(shop.stored().is_empty());
    }
}

#[test]
fn an_instance_that_registered_as_disabled_can_be_enabled() {
    let mut shop = Shop::with(&[]);
    shop.register("a", OFFLINE);

    shop.change(&key("a"), enabled(true)).unwrap();

    assert_eq!(shop.shown("a"), TEXT);
}

#[test]
fn of_two_concurrent_changes_the_second_is_refused() {
    let mut shop = Shop::with(&[""]);
    let present = Registration::all_at(&address(), shop.publishers.iter().map(Arc::as_ref));
    for changes in [[weight(2.0), weight(3.0)], [weight(4.0), lift()], [lift(), weight(5.0)]] {
        let [first, second] = changes.map(|change| {
            let next = shop.stored().changed(&Author::Operator, &change, &present);
            store_command(&shop.settings, &id(&service(), &address()), &next.unwrap()).unwrap()
        });

        shop.settings.apply(first).unwrap();

        let refusal = shop.settings.apply(second);
        assert!(matches!(refusal, Err(MetaRefusal::NotNewer { .. })));
    }
}

#[test]
fn a_key_changes_only_its_own_and_keyless_registrations() {
    let mut shop = Shop::with(&["a", "b", ""]);

    shop.change(&key("a"), enabled(false)).unwrap();
    assert_eq!(["a", "b", ""].map(|it| shop.shown(it)), [OFFLINE, TEXT, OFFLINE]);

    shop.change(&key("b"), lift()).unwrap();
    assert_eq!(["a", "b", ""].map(|it| shop.shown(it)), [OFFLINE, TEXT, TEXT]);

    shop.disconnect("");
    for stranger in ["c", ""] {
        let refusal = shop.change(&key(stranger), lift());
        assert_eq!(refusal, Err(OverrideRefusal::OtherOwner));
    }
}

#[test]
fn a_key_cannot_end_the_operators_override_of_another_key() {
    let attempts: [fn(&mut Shop); 3] = [
        |shop| assert!(shop.change(&key("b"), lift()).is_ok()),
        |shop| assert!(shop.change(&key("b"), enabled(true)).is_ok()),
        |shop| shop.deregister("b"),
    ];
    for (attempt, is_early) in attempts.iter().flat_map(|it| [(it, true), (it, false)]) {
        let mut shop = Shop::with(&["a", "b"][..1 + usize::from(is_early)]);
        shop.change(&Author::Operator, enabled(false)).unwrap();
        shop.disconnect("a");
        shop.register("b", TEXT);

        attempt(&mut shop);
        shop.commit_endings();

        ["a", "b"].iter().for_each(|it| shop.register(it, TEXT));
        assert_eq!(["a", "b"].map(|it| shop.shown(it)), [OFFLINE, TEXT]);
    }
}

#[test]
fn a_pinned_override_yields_only_to_an_operator() {
    let mut shop = Shop::with(&["a"]);
    let refusal = Err(OverrideRefusal::Pinned);
    assert_eq!(shop.change(&key("a"), pinned(enabled(false))), refusal);
    shop.change(&key("a"), enabled(false)).unwrap();

    let pin = pinned(OverrideChange::default());
    shop.change(&Author::Operator, pin).unwrap();

    assert_eq!(shop.change(&key("a"), enabled(true)), refusal);
    assert_eq!(shop.change(&key("a"), lift()), refusal);
    shop.deregister("a");
    shop.wait(200);
    shop.register("b", TEXT);
    assert_eq!(shop.shown("b"), OFFLINE);
    shop.change(&Author::Operator, enabled(true)).unwrap();
    assert!(shop.stored().is_empty());
}

#[test]
fn a_pin_also_binds_a_key_that_had_exempted_itself() {
    let mut shop = Shop::with(&["a", "b"]);
    shop.change(&Author::Operator, enabled(false)).unwrap();
    shop.change(&key("b"), enabled(true)).unwrap();

    let pin = pinned(OverrideChange::default());
    shop.change(&Author::Operator, pin).unwrap();

    assert_eq!(["a", "b"].map(|it| shop.shown(it)), [OFFLINE; 2]);
}

#[test]
fn only_a_pin_overrides_an_instance_that_does_not_exist() {
    let mut shop = Shop::with(&[]);
    for author in [Author::Operator, key("a")] {
        for change in [enabled(false), lift()] {
            assert_eq!(shop.change(&author, change), Err(OverrideRefusal::NoInstance));
        }
    }

    let bare = shop.change(&Author::Operator, pinned(OverrideChange::default()));
    shop.change(&Author::Operator, pinned(enabled(false))).unwrap();

    assert_eq!(bare, Err(OverrideRefusal::NothingToPin));
    shop.register("a", TEXT);
    assert_eq!(shop.shown("a"), OFFLINE);
}

#[test]
fn an_override_can_be_changed_while_its_instance_restarts() {
    for author in [Author::Operator, key("a")] {
        let mut shop = Shop::with(&["a"]);
        shop.change(&Author::Operator, enabled(false)).unwrap();
        shop.disconnect("a");

        assert_eq!(shop.change(&author, enabled(true)), Ok(true));

        assert!(shop.stored().is_empty());
    }
}

#[test]
fn weights_metadata_and_owners_are_bounded() {
    let owners: Vec<_> = (0..=limits::OVERRIDE_OWNERS_MAX).map(|it| it.to_string()).collect();
    let mut shop = Shop::with(&owners.iter().map(String::as_str).collect::<Vec<_>>());
    let half = |name: &str| OverrideChange {
        metadata: [(name.into(), Some("x".repeat(limits::OVERRIDE_METADATA_BYTES_MAX / 2)))].into(),
        ..OverrideChange::default()
    };

    for invalid in [-1.0, 10_001.0, f64::NAN, f64::INFINITY] {
        let refusal = shop.change(&key("0"), weight(invalid));
        assert_eq!(refusal, Err(OverrideRefusal::InvalidWeight));
    }
    shop.change(&key("0"), weight(1e-300)).unwrap();
    assert_eq!(shop.shown("0"), "10.0.0.7:80?weight=0.000001");
    shop.change(&key("0"), half("a")).unwrap();
    let refusal = shop.change(&key("0"), half("b"));
    assert!(matches!(refusal, Err(OverrideRefusal::MetadataTooLarge(_))));
    let results: Vec<_> = owners.iter().map(|it| shop.change(&key(it), weight(2.0))).collect();
    assert_eq!(results.last(), Some(&Err(OverrideRefusal::TooManyOwners)));
    assert_eq!(shop.change(&Author::Operator, enabled(false)), Ok(true));
}

#[test]
fn an_override_ends_a_minute_after_its_instance_was_last_listed() {
    for author in [Author::Operator, key("a")] {
        let mut shop = Shop::with(&["a"]);
        shop.change(&author, enabled(false)).unwrap();
        shop.wait(100);
        shop.disconnect("a");
        shop.wait(59);
        shop.register("a", TEXT);
        shop.wait(1);

        shop.disconnect("a");
        shop.wait(60);
        assert!(!shop.stored().is_empty());
        shop.wait(1);
        assert!(shop.stored().is_empty());
    }
}

#[test]
fn a_stall_or_a_failover_does_not_count_as_absence() {
    let mut shop = Shop::with(&["a"]);
    shop.change(&key("a"), enabled(false)).unwrap();
    shop.disconnect("a");
    shop.wait(50);

    shop.review_after(Duration::from_secs(3_600));
    shop.wait(1);
    shop.ends.forget(&service());
    shop.wait(60);

    assert!(!shop.stored().is_empty());
}

#[test]
fn an_ending_is_repeated_until_the_instance_returns() {
    let mut shop = Shop::with(&["a"]);
    shop.change(&key("a"), enabled(false)).unwrap();
    shop.disconnect("a");
    shop.wait(60);
    let requests = |shop: &mut Shop, time| {
        shop.review_after(time);
        shop.ends.take_due(shop.now).len()
    };

    assert_eq!(requests(&mut shop, limits::OVERRIDE_REVIEW_INTERVAL), 1);
    assert_eq!(requests(&mut shop, limits::OVERRIDE_REVIEW_INTERVAL), 0);
    assert_eq!(requests(&mut shop, limits::OVERRIDE_END_RETRY), 1);
    shop.register("a", TEXT);
    assert_eq!(requests(&mut shop, limits::OVERRIDE_END_RETRY), 0);
}

#[test]
fn a_deregistration_ends_the_override_also_where_the_publisher_is_unknown() {
    for (author, is_known) in [(Author::Operator, true), (key("a"), true), (key("a"), false)] {
        let mut shop = Shop::with(&["a"]);
        shop.change(&author, enabled(false)).unwrap();
        if !is_known {
            shop.disconnect("a");
        }

        shop.deregister("a");
        shop.commit_endings();

        assert!(shop.stored().is_empty());
    }
}

#[test]
fn a_late_ending_spares_the_same_override_of_a_new_registration() {
    let authors = [Author::Operator, key("a")];
    for (first, second) in authors.iter().flat_map(|a| authors.iter().map(move |b| (a, b))) {
        let mut shop = Shop::with(&["a"]);
        shop.change(first, enabled(false)).unwrap();
        shop.deregister("a");
        let ending = shop.ends.take_due(shop.now).pop().unwrap();
        shop.register("a", TEXT);

        shop.change(second, enabled(false)).unwrap();
        shop.store(&shop.stored().ended(&ending));
        shop.wait(10);

        assert_eq!(shop.shown("a"), OFFLINE, "{first} {second}");
    }
}

#[test]
fn only_the_entries_of_a_revoked_author_end() {
    let mut shop = Shop::with(&["a", "b"]);
    shop.change(&key("a"), enabled(false)).unwrap();
    shop.change(&key("b"), enabled(false)).unwrap();

    shop.ends.check_authors(&shop.overrides, |it| *it != key("a"));
    shop.commit_endings();

    assert_eq!(["a", "b"].map(|it| shop.shown(it)), [TEXT, OFFLINE]);
}

#[test]
fn a_teammate_changes_only_the_instances_of_its_team_and_the_change_outlasts_its_permission() {
    let mut shop = Shop::with(&["app", "other"]);
    let present = Registration::all_at(&address(), shop.publishers.iter().map(Arc::as_ref));
    let team = ["ann", "app"].map(OwnerTag::of).into();
    let next = shop.stored().changed_in_team(&key("ann"), &team, &enabled(false), &present);
    shop.store(&next.unwrap());

    shop.ends.check_authors(&shop.overrides, |it| *it != key("ann"));
    shop.commit_endings();

    assert_eq!(["app", "other"].map(|it| shop.shown(it)), [OFFLINE, TEXT]);
}

fn early(change: OverrideChange) -> OverrideChange {
    OverrideChange { may_precede: true, ..change }
}

#[test]
fn an_early_update_applies_to_the_registration_until_it_is_deregistered() {
    for (author, owner) in [(Author::Operator, "a"), (key("a"), "a"), (key(""), "")] {
        let mut shop = Shop::with(&[]);
        shop.change(&author, early(enabled(false))).unwrap();
        shop.wait(59);

        shop.register(owner, TEXT);
        shop.wait(100);
        assert_eq!(shop.shown(owner), OFFLINE);

        shop.deregister(owner);
        shop.commit_endings();
        shop.register(owner, TEXT);
        assert_eq!(shop.shown(owner), TEXT);
    }
}

#[test]
fn an_early_update_spares_other_keys_and_ends_after_a_minute() {
    for author in [key("b"), key("")] {
        let mut shop = Shop::with(&[]);
        shop.change(&author, early(enabled(false))).unwrap();

        shop.register("a", TEXT);

        assert_eq!(shop.shown("a"), TEXT);
        shop.wait(61);
        assert!(shop.stored().is_empty());
        let refusal = shop.change(&author, early(enabled(false)));
        assert_eq!(refusal, Err(OverrideRefusal::OtherOwner));
    }
}

#[test]
fn an_early_update_gives_a_key_no_influence_on_the_override_of_an_operator() {
    for change in [early(enabled(false)), pinned(enabled(false))] {
        let mut shop = Shop::with(&[]);
        shop.change(&key("b"), early(weight(0.0))).unwrap();
        shop.change(&Author::Operator, change).unwrap();

        let lifted = shop.change(&key("b"), lift());
        shop.register("a", TEXT);

        assert_eq!(shop.shown("a"), OFFLINE, "{lifted:?}");
    }
}

#[test]
fn the_sorted_ids_follow_every_change_and_skip_invalid_values() {
    let mut stored = Override::default();
    stored.insert(Entry::new(Scope::All, Author::Operator));
    let ids = [("cart", "10.0.0.9:80"), ("cart", "10.0.0.10:80"), ("shop", "10.0.0.1:80")]
        .map(|(name, address)| id(&DataInfoId::new(name, "", ""), &address.parse().unwrap()));
    let put = |index: usize, version, value| MetaCommand::Put {
        data_info_id: ids[index].clone(),
        version,
        value,
    };
    let mut settings = MetaState::default();
    for (command, expected) in [
        (put(2, 1, stored.value()), vec![2]),
        (put(0, 1, stored.value()), vec![0, 2]),
        (put(1, 1, stored.value()), vec![0, 1, 2]),
        (put(0, 2, "any text".into()), vec![1, 2]),
        (MetaCommand::Remove { data_info_id: ids[2].clone(), version: 1 }, vec![1]),
    ] {
        settings.apply(command).unwrap();

        assert!(sorted_ids(&settings).iter().eq(expected.iter().map(|&it| &ids[it])));
        assert!(std::ptr::eq(sorted_ids(&settings), sorted_ids(&settings)));
    }
}

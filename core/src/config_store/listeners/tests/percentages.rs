//! Tests of what reads and listeners see of percentages and drafts.

use rollcall_meta_core::UnfilteredConfigs;
use rollcall_meta_core::config_store::{DraftChange, PERCENTAGE, Percent, Review};

use super::*;
use crate::config_store::{ChosenVersion, remove_command};

const CLIENTS: u64 = 200;

fn key() -> ConfigKey {
    key_of(&name("a", "")).expect("a valid name")
}

fn entry(content: &str) -> ConfigEntry {
    ConfigEntry::new(key(), content.into(), Default::default(), 1).expect("an entry")
}

fn store(entry: ConfigEntry) -> ConfigCommand {
    ConfigCommand::Put { entry: Arc::new(entry), expected: ConfigCondition::Any }
}

fn percent(number: u8) -> Percent {
    number.try_into().expect("a percentage")
}

fn numbered(number: u64) -> GrayClient {
    client(&format!("10.0.0.{number}"))
}

/// The clients that `to` percent select and `from` percent do not.
fn band(from: u8, to: u8) -> Vec<u64> {
    let lowest = |number| u8::from(Percent::selecting(&key(), &numbered(number).address));
    let band = Vec::from_iter((0..CLIENTS).filter(|&it| (from + 1..=to).contains(&lowest(it))));
    assert!(!band.is_empty());
    band
}

impl World {
    /// All clients have the entry's content `old`, and listen.
    fn with_listeners() -> Self {
        let mut world = Self::default();
        let extend = MetaCommand::UseExtendedRecords(HistoryCursor { history: 1, last_id: 0 });
        world.state.apply(extend).expect("records");
        world.write("a", "old");
        assert_eq!(world.refresh(), vec!["old"; CLIENTS as usize]);
        world
    }

    /// Each client reads, and listens with what it has read, which must be current. Returns the contents.
    fn refresh(&mut self) -> Vec<String> {
        let store = self.state.configs();
        let refresh = |number| {
            let client = numbered(number);
            let read = ChosenVersion::of(store, &key(), &client, "").expect("a version");
            assert_eq!((read.is_beta(), read.tag()), (false, None));
            let listened = [ListenedConfig { name: name("a", ""), md5: read.entry.md5().into() }];
            let request =
                ListenRequest::new(&caller("app", 1), &client, &listened, &self.guard, store);
            let request = request.expect("valid");
            self.table.listen(ListenerId::Poll(number), &request, store).expect("room");
            assert_eq!(self.table.changes_for(&request), []);
            read.entry.content().to_string()
        };
        (0..CLIENTS).map(refresh).collect()
    }

    /// Applies a command, and asserts which clients it notifies, and which then read `new`.
    #[track_caller]
    fn assert_effect(&mut self, command: ConfigCommand, notified: &[u64], selected: &[u64]) {
        self.state.apply(MetaCommand::Config(command)).expect("room");
        self.table.on_change(&key(), self.state.configs());

        let sent = Vec::from_iter(self.deliver().into_iter().map(|(id, _)| id));
        assert_eq!(sent, Vec::from_iter(notified.iter().copied().map(ListenerId::Poll)));
        let expected = (0..CLIENTS).map(|it| if selected.contains(&it) { "new" } else { "old" });
        assert_eq!(self.refresh(), Vec::from_iter(expected));
    }
}

#[test]
fn each_step_from_a_draft_to_all_clients_notifies_only_those_that_it_adds() {
    let mut world = World::with_listeners();
    let base = world.md5(&name("a", ""));
    let draft = |author| store(entry("new").into_draft(author, "", &base).expect("a draft"));
    let review = |author: &str, change| ConfigCommand::Draft {
        key: key(),
        author: author.into(),
        expected: ConfigCondition::Any,
        change: Box::new(change),
    };
    let change = |change| ConfigCommand::Gray {
        key: key(),
        name: PERCENTAGE.into(),
        expected: ConfigCondition::Any,
        change,
    };
    let verdict = Review { reviewer: "eve".into(), comment: Name::new() };
    let rejection = review("bob", DraftChange::Reject(verdict.clone()));
    for command in [draft("ann"), draft("bob"), rejection, review("bob", DraftChange::Withdraw)] {
        world.assert_effect(command, &[], &[]);
    }

    let (replaced, rule) = (base.as_str().into(), Some(GrayRule::percentage(percent(10))));
    let approval = DraftChange::Approve { review: verdict, replaced, rule, at_ms: 2 };
    world.assert_effect(review("ann", approval), &band(0, 10), &band(0, 10));
    world.assert_effect(change(GrayChange::Raise(percent(50))), &band(10, 50), &band(0, 50));
    let counted = world.table.list(&ListenerQuery::sample(&key()), |_, _| {}).gray;
    assert_eq!(Vec::from_iter(counted.counts), [(PERCENTAGE.into(), band(0, 50).len())]);
    assert!(counted.beta_addresses.is_empty());

    let promotion = GrayChange::Promote { replaced: ConfigCondition::Any, at_ms: 3 };
    world.assert_effect(change(promotion), &band(50, 100), &band(0, 100));
}

#[test]
fn a_removal_stops_the_version_for_a_percentage_only_by_its_name() {
    let mut world = World::with_listeners();
    let gray = entry("new").with_gray(Some(GrayRule::percentage(percent(50))));
    world.assert_effect(store(gray), &band(0, 50), &band(0, 50));
    let stop = |name| remove_command(key(), name).expect("a name");

    for name in [BETA, "percentage", "50"] {
        world.assert_effect(stop(name), &[], &band(0, 50));
    }
    world.assert_effect(stop(PERCENTAGE), &band(0, 50), &[]);
}

#[test]
fn the_beta_and_a_tag_precede_a_percentage_and_a_read_that_names_a_tag_never_gets_that() {
    let mut state = World::with_listeners().state;
    for entry in [
        entry("share").with_gray(Some(GrayRule::percentage(percent(100)))),
        entry("tagged").with_gray(GrayRule::tag("zone").ok()),
        entry("beta").with_gray(GrayRule::beta("10.0.0.1").ok()),
        entry("draft").into_draft("ann", "", "").expect("a draft"),
    ] {
        state.apply(MetaCommand::Config(store(entry))).expect("room");
    }

    for (address, declared, named, expected) in [
        ("10.0.0.1", "zone", "", Some("beta")),
        ("10.0.0.2", "zone", "", Some("tagged")),
        ("10.0.0.2", "other", "", Some("share")),
        ("10.0.0.2", "draft_ann", "", Some("share")),
        ("10.0.0.2", "", "zone", Some("tagged")),
        ("10.0.0.2", "", "other", None),
        ("10.0.0.2", "", PERCENTAGE, None),
        ("10.0.0.2", "", "draft_ann", None),
    ] {
        let client = GrayClient::new([10, 9, 9, 9].into(), address, declared);
        let read = ChosenVersion::of(state.configs(), &key(), &client, named);
        let content = read.as_ref().map(|it| &**it.entry.content());
        assert_eq!(content, expected, "{address} {declared} {named}");
    }
}

//! What must be true of each list that a subscriber is pushed, whoever owned the slot meanwhile.

use std::collections::BTreeMap;

use rollcall_core::cluster::slots::Counter;

/// What a list shows of one registration: the client's version, and the number of the connection that said so.
pub(super) type Word = (i64, u64);

/// By registration id.
pub(super) type List = BTreeMap<String, Word>;

/// A client was told that the owner has what it said.
#[derive(Clone, Copy, Debug)]
pub(super) struct Confirmed {
    /// No list had a higher version then: whichever has one, and is of this ownership or a later one, shows it.
    pub(super) above: i64,
    pub(super) counter: Counter,
    /// What was registered; nothing if it was taken back.
    pub(super) word: Option<Word>,
}

/// What there is to know about a registration.
#[derive(Clone, Copy, Debug)]
pub(super) struct Registration {
    pub(super) wanted: bool,
    /// Its client closed this connection and all before it.
    pub(super) void: u64,
    /// Some session was declared gone though it lived, or all may have ended who knew what was taken back: what sessions have of half-open
    /// connections they declare anew.
    pub(super) may_be_declared_anew: bool,
}

/// What one subscriber has seen of one service.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) version: i64,
    pub(super) list: List,
    /// The highest word on what was gone when it was looked at last.
    gone: List,
}

/// What lists of one version of one service show.
#[derive(Default)]
pub(super) struct Versions(BTreeMap<(usize, i64), List>);

impl Versions {
    /// Equal versions show the same.
    pub(super) fn check(
        &mut self,
        service: usize,
        version: i64,
        list: &List,
    ) -> Result<(), String> {
        let known = self
            .0
            .entry((service, version))
            .or_insert_with(|| list.clone());
        if known == list {
            Ok(())
        } else {
            Err(format!(
                "service {service} has version {version} with {known:?} and with {list:?}"
            ))
        }
    }
}

impl Confirmed {
    /// A list that was made after the answer shows what it was about, unless by an owner that does not know that it is none any more.
    pub(super) fn check(
        self,
        id: &str,
        version: i64,
        newest: Counter,
        list: &List,
    ) -> Result<(), String> {
        let mut ownerships = self.counter.0..=newest.0;
        let is_later = ownerships.any(|it| it % 8 == version.cast_unsigned() % 8);
        let shown = list.get(id).map(|(shown, _)| *shown);
        let is_right = match self.word {
            Some((confirmed, _)) => shown >= Some(confirmed),
            None => shown.is_none(),
        };
        if is_right || !is_later || version <= self.above {
            Ok(())
        } else {
            Err(format!("{id} is shown as {shown:?}, though {self:?}"))
        }
    }
}

impl Seen {
    /// A list that is newer than what was seen takes its place, if it may.
    pub(super) fn take(
        &mut self,
        version: i64,
        list: List,
        of: impl Fn(&str) -> Option<Registration>,
    ) -> Result<(), String> {
        for (id, &(held, connection)) in &self.list {
            let known = of(id);
            let shown = list.get(id).copied();
            if shown.is_some_and(|(shown, _)| shown < held) {
                return Err(format!("{id} goes back from version {held} to {shown:?}"));
            }
            let must_stay = known.is_some_and(|it| it.wanted && connection > it.void);
            // Which of its connections says the same is not seen.
            if must_stay && shown.map(|(shown, _)| shown) < Some(held) {
                return Err(format!(
                    "{id} lives and was shown as {:?}, and is shown as {shown:?}",
                    (held, connection)
                ));
            }
        }
        for (id, &word) in &list {
            // A half-open connection's claim of the same version may be older, if clocks hide that: it goes with that connection.
            let is_half_open = |it: Registration| it.may_be_declared_anew && word.1 <= it.void;
            let is_known = |gone| word == gone && !of(id).is_some_and(is_half_open);
            let was_gone = self
                .gone
                .get(id)
                .is_some_and(|gone| word.0 < gone.0 || is_known(*gone));
            if !self.list.contains_key(id) && was_gone {
                return Err(format!("{id} was gone and is shown again as {word:?}"));
            }
        }
        for (id, word) in std::mem::take(&mut self.list) {
            if !list.contains_key(&id) {
                self.gone.insert(id, word);
            }
        }
        self.version = version;
        self.list = list;
        Ok(())
    }
}

//! The invariants of the lists pushed to a subscriber, across changes of ownership.

use std::collections::BTreeMap;

use rollcall_core::cluster::slots::Epoch;

/// One entry of a list: the client's version and the number of the connection that registered it.
pub(super) type ListedEntry = (i64, u64);

/// A pushed list, by registration id.
pub(super) type PushedList = BTreeMap<String, ListedEntry>;

/// A registration or removal that the owner confirmed to its client.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConfirmedChange {
    /// The highest version of the service at that time. Every higher version of this epoch or a
    /// later one must reflect the change.
    pub(super) above: i64,
    pub(super) epoch: Epoch,
    /// The registered entry, or `None` for a removal.
    pub(super) entry: Option<ListedEntry>,
}

/// What a client knows about one of its registrations.
#[derive(Clone, Copy, Debug)]
pub(super) struct RegistrationStatus {
    pub(super) is_registered: bool,
    /// The number of the last connection that the client closed. All earlier ones are closed too.
    pub(super) closed_through: u64,
    /// Whether a resync may bring back the registration of a half-open connection: a live session
    /// was declared dead, or every node that knew of the removal may have crashed.
    pub(super) may_be_resynced: bool,
}

/// What one subscriber has seen of one service.
#[derive(Default)]
pub(super) struct SeenList {
    pub(super) version: i64,
    pub(super) list: PushedList,
    /// The last entry of each registration that has left the list.
    gone: PushedList,
}

/// The list at each version of each service.
#[derive(Default)]
pub(super) struct ListsByVersion(BTreeMap<(usize, i64), PushedList>);

impl ListsByVersion {
    /// Checks that equal versions have equal lists.
    pub(super) fn check(
        &mut self,
        service: usize,
        version: i64,
        list: &PushedList,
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

impl ConfirmedChange {
    /// Checks that a list created after the confirmation reflects it. Lists of a deposed owner that
    /// does not know it yet are exempt.
    pub(super) fn check(
        self,
        id: &str,
        version: i64,
        newest: Epoch,
        list: &PushedList,
    ) -> Result<(), String> {
        let mut ownerships = self.epoch.0..=newest.0;
        let is_later = ownerships.any(|it| it % 8 == version.cast_unsigned() % 8);
        let shown = list.get(id).map(|(shown, _)| *shown);
        let is_right = match self.entry {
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

impl SeenList {
    /// Replaces the list with a newer one, after checking that the change is allowed.
    pub(super) fn update(
        &mut self,
        version: i64,
        list: PushedList,
        of: impl Fn(&str) -> Option<RegistrationStatus>,
    ) -> Result<(), String> {
        for (id, &(held, connection)) in &self.list {
            let known = of(id);
            let shown = list.get(id).copied();
            if shown.is_some_and(|(shown, _)| shown < held) {
                return Err(format!("{id} goes back from version {held} to {shown:?}"));
            }
            let must_stay =
                known.is_some_and(|it| it.is_registered && connection > it.closed_through);
            // Equal versions from different connections count as the same.
            if must_stay && shown.map(|(shown, _)| shown) < Some(held) {
                return Err(format!(
                    "{id} lives and was shown as {:?}, and is shown as {shown:?}",
                    (held, connection)
                ));
            }
        }
        for (id, &entry) in &list {
            // With clock skew, a half-open connection may hold an older registration of the same
            // version. It is removed when that connection closes.
            let is_half_open =
                |it: RegistrationStatus| it.may_be_resynced && entry.1 <= it.closed_through;
            let is_known = |gone| entry == gone && !of(id).is_some_and(is_half_open);
            let was_gone = self
                .gone
                .get(id)
                .is_some_and(|gone| entry.0 < gone.0 || is_known(*gone));
            if !self.list.contains_key(id) && was_gone {
                return Err(format!("{id} was gone and is shown again as {entry:?}"));
            }
        }
        for (id, entry) in std::mem::take(&mut self.list) {
            if !list.contains_key(&id) {
                self.gone.insert(id, entry);
            }
        }
        self.version = version;
        self.list = list;
        Ok(())
    }
}

//! The invariants of the lists pushed to a subscriber, across changes of ownership.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use rollcall_cluster::slots::Epoch;
use rollcall_protocol::model::version::DatumVersion;

/// The registration id of a publisher.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::world) struct PublisherId {
    pub(in crate::world) client: usize,
    pub(in crate::world) number: u64,
}

impl PublisherId {
    pub(in crate::world) fn parse(text: &str) -> Option<Self> {
        let (client, number) = text.strip_prefix('p')?.split_once('-')?;
        Some(Self { client: client.parse().ok()?, number: number.parse().ok()? })
    }
}

impl fmt::Display for PublisherId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}-{}", self.client, self.number)
    }
}

impl fmt::Debug for PublisherId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One entry of a list: the client's version and the number of the connection that registered it.
pub(in crate::world) type ListedEntry = (i64, u64);

/// A pushed list, by registration id.
pub(in crate::world) type PushedList = BTreeMap<PublisherId, ListedEntry>;

/// The content of a push.
#[derive(Clone, Debug, Default)]
pub(in crate::world) struct VersionedList {
    pub(in crate::world) version: i64,
    pub(in crate::world) list: Rc<PushedList>,
}

impl VersionedList {
    /// Whether an isolated node has made the list up.
    pub(in crate::world) fn is_degraded(&self) -> bool {
        self.datum_version().is_degraded()
    }

    /// The wall clock time that the version stands for.
    pub(in crate::world) fn issued_ms(&self) -> u64 {
        self.datum_version().issued_ms().unwrap_or_default()
    }

    pub(in crate::world) fn datum_version(&self) -> DatumVersion {
        DatumVersion::new(self.version.cast_unsigned())
    }
}

/// A registration or removal that the owner confirmed to its client.
#[derive(Clone, Copy, Debug)]
pub(in crate::world) struct ConfirmedChange {
    /// The highest version of the service at that time. Every higher version of this epoch or a
    /// later one must reflect the change.
    pub(in crate::world) above: i64,
    pub(in crate::world) epoch: Epoch,
    /// The registered entry, or `None` for a removal.
    pub(in crate::world) entry: Option<ListedEntry>,
}

/// What a client knows about one of its registrations.
#[derive(Clone, Copy, Debug)]
pub(in crate::world) struct RegistrationStatus {
    pub(in crate::world) is_registered: bool,
    /// The number of the last connection that the client closed. All earlier ones are closed too.
    pub(in crate::world) closed_through: u64,
    /// The number of the last connection on which the client could neither reach the cluster nor
    /// move. Its registrations may expire for everyone else, and return.
    pub(in crate::world) stranded_through: u64,
    /// The number of the last connection whose node was lost together with every copy of a slot. If
    /// the survivors know only an earlier connection, its grace period ends as if the client had died.
    pub(in crate::world) lost_connection: u64,
    /// Whether a resync may bring back the registration of a half-open connection, because
    /// every node that knew of the removal may have crashed.
    pub(in crate::world) may_be_resynced: bool,
}

/// What one subscriber has seen of one service.
#[derive(Default)]
pub(in crate::world) struct SeenList {
    pub(in crate::world) version: i64,
    pub(in crate::world) list: Rc<PushedList>,
    /// The last entry of each registration that has left the list.
    gone: PushedList,
}

/// The list at each version of each service.
#[derive(Default)]
pub(in crate::world) struct ListsByVersion(BTreeMap<(usize, i64), Rc<PushedList>>);

impl ListsByVersion {
    pub(in crate::world) fn forget(&mut self, service: usize) {
        self.0.retain(|(it, _), _| *it != service);
    }

    /// Checks that equal versions have equal lists.
    pub(in crate::world) fn check(
        &mut self,
        service: usize,
        pushed: &VersionedList,
    ) -> Result<(), String> {
        let VersionedList { version, list } = pushed;
        let known = self.0.entry((service, *version)).or_insert_with(|| Rc::clone(list));
        if known == list {
            Ok(())
        } else {
            Err(format!("this version was {known:?} and is {list:?}"))
        }
    }
}

impl ConfirmedChange {
    /// Checks that a list created after the confirmation reflects it. Lists of a deposed owner that
    /// does not know it yet are exempt.
    pub(in crate::world) fn check(
        self,
        id: PublisherId,
        version: i64,
        newest: Epoch,
        list: &PushedList,
    ) -> Result<(), String> {
        let mut ownerships = self.epoch.0..=newest.0;
        let is_later = ownerships.any(|it| it % 8 == version.cast_unsigned() % 8);
        let shown = list.get(&id).map(|(shown, _)| *shown);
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
    pub(in crate::world) fn update(
        &mut self,
        pushed: &VersionedList,
        of: impl Fn(PublisherId) -> RegistrationStatus,
    ) -> Result<(), String> {
        let list = &*pushed.list;
        for (id, &(held, connection)) in self.list.iter() {
            let known = of(*id);
            let shown = list.get(id).copied();
            if shown.is_some_and(|(shown, _)| shown < held) {
                return Err(format!("{id} goes back from version {held} to {shown:?}"));
            }
            let must_stay = known.is_registered
                && connection > known.closed_through.max(known.stranded_through)
                && connection >= known.lost_connection;
            // Equal versions from different connections count as the same.
            if must_stay && shown.map(|(shown, _)| shown) < Some(held) {
                return Err(format!(
                    "{id} lives and was shown as {:?}, and is shown as {shown:?}",
                    (held, connection)
                ));
            }
        }
        for (id, &entry) in list {
            // With clock skew, a half-open connection may hold an older registration of the same
            // version. It is removed when that connection closes.
            let is_half_open = |it: RegistrationStatus| {
                it.may_be_resynced && entry.1 <= it.closed_through || entry.1 <= it.stranded_through
            };
            let is_known = |gone| entry == gone && !is_half_open(of(*id));
            let was_gone =
                self.gone.get(id).is_some_and(|gone| entry.0 < gone.0 || is_known(*gone));
            if !self.list.contains_key(id) && was_gone {
                return Err(format!("{id} was gone and is shown again as {entry:?}"));
            }
        }
        for (&id, &entry) in self.list.iter() {
            if !list.contains_key(&id) {
                self.gone.insert(id, entry);
            }
        }
        self.version = pushed.version;
        self.list = Rc::clone(&pushed.list);
        Ok(())
    }
}

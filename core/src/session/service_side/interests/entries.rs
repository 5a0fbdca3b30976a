//! What is derived from each publisher of a list, so that a change parses and serializes only the changed ones.
//!
//! Publisher and override records are immutable, so an entry is valid while the list has the same record and its addresses have
//! the same overrides. Both are compared at each encoding, and nothing has to invalidate an entry.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use rollcall_meta_core::overrides::{Override, ServiceOverrides};
use rollcall_protocol::instance_text::{Health, InstanceAddress};
use rollcall_protocol::model::names::RegisterId;
use rollcall_protocol::model::publisher::{Publisher, Publishers};
use rollcall_protocol::nacos::service_info::HostEntry;

use crate::limits;

/// The turn's share of the work is done. The encoding continues in the next turn.
#[derive(Debug)]
pub(super) struct Unfinished;

/// The work that an encoding may still do in this turn.
pub(super) struct Slice {
    bytes_left: Cell<usize>,
}

impl Slice {
    /// Returns a value that is derived from a publisher, and computes it if it is missing.
    pub(super) fn derive<'a, T>(
        &self,
        cell: &'a OnceCell<T>,
        from: &Publisher,
        compute: impl FnOnce(&Publisher) -> T,
    ) -> Result<&'a T, Unfinished> {
        if let Some(value) = cell.get() {
            return Ok(value);
        }
        let left = self.bytes_left.get();
        if left == 0 {
            return Err(Unfinished);
        }
        self.bytes_left.set(left.saturating_sub(from.weight()));
        Ok(cell.get_or_init(|| compute(from)))
    }
}

/// The entries of one service, in the order of its publishers.
#[derive(Debug, Default)]
pub(super) struct ListEntries {
    entries: Vec<Entry>,
    /// The turns that the current encoding has taken.
    turns: usize,
    bytes: usize,
}

/// One publisher.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) published: Box<Form>,
    addresses: OnceCell<Box<[InstanceAddress]>>,
    pub(super) overridden: Option<Box<Overridden>>,
}

/// A publisher that has overrides.
#[derive(Debug)]
pub(super) struct Overridden {
    /// The overrides of its addresses.
    overrides: Vec<Arc<Override>>,
    /// The result without and with the metadata of the overrides. `None` if it is too large.
    pub(super) forms: [OnceCell<Option<Form>>; 2],
}

/// A publisher as some consumers see it, and its encodings.
#[derive(Debug)]
pub(super) struct Form {
    pub(super) publisher: Arc<Publisher>,
    pub(super) health: OnceCell<Health>,
    /// Its available instances above and at the protect threshold. `None` if those are all.
    pub(super) available: [OnceCell<Option<Box<Self>>>; 2],
    pub(super) json_size: OnceCell<usize>,
    pub(super) json: OnceCell<Box<[u8]>>,
    pub(super) hosts_size: OnceCell<usize>,
    pub(super) hosts: OnceCell<Box<[HostEntry]>>,
}

impl ListEntries {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_finished(&self) -> bool {
        self.turns == 0
    }

    /// Brings the entries up to date, and gives `encode` one turn with them.
    pub(super) fn encode(
        &mut self,
        publishers: &Publishers,
        overrides: Option<&ServiceOverrides>,
        encode: impl FnOnce(&[Entry], &Slice) -> Result<Vec<u8>, Unfinished>,
    ) -> Result<Vec<u8>, Unfinished> {
        self.follow(publishers);
        // The slices grow, so that the encoding overtakes any rate of changes.
        let slice =
            Slice { bytes_left: Cell::new(limits::LIST_SLICE_BYTES / 16 * (16 + self.turns)) };
        let checked = self.entries.iter_mut().try_for_each(|it| it.follow(overrides, &slice));
        let encoded = checked.and_then(|()| encode(&self.entries, &slice));
        self.turns = if encoded.is_ok() { 0 } else { self.turns + 1 };
        self.bytes = self.entries.iter().map(Entry::bytes).sum();
        encoded
    }

    fn follow(&mut self, publishers: &Publishers) {
        let previous = std::mem::replace(&mut self.entries, Vec::with_capacity(publishers.len()));
        let mut previous = previous.into_iter().peekable();
        for publisher in publishers.iter() {
            let is_same = |it: &Entry| Arc::ptr_eq(&it.published.publisher, publisher);
            let is_gone =
                |it: &Entry| !is_same(it) && order(&it.published.publisher) <= order(publisher);
            while previous.next_if(is_gone).is_some() {}
            self.entries.push(previous.next_if(is_same).unwrap_or_else(|| Entry {
                published: Box::new(Form::new(Arc::clone(publisher))),
                addresses: OnceCell::new(),
                overridden: None,
            }));
        }
    }
}

/// The order of [`Publishers::iter`].
fn order(publisher: &Publisher) -> (&str, u64, &RegisterId) {
    (&publisher.zone, publisher.register_id.sort_prefix(), &publisher.register_id)
}

impl Entry {
    fn follow(
        &mut self,
        overrides: Option<&ServiceOverrides>,
        slice: &Slice,
    ) -> Result<(), Unfinished> {
        let Some(overrides) = overrides else {
            self.overridden = None;
            return Ok(());
        };
        let publisher = &self.published.publisher;
        let addresses = slice.derive(&self.addresses, publisher, |it| {
            let texts = it.boxes.texts().flatten();
            texts.filter_map(|it| InstanceAddress::of_text(&it.to_string_lossy())).collect()
        })?;
        let current = || addresses.iter().filter_map(|it| overrides.shared(it));
        self.overridden
            .take_if(|it| !it.overrides.iter().map(Arc::as_ptr).eq(current().map(Arc::as_ptr)));
        if self.overridden.is_none() && current().next().is_some() {
            self.overridden = Some(Box::new(Overridden {
                overrides: current().cloned().collect(),
                forms: Default::default(),
            }));
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        let addresses = self.addresses.get().map_or(0, |it| size_of_val(&**it));
        let forms = self.overridden.iter().flat_map(|it| &it.forms);
        let edited = forms.filter_map(|it| it.get()?.as_ref()).map(Form::bytes_of_copy);
        size_of::<Self>() + addresses + self.published.bytes() + edited.sum::<usize>()
    }
}

impl Form {
    pub(super) fn new(publisher: Arc<Publisher>) -> Self {
        Self {
            publisher,
            health: OnceCell::new(),
            available: Default::default(),
            json_size: OnceCell::new(),
            json: OnceCell::new(),
            hosts_size: OnceCell::new(),
            hosts: OnceCell::new(),
        }
    }

    fn bytes(&self) -> usize {
        let hosts = self.hosts.get().into_iter().flatten().map(HostEntry::memory_bytes);
        let available =
            self.available.iter().filter_map(|it| it.get()?.as_deref()).map(Self::bytes_of_copy);
        size_of::<Self>()
            + self.json.get().map_or(0, |it| it.len())
            + hosts.chain(available).sum::<usize>()
    }

    /// The size of a form whose record no list shares.
    fn bytes_of_copy(&self) -> usize {
        self.bytes() + self.publisher.weight()
    }
}

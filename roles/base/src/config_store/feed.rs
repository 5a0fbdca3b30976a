//! Takes the config entries to a data core, and wakes it only if it has listeners of a written entry.
//!
//! The control executor leaves each version here, and the core picks it up before a read. A version that a listener
//! waits for goes through the core's channel instead. So do all later ones until the core has received it, which
//! keeps their order.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rollcall_core::limits;
use rollcall_meta_core::config_store::{ConfigKey, ConfigStore};

/// The size of the filter of listened keys. A collision costs a wakeup.
const FILTER_WORDS: usize = 1024;

/// What the control executor shares with one core.
#[derive(Debug)]
pub struct ConfigStoreFeed {
    has_store: AtomicBool,
    state: Mutex<FeedState>,
}

#[derive(Debug, Default)]
struct FeedState {
    store: Option<Arc<ConfigStore>>,
    /// The size of the writes that the core has not seen.
    unseen_bytes: u64,
    /// The versions in the core's channel.
    in_channel: usize,
    /// A bit for each key that may have listeners. Empty if none has.
    listened: Vec<u64>,
}

impl ConfigStoreFeed {
    /// Creates a feed that starts with these entries.
    pub fn new(store: Arc<ConfigStore>) -> Self {
        Self {
            has_store: AtomicBool::new(true),
            state: Mutex::new(FeedState { store: Some(store), ..FeedState::default() }),
        }
    }

    /// Leaves the entries after a write of `bytes` to the keys `written`. If it returns false, they must be sent.
    pub fn leave(&self, store: &Arc<ConfigStore>, written: &[ConfigKey], bytes: u64) -> bool {
        let mut state = self.lock();
        state.unseen_bytes += bytes;
        let is_listened = |(word, bit): (usize, u64)| state.listened[word] & bit != 0;
        if state.in_channel > 0
            || state.unseen_bytes > limits::CONFIG_UNSEEN_BYTES_MAX
            || !state.listened.is_empty() && written.iter().map(position).any(is_listened)
        {
            return false;
        }
        state.store = Some(Arc::clone(store));
        self.has_store.store(true, Ordering::Release);
        true
    }

    /// A version is about to be sent through the channel.
    pub fn on_sent(&self) {
        self.lock().in_channel += 1;
    }

    /// The core has received that version.
    pub fn on_received(&self, has_listeners: bool) {
        let mut state = self.lock();
        state.in_channel -= 1;
        if !has_listeners {
            state.listened = Vec::new();
        }
        self.take_from(&mut state);
    }

    /// Has later writes of these keys sent. The earlier ones are in the channel, or in the next [`Self::take`].
    pub fn listen(&self, keys: impl Iterator<Item = ConfigKey>) {
        let mut state = self.lock();
        state.listened.resize(FILTER_WORDS, 0);
        for (word, bit) in keys.map(|key| position(&key)) {
            state.listened[word] |= bit;
        }
    }

    /// The entries that were left since the last call.
    pub fn take(&self) -> Option<Arc<ConfigStore>> {
        self.has_store.load(Ordering::Acquire).then(|| self.take_from(&mut self.lock()))?
    }

    fn take_from(&self, state: &mut FeedState) -> Option<Arc<ConfigStore>> {
        self.has_store.store(false, Ordering::Release);
        state.unseen_bytes = 0;
        state.store.take()
    }

    fn lock(&self) -> MutexGuard<'_, FeedState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn position(key: &ConfigKey) -> (usize, u64) {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
    ((hash >> 6) as usize % FILTER_WORDS, 1 << (hash & 63))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> ConfigKey {
        ConfigKey::new("", "G", name).expect("valid names")
    }

    #[test]
    fn only_a_listened_key_is_sent_and_nothing_overtakes_it() {
        let (feed, store) = (ConfigStoreFeed::new(Arc::default()), Arc::default());
        let is_left = |name| feed.leave(&store, &[key(name)], 1);
        feed.listen([key("a")].into_iter());
        assert_eq!(["a", "b"].map(is_left), [false, true]);

        feed.on_sent();
        assert!(!is_left("b"));
        feed.on_received(true);
        assert!(feed.take().is_none(), "that version is older");
        assert_eq!(["a", "b"].map(is_left), [false, true]);
        assert!(feed.take().is_some_and(|it| Arc::ptr_eq(&it, &store)));

        feed.on_sent();
        feed.on_received(false);
        assert!(is_left("a"));
        assert!(!feed.leave(&store, &[], limits::CONFIG_UNSEEN_BYTES_MAX));
    }
}

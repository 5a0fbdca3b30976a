//! The encoded entries that gRPC clients have queried lately. All listeners fetch an entry right after
//! its change, and share one copy.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::nacos::config_store::response::QueriedConfig;
use rollcall_protocol::refusal::Refusal;
use rollcall_protocol::support::transfer_memory::{
    ReservedBuffer, TransferKind, TransferMemory, TransferReservation,
};

use crate::transfers::off_core_if_large;

/// The cache of one core.
#[derive(Default)]
pub(super) struct QueryCache {
    /// By the address of the entry, which tells its versions apart.
    entries: RefCell<BTreeMap<usize, CachedQuery>>,
    /// The size of the kept encodings.
    kept_bytes: Cell<usize>,
    /// Whether a thread works on a large entry.
    is_busy: Cell<bool>,
}

struct CachedQuery {
    /// Keeps the address from being reused.
    _entry: Weak<ConfigEntry>,
    encoding: Encoding,
}

#[derive(Clone)]
enum Encoding {
    /// It waits for this much memory.
    Measured(usize),
    Kept(Bytes),
    /// A large one lasts only as long as it is being sent.
    InFlight(Weak<(Vec<u8>, TransferReservation)>),
}

impl QueryCache {
    /// The shared part of a response, or `None` if the caller must try again. The future must run to its end.
    pub(super) async fn try_encode(
        &self,
        entry: Arc<ConfigEntry>,
        memory: &Arc<TransferMemory>,
    ) -> Result<Option<Bytes>, Refusal> {
        let measured = match self.find(&entry) {
            Some(Encoding::Kept(encoded)) => return Ok(Some(encoded)),
            Some(Encoding::InFlight(shared)) => match shared.upgrade() {
                Some(shared) => return Ok(Some(Bytes::from_owner(ReservedBuffer(shared)))),
                None => None,
            },
            Some(Encoding::Measured(bytes)) => Some(bytes),
            None => None,
        };
        let is_large = is_large(&entry);
        if is_large && self.is_busy.replace(true) {
            return Ok(None);
        }
        let encoded = Box::pin(self.encode(&entry, measured, memory)).await;
        if is_large {
            self.is_busy.set(false);
        }
        encoded
    }

    fn find(&self, entry: &Arc<ConfigEntry>) -> Option<Encoding> {
        self.entries.borrow().get(&Arc::as_ptr(entry).addr()).map(|it| it.encoding.clone())
    }

    async fn encode(
        &self,
        entry: &Arc<ConfigEntry>,
        measured: Option<usize>,
        memory: &Arc<TransferMemory>,
    ) -> Result<Option<Bytes>, Refusal> {
        let bytes = match measured {
            Some(bytes) => bytes,
            None => with_fields(entry, |it| it.encoded_bytes_max()).await?,
        };
        let Some(reserved) = memory.try_reserve(TransferKind::Response, bytes) else {
            if self.kept_bytes.get() >= limits::TRANSFER_COUNTED_BYTES_MIN {
                self.clear();
            }
            self.insert(entry, Encoding::Measured(bytes));
            return Ok(None);
        };
        let buffer = reserved.attach(with_fields(entry, move |it| it.encode(bytes)).await?);
        if is_large(entry) {
            self.insert(entry, Encoding::InFlight(Arc::downgrade(&buffer.0)));
            return Ok(Some(Bytes::from_owner(buffer)));
        }
        if self.kept_bytes.get() + bytes
            > limits::CONFIG_RESPONSE_CACHE_BYTES_MAX.min(memory.limit() / 8)
        {
            self.clear();
        }
        self.kept_bytes.update(|kept| kept + bytes);
        let encoded = Bytes::from_owner(buffer);
        self.insert(entry, Encoding::Kept(encoded.clone()));
        Ok(Some(encoded))
    }

    fn insert(&self, entry: &Arc<ConfigEntry>, encoding: Encoding) {
        let cached = CachedQuery { _entry: Arc::downgrade(entry), encoding };
        self.entries.borrow_mut().insert(Arc::as_ptr(entry).addr(), cached);
    }

    /// Frees the memory that only the cache holds.
    pub(super) fn clear(&self) {
        let mut entries = self.entries.borrow_mut();
        entries.retain(
            |_, it| matches!(&it.encoding, Encoding::InFlight(it) if it.strong_count() > 0),
        );
        self.kept_bytes.set(0);
    }
}

fn is_large(entry: &ConfigEntry) -> bool {
    entry.content().len() > limits::CONFIG_INLINE_BYTES_MAX
}

async fn with_fields<T: Send + 'static>(
    entry: &Arc<ConfigEntry>,
    work: impl FnOnce(&QueriedConfig<'_>) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let entry = Arc::clone(entry);
    off_core_if_large(entry.content().len(), move || {
        work(&QueriedConfig {
            content: entry.content(),
            md5: entry.md5(),
            last_modified: entry.modified_ms(),
            encrypted_data_key: entry.data_key(),
        })
    })
    .await
}

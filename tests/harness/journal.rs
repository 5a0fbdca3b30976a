//! Writes the journal that a killed node would leave, and waits for that of a running node.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use rollcall_cluster::slots;
use rollcall_core::data::journal::manifest::{CurrentGeneration, Manifest};
use rollcall_core::data::journal::record::JournalEntry;
use rollcall_core::data::journal::segment::{SegmentHeader, SegmentWriter};
use rollcall_protocol::model::disk::JournalFile;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{
    DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DEFAULT_ZONE, DataInfoId, RegisterId,
};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

use crate::{Rollcall, eventually};

impl Rollcall {
    /// Waits until the journal has every change so far. Neither a response nor a push proves that:
    /// a response never waits for the journal, and a push waits only for a limited time.
    pub fn wait_for_journal(&self) {
        eventually("the journal is written", || {
            self.metric("rollcall_journal_bytes{of=\"pending\"}") == 0
        });
    }
}

/// The clock-based version `later_ms` milliseconds from now.
pub fn clock_version(later_ms: u64) -> DatumVersion {
    // Midnight on 2019-01-01, Beijing time.
    const EPOCH_MS: u64 = 1_546_272_000_000;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("this century");
    let now_ms = u64::try_from(now.as_millis()).expect("this century");
    DatumVersion::new((now_ms + later_ms - EPOCH_MS) << 15)
}

/// Writes the journal of a killed single-core node: one publisher of the service `old`, and the
/// reserved version limit.
pub fn write_journal(
    data_dir: &Path,
    boot_id: [u8; 16],
    version: DatumVersion,
    version_limit: DatumVersion,
) {
    let journal = data_dir.join("journal");
    let shard = journal.join("0/0");
    fs::create_dir_all(&shard).expect("a writable folder");
    let manifest = Manifest { key: 1, segments: vec![0], is_last_pending: false, next_segment: 1 };
    let header =
        SegmentHeader { cluster: 0, shard: 0, segment: 0, salt: manifest.salt(0), boot_id };
    let publisher = Publisher {
        register_id: RegisterId::new("a of old"),
        holder: Holder::RESTORED,
        precedence: Precedence { version: 1, stamp: 0, timestamp: 1_790_000_000_000 },
        zone: DEFAULT_ZONE.into(),
        app: "raw".into(),
        address: SocketAddr::from(([127, 0, 0, 1], 1)).into(),
        registered: Registered(1_790_000_000_000),
        boxes: ["before"].into_iter().collect(),
    };
    let service = DataInfoId::new("old", DEFAULT_INSTANCE_ID, DEFAULT_GROUP);
    let mut bytes = Vec::new();
    let mut writer = SegmentWriter::new(&header, &mut bytes);
    writer.append(&JournalEntry::VersionLimit { version: version_limit }, &mut bytes);
    writer.append(&JournalEntry::put(&service, &publisher, version), &mut bytes);
    writer.close(&mut bytes);
    let current = CurrentGeneration { generation: 0, cores: 1 };
    let rule = format!("{:016x}\n", slots::mapping_fingerprint());
    for (path, bytes) in [
        (shard.join(JournalFile::Segment(0).to_string()), bytes),
        (shard.join(JournalFile::Manifest.to_string()), manifest.encode()),
        (journal.join("current"), current.encode()),
        (journal.join("ring"), rule.into_bytes()),
    ] {
        fs::write(path, bytes).expect("a writable folder");
    }
}

//! Formats a journal report: a table of segments, a table of cores, and one line per damaged
//! region.

use std::fmt;

use rollcall_core::data::journal::segment::Tail;

use serde_json::json;

use super::{JournalFault, JournalReport, SegmentEnd, SegmentReport, ShardReport};

const SEGMENTS: [&str; 6] = ["core", "segment", "bytes", "records", "damaged", "state"];
const CORES: [&str; 7] =
    ["core", "bytes", "live", "dead", "publishers", "services", "version limit"];

impl fmt::Display for JournalReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (generation, cores) = (self.current.generation, self.current.cores);
        let path = self.path.display();
        write!(f, "{path}: generation {generation}, {cores} {}", plural(cores, "core"))?;
        match self.cluster {
            Some(cluster) => writeln!(f, ", cluster id {cluster:016x}\n")?,
            None => writeln!(f, "\n")?,
        }
        let segments = self.shards.iter().flat_map(ShardReport::segment_rows);
        table(f, SEGMENTS, segments.collect())?;
        let mut cores: Vec<_> = self.shards.iter().map(ShardReport::row).collect();
        if cores.len() > 1 {
            cores.push(total(&self.shards));
        }
        table(f, CORES, cores)?;
        if self.shards.iter().any(ShardReport::has_torn_tail) {
            writeln!(
                f,
                "A torn tail is normal for a node that is running or was killed; it is not damage."
            )?;
        }
        match self.faults.len() {
            0 => writeln!(f, "No damage."),
            count => writeln!(f, "Damage in {count} {}:", plural(count, "region")),
        }?;
        self.faults.iter().try_for_each(|fault| writeln!(f, "  {fault}"))
    }
}

impl JournalReport {
    pub fn json(&self) -> String {
        let cores = self.shards.iter().map(|shard| {
            let segments = shard.segments.iter().map(|it| {
                json!({
                    "number": it.number, "bytes": it.bytes, "records": it.records,
                    "damaged": it.damaged, "state": it.end.to_string(),
                })
            });
            json!({
                "core": shard.core, "bytes": shard.bytes(), "liveBytes": shard.live_bytes,
                "publishers": shard.publishers, "services": shard.services,
                "versionLimit": shard.version_limit.map(|it| it.number().to_string()),
                "segments": segments.collect::<Vec<_>>(),
            })
        });
        let damage = self.faults.iter().map(
            |it| json!({ "path": it.path.to_string_lossy(), "range": it.range, "reason": it.why }),
        );
        let report = json!({
            "path": self.path.to_string_lossy(),
            "generation": self.current.generation,
            "clusterId": self.cluster.map(|it| format!("{it:016x}")),
            "cores": cores.collect::<Vec<_>>(),
            "damage": damage.collect::<Vec<_>>(),
        });
        report.to_string()
    }
}

impl ShardReport {
    fn segment_rows(&self) -> impl Iterator<Item = [String; 6]> {
        self.segments.iter().map(|segment| {
            [
                self.core.to_string(),
                segment.number.to_string(),
                segment.bytes.to_string(),
                segment.records.to_string(),
                segment.damaged.to_string(),
                segment.end.to_string(),
            ]
        })
    }

    fn row(&self) -> [String; 7] {
        let version_limit =
            self.version_limit.map(|version_limit| version_limit.number().to_string());
        let core = self.core.to_string();
        row(core, std::slice::from_ref(self), version_limit.unwrap_or_default())
    }

    fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    fn has_torn_tail(&self) -> bool {
        let is_torn = |segment: &SegmentReport| {
            matches!(segment.end, SegmentEnd::At(Tail::Torn { .. } | Tail::Damaged { .. }))
        };
        self.segments.iter().any(is_torn)
    }
}

fn total(shards: &[ShardReport]) -> [String; 7] {
    let version_limit = shards.iter().filter_map(|shard| shard.version_limit).max();
    let version_limit = version_limit.map(|version_limit| version_limit.number().to_string());
    row("total".to_owned(), shards, version_limit.unwrap_or_default())
}

fn row(core: String, shards: &[ShardReport], version_limit: String) -> [String; 7] {
    let bytes: u64 = shards.iter().map(ShardReport::bytes).sum();
    let live: u64 = shards.iter().map(|shard| shard.live_bytes).sum();
    let publishers: usize = shards.iter().map(|shard| shard.publishers).sum();
    let services: usize = shards.iter().map(|shard| shard.services).sum();
    [
        core,
        bytes.to_string(),
        live.to_string(),
        bytes.saturating_sub(live).to_string(),
        publishers.to_string(),
        services.to_string(),
        version_limit,
    ]
}

/// Writes a table with right-aligned numbers and a left-aligned last column.
fn table<const N: usize>(
    f: &mut fmt::Formatter<'_>,
    head: [&str; N],
    rows: Vec<[String; N]>,
) -> fmt::Result {
    let rows: Vec<_> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max();
    for row in &rows {
        let (last, numbers) = row.split_last().expect("a table has columns");
        for (column, number) in numbers.iter().enumerate() {
            write!(f, "{number:>width$}  ", width = width(column).unwrap_or(0))?;
        }
        writeln!(f, "{last}")?;
    }
    writeln!(f)
}

fn plural(count: impl TryInto<usize>, one: &str) -> String {
    match count.try_into() {
        Ok(1) => one.to_owned(),
        _ => format!("{one}s"),
    }
}

impl fmt::Display for SegmentEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(Tail::Whole) => f.write_str("intact"),
            Self::At(Tail::Sealed) => f.write_str("sealed"),
            Self::At(Tail::Torn { offset } | Tail::Damaged { offset, .. }) => {
                write!(f, "torn at {offset}")
            }
            Self::NotCreated => f.write_str("not started"),
            Self::Lost => f.write_str("lost"),
            Self::Stray => f.write_str("orphaned: not in the manifest, skipped"),
            Self::Refused => f.write_str("unreadable"),
        }
    }
}

impl fmt::Display for JournalFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.path.display())?;
        if let Some((from, to)) = self.range {
            write!(f, "bytes {from} to {to}: ")?;
        }
        f.write_str(&self.why)
    }
}

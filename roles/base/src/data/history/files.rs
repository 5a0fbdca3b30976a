//! The numbered files of each series: `history/regular-0000000001`, and so on. The oldest file of a
//! series is deleted when the series is full.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rollcall_cluster::history::{Series, frame_header, frame_payloads};
use rollcall_core::limits;

pub(super) const ALL_SERIES: [Series; 3] = [Series::Regular, Series::Busy, Series::Notes];
/// A series has at least this many files, so that deleting one loses little of it.
const FILES_MIN: u64 = 8;
/// How much earlier a file's modification time can be than its newest record.
const MODIFIED_SLACK_MS: u64 = 2_000;

/// A series' name, and its share of the history in eighths.
fn layout(series: Series) -> (&'static str, u64) {
    match series {
        Series::Regular => ("regular", 4),
        Series::Busy => ("busy", 3),
        Series::Notes => ("notes", 1),
    }
}

/// One file of a series.
pub(super) struct HistoryFile {
    number: u64,
    path: PathBuf,
    bytes: u64,
    modified_ms: u64,
}

/// The files of a series, oldest first. What cannot be read is left out.
pub(super) fn list(directory: &Path, series: Series) -> Vec<HistoryFile> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.filter_map(|entry| {
        let name = entry.file_name();
        let number = name.to_str()?.strip_prefix(layout(series).0)?;
        let metadata = entry.metadata().ok().filter(fs::Metadata::is_file)?;
        Some(HistoryFile {
            number: number.strip_prefix('-')?.parse().ok()?,
            path: entry.path(),
            bytes: metadata.len(),
            modified_ms: metadata.mtime().cast_unsigned().saturating_mul(1_000),
        })
    });
    let mut files: Vec<_> = files.collect();
    files.sort_by_key(|file| file.number);
    files
}

impl HistoryFile {
    /// Passes on the payload of each intact frame, unless the whole file is older than `since_ms`.
    pub(super) fn read_since(&self, since_ms: u64, each: impl FnMut(&[u8])) {
        if self.modified_ms.saturating_add(MODIFIED_SLACK_MS) < since_ms {
            return;
        }
        let bytes_max = 2 * limits::HISTORY_FILE_BYTES_MAX;
        let mut bytes = Vec::with_capacity(self.bytes.min(bytes_max) as usize);
        // The writer may have deleted it. After any other error, what was read still counts.
        let _ = File::open(&self.path).and_then(|it| it.take(bytes_max).read_to_end(&mut bytes));
        frame_payloads(&bytes).for_each(each);
    }
}

/// Appends frames to one series.
pub(super) struct SeriesWriter {
    directory: PathBuf,
    series: Series,
    series_bytes_max: u64,
    /// The newest file, with its size.
    open: Option<(File, u64)>,
}

impl SeriesWriter {
    /// `bytes_max` is the size of all series together.
    pub(super) fn new(directory: &Path, series: Series, bytes_max: u64) -> Self {
        Self {
            directory: directory.to_owned(),
            series,
            series_bytes_max: bytes_max / 8 * layout(series).1,
            open: None,
        }
    }

    /// Appends one frame. After an error, the next call opens the file again.
    pub(super) fn append(&mut self, payload: &[u8]) -> io::Result<()> {
        let header = frame_header(payload);
        let frame_bytes = (header.len() + payload.len()) as u64;
        let open = self.open.take();
        let (mut file, bytes) =
            match open.filter(|(_, it)| it + frame_bytes <= self.file_bytes_max()) {
                Some(open) => open,
                None => self.open_for(frame_bytes)?,
            };
        file.write_all(&header)?;
        file.write_all(payload)?;
        self.open = Some((file, bytes + frame_bytes));
        Ok(())
    }

    fn file_bytes_max(&self) -> u64 {
        (self.series_bytes_max / FILES_MIN).min(limits::HISTORY_FILE_BYTES_MAX)
    }

    /// Opens the newest file if the frame fits, or else the next one. Makes room for all of it.
    fn open_for(&self, frame_bytes: u64) -> io::Result<(File, u64)> {
        match DirBuilder::new().mode(0o700).create(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let mut files = list(&self.directory, self.series);
        let next = files.last().map_or(1, |it| it.number.saturating_add(1));
        let (path, bytes) = match files.pop_if(|it| it.bytes + frame_bytes <= self.file_bytes_max())
        {
            Some(newest) => (newest.path, newest.bytes),
            None => {
                let name = format!("{}-{next:010}", layout(self.series).0);
                (self.directory.join(name), 0)
            }
        };
        let mut total = self.file_bytes_max().max(frame_bytes);
        for file in files.iter().rev() {
            total = total.saturating_add(file.bytes);
            if total > self.series_bytes_max {
                fs::remove_file(&file.path)?;
            }
        }
        let mut options = OpenOptions::new();
        Ok((options.append(true).create(true).mode(0o600).open(path)?, bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: u64 = 1 << 20;

    fn first_bytes(directory: &Path, series: Series) -> Vec<u8> {
        let mut found = Vec::new();
        for file in list(directory, series) {
            file.read_since(0, |payload| found.push(payload[0]));
        }
        found
    }

    #[test]
    fn a_full_series_loses_its_oldest_frames_and_no_other_series_loses_any() {
        let directory = tempfile::tempdir().expect("a directory");
        let [mut regular, mut busy, _] =
            ALL_SERIES.map(|it| SeriesWriter::new(directory.path(), it, BYTES_MAX));
        regular.append(&[7]).expect("written");

        for number in 0..=255 {
            busy.append(&[number; 10_000]).expect("written");
        }

        let files = list(directory.path(), Series::Busy);
        assert!(files.iter().map(|it| it.bytes).sum::<u64>() <= BYTES_MAX / 8 * 3);
        let kept = first_bytes(directory.path(), Series::Busy);
        assert!(kept.len() > 30 && kept.iter().copied().eq(kept[0]..=255), "{kept:?}");
        assert_eq!(first_bytes(directory.path(), Series::Regular), [7]);
    }

    #[test]
    fn a_restart_continues_the_newest_file_behind_a_torn_frame() {
        let directory = tempfile::tempdir().expect("a directory");
        let start = || SeriesWriter::new(directory.path(), Series::Regular, BYTES_MAX);
        let mut writer = start();
        writer.append(&[1; 50]).expect("written");
        writer.append(&[2; 50]).expect("written");
        let (file, bytes) = writer.open.take().expect("open");
        file.set_len(bytes - 9).expect("cut");

        start().append(&[3; 50]).expect("written");

        assert_eq!(first_bytes(directory.path(), Series::Regular), [1, 3]);
        assert_eq!(list(directory.path(), Series::Regular).len(), 1);
    }
}

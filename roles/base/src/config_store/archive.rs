//! The zip file that Nacos exports: one file `GROUP/DATA_ID` for each entry, and metadata.
//!
//! Nothing is written to disk, and no more is decompressed than the store could hold.

mod error;
mod layout;
mod metadata;
mod writer;

use std::collections::BTreeSet;
use std::io::{Read, Seek};

use rollcall_core::encoding::saved_text;
use rollcall_core::limits;
use rollcall_core::meta::config_store::{ConfigAttributes, ConfigEntry, ConfigKey};
use zip::ZipArchive;

use crate::config_store::kind::{inferred_kind, known_kind};
use layout::{APP_METADATA, ArchivedFile, Layout, YAML_METADATA};
use metadata::Metadata;

pub use error::ArchiveError;
pub use writer::{ExportFormat, write};

/// The size of a metadata file: about 500 bytes for each entry of a full store.
const METADATA_BYTES_MAX: usize = 64 << 20;
/// The memory that parsing takes for each byte of metadata.
const METADATA_EXPANSION: usize = 16;
/// How much is decompressed in all.
const DECOMPRESSED_BYTES_MAX: usize = limits::CONFIG_TOTAL_BYTES_MAX + METADATA_BYTES_MAX;

/// The content of an export.
#[derive(Default)]
pub struct Export {
    /// The entries, with 0 as their times.
    pub entries: Vec<ConfigEntry>,
    /// The entries that cannot be imported, each as `NAME: reason`.
    pub invalid: Vec<String>,
    /// What else is left out.
    pub warnings: Vec<String>,
}

/// What happens to the files that `.metadata.yml` does not list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnlistedFiles {
    /// They become entries without attributes, so that people can add files to an export.
    Import,
    /// They are invalid, as in Nacos.
    Skip,
}

/// Reads an export for a namespace. The error says why the whole file is unusable.
pub fn read(source: impl Read + Seek, namespace: &str) -> Result<Export, String> {
    read_within(source, namespace, UnlistedFiles::Import, &mut |_| true).map_err(|it| it.why)
}

/// Like [`read`], but asks `reserve` for the memory of each file before it unpacks that, and fails at the first refusal.
pub fn read_within(
    source: impl Read + Seek,
    namespace: &str,
    unlisted: UnlistedFiles,
    reserve: &mut dyn FnMut(usize) -> bool,
) -> Result<Export, ArchiveError> {
    let zip = ZipArchive::new(source);
    let zip = zip.map_err(|error| format!("it is not a complete zip file ({error})"))?;
    if zip.has_duplicate_names() {
        return Err("it has several files with the same name".to_owned().into());
    }
    // Many programs write UTF-8 names without setting the UTF-8 flag.
    let layout = Layout::of(zip.file_names_raw().map(String::from_utf8_lossy))?;
    let mut reader = ExportReader {
        zip,
        namespace,
        unlisted,
        reserve,
        decompressed_bytes: 0,
        metadata: Metadata::default(),
        export: Export::default(),
    };
    let is_in_root = |file: &&ArchivedFile| file.path.len() == 1;
    let (in_root, entries): (Vec<_>, Vec<_>) = layout.files.iter().partition(is_in_root);
    if entries.len() > limits::CONFIG_ENTRIES_MAX {
        let (count, limit) = (entries.len(), limits::CONFIG_ENTRIES_MAX);
        return Err(format!("it has {count} entries: limit is {limit}").into());
    }
    for file in &layout.outside {
        reader.warn(&file.name(), "ignored, because it is outside the export");
    }
    for file in in_root {
        reader.read_metadata(file)?;
    }
    reader.read_entries(&entries)?;
    Ok(reader.export)
}

struct ExportReader<'a, R> {
    zip: ZipArchive<R>,
    namespace: &'a str,
    unlisted: UnlistedFiles,
    reserve: &'a mut dyn FnMut(usize) -> bool,
    decompressed_bytes: usize,
    metadata: Metadata,
    export: Export,
}

impl<R: Read + Seek> ExportReader<'_, R> {
    fn warn(&mut self, name: &str, what: &str) {
        self.export.warnings.push(format!("{name}: {what}"));
    }

    /// Reserves `factor` times the size of a file, unless it will be refused as longer than `limit`.
    fn reserve_for(
        &mut self,
        file: &ArchivedFile,
        limit: usize,
        factor: usize,
    ) -> Result<(), String> {
        let bytes = self.zip.by_index_raw(file.index).map_or(0, |it| it.size());
        if bytes <= limit as u64 && !(self.reserve)(factor * bytes as usize) {
            return Err("there is not enough memory to unpack it".to_owned());
        }
        Ok(())
    }

    fn read_metadata(&mut self, file: &ArchivedFile) -> Result<(), ArchiveError> {
        let name = file.name();
        let add = match name.as_str() {
            YAML_METADATA => Metadata::add_items,
            APP_METADATA => Metadata::add_apps,
            _ => {
                self.warn(&name, "ignored, because it is not in the folder of a group");
                return Ok(());
            }
        };
        self.reserve_for(file, METADATA_BYTES_MAX, METADATA_EXPANSION)?;
        let bytes = self.decompress(file, METADATA_BYTES_MAX);
        let text = bytes.and_then(|it| saved_text::decode(it).map_err(|why| format!("it {why}")));
        let added =
            text.map_err(ArchiveError::from).and_then(|text| add(&mut self.metadata, &text));
        added.map_err(|error| error.in_file(&name))
    }

    fn read_entries(&mut self, files: &[&ArchivedFile]) -> Result<(), String> {
        let mut paths = BTreeSet::new();
        for file in files {
            if !paths.insert(&file.path) {
                return Err(format!("it has several files named {}", file.name()));
            }
            self.reserve_for(file, limits::CONFIG_CONTENT_BYTES_MAX, 1)?;
            match self.read_entry(file) {
                Ok(entry) => self.export.entries.push(entry),
                Err(why) => self.export.invalid.push(format!("{}: {why}", file.name())),
            }
            if self.decompressed_bytes > DECOMPRESSED_BYTES_MAX {
                let limit = limits::CONFIG_TOTAL_BYTES_MAX;
                return Err(format!("its entries are too large: limit is {limit} bytes"));
            }
        }
        for (group, data_id) in std::mem::take(&mut self.metadata.items).into_keys() {
            let what = "the metadata lists it, but the archive has no such file";
            self.warn(&format!("{group}/{data_id}"), what);
        }
        Ok(())
    }

    fn read_entry(&mut self, file: &ArchivedFile) -> Result<ConfigEntry, String> {
        let [group, data_id] = file.path.as_slice() else {
            return Err("the path is not GROUP/DATA_ID".to_owned());
        };
        if self.unlisted == UnlistedFiles::Skip && self.metadata.is_unlisted(group, data_id) {
            return Err(format!("{YAML_METADATA} does not list it"));
        }
        let attributes = self.metadata.take(group, data_id);
        if file.name().contains(char::REPLACEMENT_CHARACTER) {
            return Err("the name is not UTF-8".to_owned());
        }
        let key = ConfigKey::new(self.namespace, group, data_id).map_err(|it| it.to_string())?;
        let bytes = self.decompress(file, limits::CONFIG_CONTENT_BYTES_MAX)?;
        let content = saved_text::exact_utf8(bytes).map_err(|why| format!("the content {why}"))?;
        if content.trim_ascii().is_empty() {
            return Err(
                "the content is empty, which Nacos clients treat as a missing entry".to_owned()
            );
        }
        let kind = attributes
            .kind
            .as_deref()
            .map_or(inferred_kind(data_id), |it| known_kind(it).unwrap_or(it));
        let described = ConfigAttributes {
            kind: kind.into(),
            app: attributes.app.unwrap_or_default().into(),
            description: attributes.description.unwrap_or_default().into(),
        };
        let entry = ConfigEntry::new(key, content.into(), described, 0)
            .and_then(|it| it.with_tags(&attributes.tags.unwrap_or_default()))
            .and_then(|it| it.with_data_key(&attributes.data_key.unwrap_or_default()))
            .map_err(|refusal| refusal.to_string())?;
        for field in attributes.dropped {
            let what = format!("its field {field} is dropped, because it is unknown or not text");
            self.warn(&file.name(), &what);
        }
        Ok(entry)
    }

    /// The bytes of a file. The size that the archive states is not trusted.
    fn decompress(&mut self, file: &ArchivedFile, limit: usize) -> Result<Vec<u8>, String> {
        let unreadable = |error: &dyn std::error::Error| format!("cannot unpack the file: {error}");
        let source = self.zip.by_index(file.index).map_err(|error| unreadable(&error))?;
        let stated_bytes = source.size();
        if source.is_symlink() {
            return Err("the file is a symbolic link".to_owned());
        }
        if stated_bytes > limit as u64 {
            return Err(format!("too large with {stated_bytes} bytes: limit is {limit}"));
        }
        let mut bytes = Vec::with_capacity(stated_bytes as usize);
        let read = source.take(stated_bytes + 1).read_to_end(&mut bytes);
        self.decompressed_bytes += bytes.len();
        read.map_err(|error| unreadable(&error))?;
        if bytes.len() as u64 > stated_bytes {
            return Err("the file is longer than the archive states".to_owned());
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write};

    use zip::ZipWriter;
    use zip::write::SimpleFileOptions;

    use super::*;

    fn zipped(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
        for (name, content) in files {
            let started = zip.start_file(*name, SimpleFileOptions::default());
            started.expect("a new name");
            zip.write_all(content).expect("memory");
        }
        zip.finish().expect("memory").into_inner()
    }

    #[test]
    fn a_false_size_does_not_lift_the_limit() {
        let large = vec![b'a'; 2 << 20];
        let mut zip = zipped(&[("G/a", &large)]);
        let stated = (large.len() as u32).to_le_bytes();
        while let Some(at) = zip.windows(4).rposition(|it| it == stated) {
            zip[at..at + 4].copy_from_slice(&[9, 0, 0, 0]);
        }

        let export = read(Cursor::new(zip), "public").expect("an archive");

        assert_eq!((export.entries.len(), export.invalid.len()), (0, 1));
    }

    #[test]
    fn a_damaged_archive_never_yields_other_content() {
        let metadata = b"metadata:\n- {dataId: a, group: G, type: yaml}\n";
        let zip = zipped(&[("G/a", b"port: 8080\n"), (YAML_METADATA, metadata)]);

        for at in 0..zip.len() {
            let mut flipped = zip.clone();
            flipped[at] ^= 0x55;
            for bytes in [&flipped[..], &zip[..at]] {
                let entries = read(Cursor::new(bytes), "").unwrap_or_default().entries;
                assert!(entries.iter().all(|it| &**it.content() == "port: 8080\n"));
            }
        }
    }

    #[test]
    fn an_entry_survives_an_export_if_there_is_memory_for_it() {
        let key = ConfigKey::new("dev", "null", "cipher-商店.yml").expect("a valid key");
        let attributes = ConfigAttributes {
            kind: "json".into(),
            app: "007".into(),
            description: " \"a\": \\ #\r\n\0\u{85}\u{2028}\u{feff}😀".into(),
        };
        let entry = ConfigEntry::new(key, "a\r\n".into(), attributes, 0)
            .and_then(|it| it.with_tags("a,b")?.with_data_key("k=="));
        let entry = entry.expect("a small entry");

        let [older, newer] = [ExportFormat::V1, ExportFormat::V2].map(|format| {
            let mut zip = Vec::new();
            write(&mut zip, [&entry], format).expect("memory");
            let refused =
                read_within(Cursor::new(&zip), "dev", UnlistedFiles::Skip, &mut |_| false);
            assert!(refused.is_err());
            read(Cursor::new(zip), "dev").expect("an archive").entries
        });

        assert_eq!((older[0].app(), older[0].md5()), ("007", entry.md5()));
        assert_eq!(newer, [entry]);
    }

    #[test]
    fn two_spellings_of_one_path_are_refused() {
        let zip = zipped(&[("G/a", b"1"), ("G\\a", b"2")]);

        let error = read(Cursor::new(zip), "").err();

        assert_eq!(error.as_deref(), Some("it has several files named G/a"));
    }
}

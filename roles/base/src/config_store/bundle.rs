//! Collects the entries of one import from zip files, folders, plain files and SQL dumps.
//!
//! `rollcall config import` and the console share it.

mod packing;
mod rows;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use rollcall_core::limits;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, dump};
use rollcall_protocol::encoding::saved_text;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

use super::archive::{
    self, Export, FileSet, FolderFiles, Grouping, ReadOptions, Source, UnlistedFiles, ZippedFiles,
};
use super::imported_entry::ImportedAttributes;
use super::kind::has_extension;

const CHUNK_BYTES: u64 = 64 << 10;
/// How Nacos begins the name of an export.
const EXPORT_PREFIX: &str = "nacos_config_export";
const NEEDS_GROUP: Message = message!(
    "file_needs_group",
    "it is neither a zip file nor a SQL dump (*.sql); to import it as one entry, choose its group (--group DEFAULT_GROUP)"
);

/// Where the entries go.
#[derive(Clone, Copy, Debug, Default)]
pub struct ImportTarget<'a> {
    /// Without it, the rows of a dump keep their namespaces, and files go to the default one.
    pub namespace: Option<&'a str>,
    /// The group of files that name none.
    pub group: Option<&'a str>,
}

/// Reads the files of one import.
pub struct BundleReader<'a> {
    target: ImportTarget<'a>,
    reserve: &'a mut dyn FnMut(usize) -> bool,
    work: dump::WorkBudget,
    /// The position of each key among the entries.
    positions: BTreeMap<String, usize>,
    content_bytes: usize,
    has_zip_file: bool,
    has_empty_part: bool,
    bundle: Export,
}

impl<'a> BundleReader<'a> {
    /// A reader that asks `reserve` for memory before it uses that.
    pub fn new(target: ImportTarget<'a>, reserve: &'a mut dyn FnMut(usize) -> bool) -> Self {
        Self {
            target,
            reserve,
            work: dump::WorkBudget::default(),
            positions: BTreeMap::new(),
            content_bytes: 0,
            has_zip_file: false,
            has_empty_part: false,
            bundle: Export::default(),
        }
    }

    /// Sets the work that all SQL dumps together may take.
    #[must_use]
    pub fn with_work(self, work: dump::WorkBudget) -> Self {
        Self { work, ..self }
    }

    /// Adds a file or a folder. The error says why all of it is unusable.
    pub fn add_path(&mut self, path: &Path) -> Result<(), Message> {
        let name = path.file_name().unwrap_or(path.as_os_str()).to_string_lossy();
        if path.is_dir() {
            let part = self.read_files(
                &mut FolderFiles::list(path)?,
                grouping(&name, Grouping::ExportOnly),
                false,
            )?;
            return self.merge(&name, part);
        }
        let file = File::open(path).map_err(Message::verbatim)?;
        self.add_file(&name, &mut BufReader::new(file))
    }

    /// Adds a file. For a zip file, the caller reserves [`archive::directory_memory_bytes`] first.
    pub fn add_file(&mut self, name: &str, source: &mut dyn Source) -> Result<(), Message> {
        let mut head = Vec::new();
        source.take(packing::HEAD_BYTES).read_to_end(&mut head).map_err(Message::verbatim)?;
        if matches!(*head, [b'P', b'K', 3..=7, 4..=8, ..]) || has_extension(name, "zip") {
            self.has_zip_file = true;
            let part = self.read_files(
                &mut ZippedFiles::new(source)?,
                grouping(name, Grouping::FoldersWithWarning),
                name.starts_with(EXPORT_PREFIX) && self.target.group.is_none(),
            )?;
            return self.merge(name, part);
        }
        if let Some(packer) = packing::packer(&head) {
            return Err(message!(
                "file_packed",
                "it is packed with {packer}; unpack it first",
                packer
            ));
        }
        // A pipe cannot be rewound.
        let source = &mut head.as_slice().chain(source);
        let is_dump = has_extension(name, "sql");
        let part = match self.target.group {
            Some(group) if !is_dump => self.read_plain(group, name, source)?,
            _ => match dump::read_within(source, self.reserve, &mut self.work) {
                Ok(dump) if is_dump || !dump.configs.is_empty() || !dump.tenants.is_empty() => {
                    rows::to_export(name, dump, self.target.namespace)?
                }
                Ok(_) => return Err(NEEDS_GROUP),
                Err(error) if is_dump || error.is_dump => return Err(error.to_message()),
                Err(error) => {
                    return Err(message!(
                        "file_fails_as_sql",
                        "{cause}; as SQL, it fails on {error}",
                        cause = NEEDS_GROUP,
                        error
                    ));
                }
            },
        };
        self.merge(name, part)
    }

    /// Like [`Self::add_file`], for one of several files that were selected together, as all files of a folder are.
    pub fn add_selected(&mut self, name: &str, source: &mut dyn Source) -> Result<(), Message> {
        let is_container = has_extension(name, "zip") || has_extension(name, "sql");
        match archive::other_than_config(name) {
            Some(kind) if !is_container || name.starts_with('.') => {
                self.bundle.warnings.push(Message::about(
                    format_args!("{name:.512}"),
                    archive::ignored_remark(kind),
                ));
                Ok(())
            }
            _ => self.add_file(name, source),
        }
    }

    /// Whether a zip file was added.
    pub fn has_zip_file(&self) -> bool {
        self.has_zip_file
    }

    /// Whether a file or folder without any entry was added.
    pub fn has_empty_part(&self) -> bool {
        self.has_empty_part
    }

    /// All that was added. No two entries have the same key.
    pub fn finish(self) -> Export {
        let namespaces = BTreeMap::from_iter(self.bundle.namespaces).into_iter().collect();
        Export { namespaces, ..self.bundle }
    }

    fn read_files(
        &mut self,
        files: &mut dyn FileSet,
        without_group: Grouping<'a>,
        is_from_nacos: bool,
    ) -> Result<Export, Message> {
        let options = ReadOptions {
            namespace: self.target.namespace.unwrap_or_default(),
            grouping: self.target.group.map_or(without_group, Grouping::Single),
            unlisted: UnlistedFiles::Import,
            is_from_nacos,
        };
        archive::read_files(files, options, self.reserve).map_err(|error| error.why)
    }

    fn read_plain(
        &mut self,
        group: &str,
        name: &str,
        source: &mut dyn Read,
    ) -> Result<Export, Message> {
        let (mut bytes, limit) = (Vec::new(), limits::CONFIG_CONTENT_BYTES_MAX);
        while bytes.len() <= limit {
            match source.take(CHUNK_BYTES).read_to_end(&mut bytes).map_err(Message::verbatim)? {
                0 => break,
                // The buffer doubles, and is then copied into the entry.
                count => self.require_memory(3 * count)?,
            }
        }
        let content = match bytes.len() > limit {
            true => Err(message!("file_too_large", "too large: limit is {limit} bytes", limit)),
            false => saved_text::exact_utf8(bytes)
                .map_err(|why| message!("content_encoding", "the content {why}", why)),
        };
        let entry = content.and_then(|content| {
            let key = ConfigKey::new(self.target.namespace.unwrap_or_default(), group, name);
            ImportedAttributes::default().entry(key.map_err(|it| it.to_message())?, content.into())
        });
        let mut part = Export::default();
        match entry {
            Ok(entry) => part.entries.push(entry),
            Err(why) => part.invalid.push(Message::about(name, why)),
        }
        Ok(part)
    }

    fn merge(&mut self, name: &str, part: Export) -> Result<(), Message> {
        if part.entries.is_empty() && part.invalid.is_empty() && part.namespaces.is_empty() {
            self.has_empty_part = true;
            self.bundle.warnings.push(message!(
                "file_without_entries",
                "{name}: it has no entry",
                name
            ));
        }
        for entry in part.entries {
            if self.target.group.is_some_and(|it| it != entry.key().group()) {
                return Err(message!(
                    "file_names_groups",
                    "it names the groups of its entries, so choose none (omit --group)"
                ));
            }
            let key = entry.key().to_string();
            if let Some(&position) = self.positions.get(&key) {
                if !self.bundle.entries[position].has_same_value(&entry) {
                    return Err(message!(
                        "import_defined_twice",
                        "two files define {key} differently; import them into different namespaces or groups",
                        key
                    ));
                }
                continue;
            }
            self.require_memory(2 * (size_of::<ConfigEntry>() + key.len()))?;
            self.content_bytes += entry.content().len();
            self.positions.insert(key, self.bundle.entries.len());
            self.bundle.entries.push(entry);
        }
        let (entries, bytes) = (limits::CONFIG_ENTRIES_MAX, limits::CONFIG_TOTAL_BYTES_MAX);
        if self.bundle.entries.len() > entries || self.content_bytes > bytes {
            return Err(message!(
                "import_too_large",
                "the import is too large: limit is {entries} entries and {bytes} bytes",
                entries,
                bytes
            ));
        }
        self.bundle.namespaces.extend(part.namespaces);
        self.bundle.invalid.extend(part.invalid);
        self.bundle.warnings.extend(part.warnings);
        Ok(())
    }

    fn require_memory(&mut self, bytes: usize) -> Result<(), Message> {
        (self.reserve)(bytes)
            .then_some(())
            .ok_or(message!("file_memory_to_read", "there is not enough memory to read it"))
    }
}

/// The folders of an export are its groups, even if it has no metadata.
fn grouping(name: &str, otherwise: Grouping<'static>) -> Grouping<'static> {
    if name.starts_with(EXPORT_PREFIX) { Grouping::Folders } else { otherwise }
}

/// The number of entries by namespace and group.
pub fn group_counts(entries: &[ConfigEntry]) -> BTreeMap<(&str, &str), usize> {
    let mut counts = BTreeMap::new();
    for key in entries.iter().map(ConfigEntry::key) {
        *counts.entry((key.namespace(), key.group())).or_default() += 1;
    }
    counts
}

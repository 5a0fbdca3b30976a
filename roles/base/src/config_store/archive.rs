//! The zip file that Nacos exports: one file `GROUP/DATA_ID` for each entry, and metadata.
//!
//! A folder, zipped or not, is read in the same way.
//! Nothing is written to disk, and no more is decompressed than the store could hold.

mod apps;
mod error;
mod events;
mod files;
mod layout;
mod memory;
mod metadata;
mod paths;
mod writer;

use std::collections::BTreeSet;
use std::io::{Read, Seek};

use rollcall_core::limits;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey};
use rollcall_protocol::encoding::saved_text;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use crate::config_store::imported_entry::ImportedAttributes;
use crate::config_store::kind::has_extension;
use apps::Apps;
use layout::{ArchivedFile, Layout};
use memory::ReaderMemory;
use metadata::Metadata;
use paths::{APP_METADATA, YAML_METADATA};

pub use error::ArchiveError;
pub(super) use files::{FileSet, FolderFiles, ZippedFiles};
pub use memory::directory_memory_bytes;
pub use paths::renamed_count;
pub(super) use paths::{ignored_remark, other_than_config};
pub use writer::{ExportFormat, write};

/// A metadata file may have this size in any archive, and more in one with many files.
const METADATA_BYTES_MIN: usize = 16 << 20;
/// The further memory for each byte of UTF-16 while it is converted.
const UTF16_EXPANSION: usize = 3;
/// A longer name is shortened in messages. Valid names are shorter.
const NAME_CHARS_MAX: usize = 512;
/// The memory of a line of the report, apart from its text.
const LINE_OVERHEAD_BYTES: usize = 96;
const DUMP_ADVICE: Message = message!(
    "zip_dump_advice",
    "to import a SQL dump, unpack the zip file and choose the dump itself"
);

/// The content of an export.
#[derive(Default)]
pub struct Export {
    /// The entries, with 0 as their times. An attribute that the files do not name is empty, also the type.
    pub entries: Vec<ConfigEntry>,
    /// The namespaces to create, by id. Only a SQL dump has any.
    pub namespaces: Vec<(String, NamespaceInfo)>,
    /// The entries that cannot be imported, each as `NAME: reason`.
    pub invalid: Vec<Message>,
    /// What else is left out or unexpected, each as `NAME: remark`.
    pub warnings: Vec<Message>,
}

/// What happens to the files that `.metadata.yml` does not list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnlistedFiles {
    /// They become entries without attributes, so that people can add files to an export.
    Import,
    /// They are invalid, as in Nacos.
    Skip,
}

/// Where the groups come from if there is no metadata.
#[derive(Clone, Copy)]
pub(super) enum Grouping<'a> {
    /// The folder of a file is its group, as in Nacos.
    Folders,
    /// The same, with a warning unless a folder is named like a group.
    FoldersWithWarning,
    /// The same, but a folder must be named like a group.
    ExportOnly,
    /// All files are in this group, whatever their folders.
    Single(&'a str),
}

pub(super) struct ReadOptions<'a> {
    pub(super) namespace: &'a str,
    pub(super) grouping: Grouping<'a>,
    pub(super) unlisted: UnlistedFiles,
    /// Whether Nacos has named the zip file. Its older format does not list the entries, so any file is one.
    pub(super) is_from_nacos: bool,
}

/// The bytes of an archive. It is passed as a trait object, so that the zip reader is compiled once.
pub trait Source: Read + Seek {}

impl<T: Read + Seek> Source for T {}

/// Reads an export for a namespace. The error says why the whole file is unusable.
pub fn read(mut source: impl Source, namespace: &str) -> Result<Export, Message> {
    read_source(&mut source, namespace, UnlistedFiles::Import, &mut |_| true).map_err(|it| it.why)
}

/// Like [`read`], but asks `reserve` for memory before it uses that, and fails at the first refusal.
///
/// The caller reserves [`directory_memory_bytes`] first.
pub fn read_within(
    mut source: impl Source,
    namespace: &str,
    unlisted: UnlistedFiles,
    reserve: &mut dyn FnMut(usize) -> bool,
) -> Result<Export, ArchiveError> {
    read_source(&mut source, namespace, unlisted, reserve)
}

fn read_source(
    source: &mut dyn Source,
    namespace: &str,
    unlisted: UnlistedFiles,
    reserve: &mut dyn FnMut(usize) -> bool,
) -> Result<Export, ArchiveError> {
    let options =
        ReadOptions { namespace, grouping: Grouping::Folders, unlisted, is_from_nacos: false };
    read_files(&mut ZippedFiles::new(source)?, options, reserve)
}

pub(super) fn read_files(
    files: &mut dyn FileSet,
    options: ReadOptions<'_>,
    reserve: &mut dyn FnMut(usize) -> bool,
) -> Result<Export, ArchiveError> {
    let mut reader = ExportReader {
        files,
        options,
        memory: ReaderMemory::new(reserve),
        content_bytes: 0,
        largest_content_bytes: 0,
        metadata: Metadata::default(),
        export: Export::default(),
    };
    reader.read_all()?;
    Ok(reader.export)
}

struct ExportReader<'a, 'm> {
    files: &'a mut dyn FileSet,
    options: ReadOptions<'a>,
    memory: ReaderMemory<'m>,
    /// The total size of the contents that were unpacked, valid or not.
    content_bytes: usize,
    largest_content_bytes: usize,
    metadata: Metadata,
    export: Export,
}

impl ExportReader<'_, '_> {
    fn read_all(&mut self) -> Result<(), ArchiveError> {
        // The layout depends on the entries that this file lists.
        let top_metadata = self.files.names().position(|it| it == YAML_METADATA);
        if let Some(index) = top_metadata {
            self.read_metadata(index, YAML_METADATA)?;
        }
        let names = self.files.names();
        let layout = Layout::of(names, |group, data_id| self.metadata.lists(group, data_id))?;
        let mut paths = BTreeSet::new();
        if let Some(file) = layout.files.iter().find(|file| !paths.insert(&file.path)) {
            let why = message!(
                "zip_same_name",
                "it has several files named {name}",
                name = format_args!("{:.NAME_CHARS_MAX$}", file.name())
            );
            return Err(why.into());
        }
        if layout.files.iter().any(ArchivedFile::is_metadata) {
            self.options.grouping = Grouping::Folders;
        }
        if let Grouping::Single(group) = self.options.grouping {
            return Ok(self.read_project(&layout.files, group)?);
        }
        let is_in_root = |file: &&ArchivedFile| file.path.len() == 1;
        let (in_root, entries): (Vec<_>, Vec<_>) = layout.files.iter().partition(is_in_root);
        for file in layout.outside.iter().filter(|file| !file.is_in_hidden_folder()) {
            self.warn(
                &file.name(),
                message!("zip_outside_export", "ignored, because it is outside the export"),
            )?;
        }
        for file in in_root.iter().filter(|file| Some(file.index) != top_metadata) {
            match file.name().as_str() {
                name @ (YAML_METADATA | APP_METADATA) => self.read_metadata(file.index, name)?,
                name => self.warn(name, remark_outside_groups(name))?,
            }
        }
        let entries = self.without_other_files(entries)?;
        if matches!(self.options.grouping, Grouping::FoldersWithWarning)
            && entries.is_empty()
            && let Some(dump) = layout.files.iter().find(|file| has_extension(&file.name(), "sql"))
        {
            return Err(message!(
                "zip_holds_dump",
                "it holds {name}; {cause}",
                name = format_args!("{:.NAME_CHARS_MAX$}", dump.name()),
                cause = DUMP_ADVICE
            )
            .into());
        }
        self.check_groups(&entries, !in_root.is_empty())?;
        Ok(self.read_entries(&entries)?)
    }

    /// Leaves out the files that are no entries, and names them. Every layout has this one rule.
    fn without_other_files<'f>(
        &mut self,
        files: Vec<&'f ArchivedFile>,
    ) -> Result<Vec<&'f ArchivedFile>, Message> {
        let mut entries = Vec::new();
        for file in files {
            match file.path.last().and_then(|name| other_than_config(name)) {
                _ if self.is_known_entry(file) => entries.push(file),
                _ if file.is_in_hidden_folder() => {}
                Some(kind) => self.warn(&file.name(), ignored_remark(kind))?,
                None => entries.push(file),
            }
        }
        Ok(entries)
    }

    /// Whether an export shows that a file is an entry, whatever its name.
    fn is_known_entry(&self, file: &ArchivedFile) -> bool {
        let [group, data_id] = file.path.as_slice() else { return false };
        file.is_entry
            || self.metadata.lists(group, data_id)
            || self.metadata.apps.get(group, data_id).is_some()
            || self.options.is_from_nacos && !self.metadata.has_item_list
    }

    /// The folders of a project are rarely groups, and clients would not find such entries.
    ///
    /// An older export may have no metadata either, and one group for all its files would break it.
    fn check_groups(&mut self, files: &[&ArchivedFile], has_others: bool) -> Result<(), Message> {
        if files.iter().any(|file| paths::is_usual_group(&file.path[0])) {
            return Ok(());
        }
        let is_project = has_others || files.iter().any(|file| file.path.len() > 2);
        let option = if is_project { "--group DEFAULT_GROUP" } else { "--group NAME" };
        let advice = message!(
            "zip_group_advice",
            "for a project's files, choose the group that it reads ({option})",
            option
        );
        match (self.options.grouping, files.first()) {
            (Grouping::ExportOnly, _) => Err(message!("zip_no_groups", "it names no groups; for an export, import the zip file; {advice}; for a SQL dump, name its file", advice)),
            (Grouping::FoldersWithWarning, Some(file)) => self.warn(
                &file.path[0],
                message!("zip_folders_become_groups", "the names of folders such as this one become groups, which is right for an export; only {advice}", advice),
            ),
            _ => Ok(()),
        }
    }

    /// Reads a project's folder, which also holds files other than config.
    fn read_project(&mut self, files: &[ArchivedFile], group: &str) -> Result<(), Message> {
        let mut folders = files.iter().flat_map(ArchivedFile::folder);
        if let Some(other) = folders.find(|it| paths::is_usual_group(it) && *it != group) {
            let what = message!(
                "zip_one_group",
                "its files go into the group {group}; to keep the groups of an export, choose none (omit --group)",
                group
            );
            self.warn(other, what)?;
        }
        let entries = self.without_other_files(files.iter().collect())?;
        self.read_entries(&entries)
    }

    /// A line of the report, whose memory is reserved.
    fn line(&self, name: &str, what: Message) -> Result<Message, Message> {
        let line = Message::about(format_args!("{name:.NAME_CHARS_MAX$}"), what);
        self.memory.reserve(LINE_OVERHEAD_BYTES + line.memory_bytes()).map(|()| line)
    }

    fn warn(&mut self, name: &str, what: Message) -> Result<(), Message> {
        self.line(name, what).map(|line| self.export.warnings.push(line))
    }

    fn read_metadata(&mut self, index: usize, name: &str) -> Result<(), ArchiveError> {
        let text = self.metadata_text(index).map_err(ArchiveError::from);
        let added = text.and_then(|text| match name {
            YAML_METADATA => self.metadata.add_items(&text, &self.memory),
            _ => Apps::parse(&text, &self.memory).map(|apps| self.metadata.apps = apps),
        });
        added.map_err(|error| error.in_file(name))
    }

    fn metadata_text(&mut self, index: usize) -> Result<String, Message> {
        let files = self.files.names().count().min(limits::CONFIG_ENTRIES_MAX);
        let limit = METADATA_BYTES_MIN.max(files * limits::CONFIG_HEADER_BYTES_MAX);
        let bytes = self.decompress(index, limit)?;
        if matches!(bytes.first(), Some(0xfe | 0xff)) {
            self.memory.reserve(UTF16_EXPANSION * bytes.len())?;
        }
        saved_text::decode(bytes).map_err(|why| message!("file_encoding", "it {why}", why))
    }

    fn read_entries(&mut self, files: &[&ArchivedFile]) -> Result<(), Message> {
        if files.len() > limits::CONFIG_ENTRIES_MAX {
            let (count, limit) = (files.len(), limits::CONFIG_ENTRIES_MAX);
            return Err(message!(
                "zip_entry_limit",
                "it has {count} entries: limit is {limit}",
                count,
                limit
            ));
        }
        for file in files {
            match self.read_entry(file) {
                Ok(entry) => self.export.entries.push(entry),
                // If memory was refused, this ends the import.
                Err(why) => self.export.invalid.push(self.line(&file.name(), why)?),
            }
            if self.content_bytes > limits::CONFIG_TOTAL_BYTES_MAX {
                let limit = limits::CONFIG_TOTAL_BYTES_MAX;
                return Err(message!(
                    "zip_bytes_limit",
                    "its entries are too large: limit is {limit} bytes",
                    limit
                ));
            }
        }
        for (group, data_id) in std::mem::take(&mut self.metadata.items).into_keys() {
            let what = message!(
                "zip_file_missing",
                "the metadata lists it, but the archive has no such file"
            );
            self.warn(&format!("{group}/{data_id}"), what)?;
        }
        Ok(())
    }

    fn read_entry(&mut self, file: &ArchivedFile) -> Result<ConfigEntry, Message> {
        let (group, data_id) = match (self.options.grouping, file.path.as_slice()) {
            (Grouping::Single(group), [.., data_id]) => (group, data_id),
            (_, [group, data_id]) => (group.as_str(), data_id),
            _ => return Err(message!("zip_wrong_path", "the path is not GROUP/DATA_ID")),
        };
        let is_unlisted = self.metadata.has_item_list && !self.metadata.lists(group, data_id);
        if is_unlisted && self.options.unlisted == UnlistedFiles::Skip {
            return Err(message!("zip_unlisted", "{file} does not list it", file = YAML_METADATA));
        }
        let attributes = self.metadata.take(group, data_id);
        if [group, data_id].iter().any(|it| it.contains(char::REPLACEMENT_CHARACTER)) {
            return Err(message!("file_name_not_utf8", "the name is not UTF-8"));
        }
        let key =
            ConfigKey::new(self.options.namespace, group, data_id).map_err(|it| it.to_message())?;
        let content = self.content(file.index)?;
        let imported = ImportedAttributes {
            kind: attributes.kind.as_deref(),
            app: attributes.app.as_deref(),
            description: attributes.description.as_deref(),
            tags: attributes.tags.as_deref(),
            data_key: attributes.data_key.as_deref(),
        };
        let entry = imported.entry(key, content.into())?;
        if is_unlisted {
            let what = message!(
                "zip_unlisted_defaults",
                "{file} does not list it, so only its content is imported",
                file = YAML_METADATA
            );
            self.warn(&file.name(), what)?;
        }
        for field in attributes.dropped {
            let what = message!(
                "zip_field_dropped",
                "its field {field} is dropped, because it is unknown or not text",
                field = format_args!("{field:.64}")
            );
            self.warn(&file.name(), what)?;
        }
        Ok(entry)
    }

    fn content(&mut self, index: usize) -> Result<String, Message> {
        let limit = limits::CONFIG_CONTENT_BYTES_MAX;
        let stated_bytes = self.files.stated_bytes(index);
        if stated_bytes <= limit as u64 {
            let bytes = stated_bytes as usize;
            self.content_bytes += bytes;
            // One content at a time exists twice, while it is copied into its entry.
            self.memory.reserve(bytes.saturating_sub(self.largest_content_bytes))?;
            self.largest_content_bytes = self.largest_content_bytes.max(bytes);
        }
        let bytes = self.decompress(index, limit)?;
        saved_text::exact_utf8(bytes)
            .map_err(|why| message!("content_encoding", "the content {why}", why))
    }

    /// The bytes of a file, whose memory is reserved. The size that the archive states is not trusted.
    fn decompress(&mut self, index: usize, limit: usize) -> Result<Vec<u8>, Message> {
        let stated_bytes = self.files.stated_bytes(index);
        let source = self.files.open(index)?;
        if stated_bytes > limit as u64 {
            return Err(message!(
                "file_too_large_with",
                "too large with {stated_bytes} bytes: limit is {limit}",
                stated_bytes,
                limit
            ));
        }
        self.memory.reserve(stated_bytes as usize)?;
        let mut bytes = Vec::with_capacity(stated_bytes as usize + 1);
        let read = source.take(stated_bytes + 1).read_to_end(&mut bytes);
        read.map_err(|error| {
            message!(
                "zip_cannot_unpack",
                "cannot unpack the file: {error}",
                error = error.to_string()
            )
        })?;
        if bytes.len() as u64 > stated_bytes {
            return Err(message!("zip_longer_file", "the file is longer than the archive states"));
        }
        Ok(bytes)
    }
}

fn remark_outside_groups(name: &str) -> Message {
    let elsewhere =
        || message!("zip_outside_group", "ignored, because it is not in the folder of a group");
    other_than_config(name).map_or_else(elsewhere, ignored_remark)
}

#[cfg(test)]
mod tests;

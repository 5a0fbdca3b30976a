//! The files of a zip file or of a folder, so that one reader imports both.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use rollcall_core::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use zip::ZipArchive;

use super::{Source, paths};

/// Files that are addressed by their position in [`Self::names`].
pub(crate) trait FileSet {
    fn names(&self) -> Box<dyn Iterator<Item = Cow<'_, str>> + '_>;

    /// The size of a file, which may be false.
    fn stated_bytes(&self, index: usize) -> u64;

    fn open(&mut self, index: usize) -> Result<Box<dyn Read + '_>, Message>;
}

pub(crate) struct ZippedFiles<'a>(ZipArchive<&'a mut dyn Source>);

/// The files below a folder, apart from those in hidden folders such as `.git`.
pub(crate) struct FolderFiles {
    /// The names within the folder, and the paths.
    files: Vec<(String, PathBuf)>,
}

impl<'a> ZippedFiles<'a> {
    pub(crate) fn new(source: &'a mut dyn Source) -> Result<Self, Message> {
        let zip = ZipArchive::new(source);
        let zip = zip.map_err(|error| {
            message!(
                "zip_incomplete",
                "it is not a complete zip file ({error})",
                error = error.to_string()
            )
        })?;
        if zip.has_duplicate_names() {
            return Err(message!("zip_same_names", "it has several files with the same name"));
        }
        // Files that share their data would multiply the time to unpack it.
        let files = (0..zip.len()).filter_map(|index| zip.by_index_data(index).ok());
        let packed_bytes = files.map(|it| it.compressed_size()).fold(0, u64::saturating_add);
        if packed_bytes > zip.central_directory_start() {
            return Err(message!("zip_overlap", "its files overlap"));
        }
        Ok(Self(zip))
    }
}

impl FileSet for ZippedFiles<'_> {
    fn names(&self) -> Box<dyn Iterator<Item = Cow<'_, str>> + '_> {
        // Many programs write UTF-8 names without setting the UTF-8 flag.
        Box::new(self.0.file_names_raw().map(String::from_utf8_lossy))
    }

    fn stated_bytes(&self, index: usize) -> u64 {
        self.0.by_index_data(index).map_or(0, |it| it.size())
    }

    fn open(&mut self, index: usize) -> Result<Box<dyn Read + '_>, Message> {
        let file = self.0.by_index(index).map_err(|error| {
            message!(
                "zip_cannot_unpack",
                "cannot unpack the file: {error}",
                error = error.to_string()
            )
        })?;
        if file.is_symlink() {
            return Err(message!("zip_link", "the file is a symbolic link"));
        }
        Ok(Box::new(file))
    }
}

impl FolderFiles {
    pub(crate) fn list(root: &Path) -> Result<Self, Message> {
        let name = root.file_name().and_then(|it| it.to_str());
        let top = name.filter(|it| paths::is_usual_group(it)).unwrap_or_default();
        let (mut folders, mut files) = (vec![(PathBuf::from(top), root.to_owned())], Vec::new());
        while let Some((prefix, folder)) = folders.pop() {
            let unreadable = |error: io::Error| {
                message!(
                    "folder_unlisted",
                    "cannot list {folder}: {error}",
                    folder = folder.to_string_lossy(),
                    error = error.to_string()
                )
            };
            for item in fs::read_dir(&folder).map_err(unreadable)? {
                let item = item.map_err(unreadable)?;
                let (name, path) = (prefix.join(item.file_name()), item.path());
                if item.file_name().as_encoded_bytes().starts_with(b".") && path.is_dir() {
                    continue;
                }
                // A link to a folder is not followed, because it may form a cycle.
                match item.file_type().map_err(unreadable)?.is_dir() {
                    true => folders.push((name, path)),
                    false => files.push((name.to_string_lossy().into_owned(), path)),
                }
                let limit = 2 * limits::CONFIG_ENTRIES_MAX;
                if files.len() + folders.len() > limit {
                    return Err(message!(
                        "zip_file_limit",
                        "it has too many files: limit is {limit}",
                        limit
                    ));
                }
            }
        }
        files.sort_unstable();
        Ok(Self { files })
    }
}

impl FileSet for FolderFiles {
    fn names(&self) -> Box<dyn Iterator<Item = Cow<'_, str>> + '_> {
        Box::new(self.files.iter().map(|(name, _)| Cow::from(name)))
    }

    fn stated_bytes(&self, index: usize) -> u64 {
        fs::metadata(&self.files[index].1).map_or(0, |it| it.len())
    }

    fn open(&mut self, index: usize) -> Result<Box<dyn Read + '_>, Message> {
        let path = &self.files[index].1;
        // Opening a named pipe would block.
        if !path.is_file() {
            return Err(message!("file_irregular", "it is not a regular file, or a link to one"));
        }
        Ok(Box::new(File::open(path).map_err(|error| {
            message!("file_unreadable", "cannot read the file: {error}", error = error.to_string())
        })?))
    }
}

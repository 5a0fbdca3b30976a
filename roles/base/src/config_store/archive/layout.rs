//! Finds the export within an archive, which people may have unpacked and zipped again.

use super::paths::{self, APP_METADATA, SYSTEM_FOLDER, YAML_METADATA};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// A path is split into at most this many parts, because each takes memory.
const DEPTH_MAX: usize = 16;

/// A file of the archive.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ArchivedFile {
    /// Its position in the archive.
    pub(super) index: usize,
    /// Its folders and its name. Never empty.
    pub(super) path: Vec<String>,
    /// Whether it is known to be an entry, whatever else its name may mean.
    pub(super) is_entry: bool,
}

/// The files of an export.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Layout {
    /// The folders around the export, which the paths in `files` omit.
    pub(super) root: Vec<String>,
    pub(super) files: Vec<ArchivedFile>,
    /// The files that are not below `root`.
    pub(super) outside: Vec<ArchivedFile>,
}

impl ArchivedFile {
    /// Returns `None` for a directory, and for a file that an operating system added.
    fn new(index: usize, name: &str, is_listed: impl Fn(&str, &str) -> bool) -> Option<Self> {
        if let Some((group, data_id)) = name.split_once('/')
            && is_listed(group, data_id)
        {
            return Some(Self { index, path: vec![group.into(), data_id.into()], is_entry: true });
        }
        let parts = name.splitn(DEPTH_MAX, ['/', '\\']).filter(|part| !matches!(*part, "" | "."));
        let mut path: Vec<_> = parts.map(str::to_owned).collect();
        let file = path.last().filter(|_| !name.ends_with(['/', '\\']))?;
        if paths::is_system_file(file) || path.iter().any(|part| part == SYSTEM_FOLDER) {
            return None;
        }
        let is_entry = paths::restore(&mut path);
        Some(Self { index, path, is_entry })
    }

    pub(super) fn name(&self) -> String {
        self.path.join("/")
    }

    pub(super) fn folder(&self) -> &[String] {
        self.path.split_last().map_or(&[], |(_, folder)| folder)
    }

    pub(super) fn is_in_hidden_folder(&self) -> bool {
        !self.is_entry && self.folder().iter().any(|it| it.starts_with('.') && it != "..")
    }

    pub(super) fn is_metadata(&self) -> bool {
        let name = self.path.last().map(String::as_str);
        !self.is_entry && matches!(name, Some(YAML_METADATA | APP_METADATA))
    }
}

impl Layout {
    /// The layout of an archive with these names, in order. The error says why it is not one export.
    ///
    /// Nacos renames no entry, so a path is taken literally if `is_listed` accepts its two parts.
    pub(super) fn of(
        names: impl Iterator<Item = impl AsRef<str>>,
        is_listed: impl Fn(&str, &str) -> bool,
    ) -> Result<Self, Message> {
        let files: Vec<_> = names
            .enumerate()
            .filter_map(|(index, name)| ArchivedFile::new(index, name.as_ref(), &is_listed))
            .collect();
        let root = root(&files)?.to_vec();
        let is_inside = |file: &ArchivedFile| file.folder().starts_with(&root);
        let (mut files, outside): (Vec<_>, Vec<_>) = files.into_iter().partition(is_inside);
        for file in &mut files {
            file.path.drain(..root.len());
        }
        Ok(Self { root, files, outside })
    }
}

/// The folder of the metadata. Without metadata, it is the folder that holds the groups.
fn root(files: &[ArchivedFile]) -> Result<&[String], Message> {
    let mut metadata = files.iter().filter(|file| file.is_metadata());
    if let Some(first) = metadata.next() {
        return match metadata.find(|other| other.folder() != first.folder()) {
            None => Ok(first.folder()),
            Some(other) => Err(message!(
                "zip_several_exports",
                "it holds several exports ({first} and {other}); zip and import each one separately",
                first = format_args!("{:.512}", first.name()),
                other = format_args!("{:.512}", other.name())
            )),
        };
    }
    // A folder such as `.git` says nothing about the layout, unless everything is in one.
    let has_visible = files.iter().any(|file| !file.is_in_hidden_folder());
    let files = files.iter().filter(|file| !has_visible || !file.is_in_hidden_folder());
    let Some(deepest) = files.clone().max_by_key(|file| file.path.len()) else {
        return Ok(&[]);
    };
    let mut root = &deepest.path[..deepest.path.len().saturating_sub(2)];
    while !files.clone().all(|file| file.folder().starts_with(root)) {
        root = &root[..root.len() - 1];
    }
    Ok(root)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The root and the files below it.
    fn found(names: &[&str]) -> (String, Vec<String>) {
        let layout = Layout::of(names.iter(), |_, _| false).expect("one export");
        let files = layout.files.iter().map(ArchivedFile::name);
        (layout.root.join("/"), files.collect())
    }

    #[test]
    fn folders_and_files_that_a_file_manager_adds_are_left_out() {
        let expected = ["G/a.yaml", "H/b"].map(str::to_owned).to_vec();

        for (names, root) in [
            (&["G/a.yaml", "H/b"][..], ""),
            (&["./", "./G/", "./G/a.yaml", "/H/b"], ""),
            (&["x\\", "x\\G\\a.yaml", "x\\H\\b", "x\\Thumbs.db"], "x"),
            (&["x/y/G/a.yaml", "x/y/H/b", "x/.DS_Store"], "x/y"),
            (&["x/G/a.yaml", "x/H/b", "__MACOSX/x/G/._a.yaml"], "x"),
        ] {
            assert_eq!(found(names), (root.to_owned(), expected.clone()));
        }
    }

    #[test]
    fn a_single_group_is_not_taken_for_a_top_folder() {
        assert_eq!(found(&["G/a", "G/b"]).0, "");
        assert_eq!(found(&["x/G/a"]).0, "x");
        assert_eq!(found(&["dev/G/a", "prod/G/a"]).0, "");
    }

    #[test]
    fn the_metadata_marks_the_export() {
        let names = ["notes.txt", "x/.metadata.yml", "x/G/a"];

        let layout = Layout::of(names.iter(), |_, _| false).expect("one export");

        assert_eq!((layout.root.join("/"), layout.files.len()), ("x".into(), 2));
        assert_eq!(layout.outside[0].name(), "notes.txt");
        let several = Layout::of(["dev/.metadata.yml", "prod/.meta.yml"].iter(), |_, _| false);
        assert!(several.is_err_and(|why| why.contains("several exports")));
    }
}

//! The path of each entry in an export.
//!
//! It is `GROUP/DATA_ID`, as in Nacos, unless that is unsafe to unpack or would not be imported. Such
//! an entry is renamed to `+NUMBER/+GROUP+/+DATA_ID+`. No valid name has a plus sign, so this form is
//! unambiguous. Nacos skips and reports a path of more than two parts, and imports the other entries.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use crate::config_store::kind::{has_extension, known_kind};

/// The metadata of an export with types and descriptions.
pub(super) const YAML_METADATA: &str = ".metadata.yml";
/// The metadata of an older export, which names only applications and is not YAML.
pub(super) const APP_METADATA: &str = ".meta.yml";
/// The files and the folder that file managers add.
const SYSTEM_FILES: [&str; 3] = [".DS_Store", "Thumbs.db", "desktop.ini"];
pub(super) const SYSTEM_FOLDER: &str = "__MACOSX";
/// The longest name that common file systems allow.
const FILE_NAME_BYTES_MAX: usize = 255;
const MARK: char = '+';

/// Chooses the paths of one export.
#[derive(Default)]
pub(super) struct ExportPaths {
    /// The hashes of the paths in upper case, because macOS and Windows ignore case.
    taken: BTreeSet<u64>,
    renamed: usize,
}

impl ExportPaths {
    pub(super) fn add(&mut self, key: &ConfigKey) -> String {
        let (group, data_id) = (key.group(), key.data_id());
        let path = format!("{group}/{data_id}");
        if is_ordinary_group(group)
            && is_ordinary_name(data_id)
            && self.taken.insert(hash_of(&path.to_lowercase().to_uppercase()))
        {
            return path;
        }
        self.renamed += 1;
        let mut path = format!("{MARK}{}/{MARK}{group}{MARK}", self.renamed);
        // A long dataId continues in a further part.
        let (head, tail) = data_id.split_at(data_id.floor_char_boundary(FILE_NAME_BYTES_MAX - 2));
        for part in [head, tail].into_iter().filter(|it| !it.is_empty()) {
            path += &format!("/{MARK}{part}{MARK}");
        }
        path
    }
}

/// How many of these entries an export renames. Nacos does not import them.
pub fn renamed_count<'a>(keys: impl IntoIterator<Item = &'a ConfigKey>) -> usize {
    let mut paths = ExportPaths::default();
    for key in keys {
        paths.add(key);
    }
    paths.renamed
}

/// Replaces the end of a renamed entry's path with its group and dataId. Returns whether it was one.
pub(super) fn restore(path: &mut Vec<String>) -> bool {
    let names = path.iter().rev().map_while(|it| it.strip_prefix(MARK)?.strip_suffix(MARK));
    let mut names: Vec<_> = names.collect();
    names.reverse();
    let (Some(start), [group, data_id @ ..]) = (path.len().checked_sub(names.len() + 1), &*names)
    else {
        return false;
    };
    let number = path[start].strip_prefix(MARK).and_then(|it| it.parse::<usize>().ok());
    if number.is_none() || data_id.is_empty() {
        return false;
    }
    let restored = [(*group).to_owned(), data_id.concat()];
    path.truncate(start);
    path.extend(restored);
    true
}

/// Whether a file manager adds files with this name.
pub(super) fn is_system_file(name: &str) -> bool {
    name.starts_with("._") || is_any_of(name, &SYSTEM_FILES)
}

/// Whether a folder has a name such as `DEFAULT_GROUP` or `SEATA_GROUP`.
pub(super) fn is_usual_group(folder: &str) -> bool {
    folder.ends_with("_GROUP")
}

/// What a file among others is, unless it is a config entry.
pub(crate) fn other_than_config(name: &str) -> Option<Message> {
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let is_notice = is_any_of(stem, &["README", "LICENSE", "CHANGELOG"])
        && is_any_of(extension, &["", "txt", "rst", "adoc"]);
    // A dataId such as `order.save` has no other extension.
    let is_copy = is_any_of(extension, &["old", "save", "backup", "tmp"])
        && stem.rsplit_once('.').is_some_and(|(_, it)| known_kind(it).is_ok());
    let is_leftover = is_copy
        || is_any_of(extension, &["bak", "orig", "rej", "swp", "swo", "rpmsave", "rpmnew"])
        || extension.starts_with("dpkg-")
        || name == "nohup.out"
        || name.ends_with('~')
        || name.starts_with("~$")
        || name.starts_with('#') && name.ends_with('#')
        || name.ends_with("Zone.Identifier")
        || is_system_file(name);
    let kinds = [
        (name.starts_with('.'), message!("zip_kind_hidden", "a hidden file")),
        (is_leftover, message!("zip_kind_leftover", "left by an editor or another program")),
        (
            is_notice || has_extension(name, "md"),
            message!("zip_kind_documentation", "a documentation file"),
        ),
        (has_extension(name, "sql"), message!("zip_kind_script", "a SQL script")),
        (has_extension(name, "zip"), message!("zip_kind_zip", "a zip file")),
    ];
    kinds.into_iter().find_map(|(is_kind, kind)| is_kind.then_some(kind))
}

/// The remark about a file of such a kind.
pub(crate) fn ignored_remark(kind: Message) -> Message {
    message!(
        "zip_file_ignored",
        "ignored, because it is {kind}; to import it, choose only that file",
        kind
    )
}

/// Stands in for a name in a table, to save memory.
pub(super) fn hash_of(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

/// Other programs act on hidden folders such as `.ssh`, and Windows takes `C:` for a drive.
fn is_ordinary_group(group: &str) -> bool {
    !group.starts_with('.') && group.chars().nth(1) != Some(':') && is_ordinary_name(group)
}

/// Windows removes a final dot. That rule also covers `.` and `..`.
fn is_ordinary_name(name: &str) -> bool {
    name.len() <= FILE_NAME_BYTES_MAX
        && !name.ends_with('.')
        && !is_system_file(name)
        && !is_any_of(name, &[YAML_METADATA, APP_METADATA, SYSTEM_FOLDER, ".git"])
        && !is_device(name)
}

/// Whether Windows opens a device for this name, which it does with any extension.
fn is_device(name: &str) -> bool {
    let stem = name.split(['.', ':']).next().unwrap_or_default();
    let port = stem.strip_suffix(|it: char| it.is_ascii_digit() || "¹²³".contains(it));
    is_any_of(stem, &["CON", "PRN", "AUX", "NUL"])
        || port.is_some_and(|it| is_any_of(it, &["COM", "LPT"]))
}

fn is_any_of(name: &str, names: &[&str]) -> bool {
    names.iter().any(|it| it.eq_ignore_ascii_case(name))
}

//! The types of config entries, as people and file names spell them.

use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// Nacos's types, each with its other file extension.
pub const KINDS: [(&str, &str); 7] = [
    ("text", "txt"),
    ("properties", "properties"),
    ("yaml", "yml"),
    ("json", "json"),
    ("xml", "xml"),
    ("html", "htm"),
    ("toml", "toml"),
];

/// The type with this name or file extension.
pub fn known_kind(text: &str) -> Result<&'static str, Message> {
    find_kind(text).ok_or_else(|| {
        message!(
            "type_unknown",
            "the type must be one of {types}",
            types = KINDS.map(|it| it.0).join(", ")
        )
    })
}

fn find_kind(text: &str) -> Option<&'static str> {
    let is = |name: &str| name.eq_ignore_ascii_case(text);
    KINDS.iter().find(|(kind, other)| is(kind) || is(other)).map(|(kind, _)| *kind)
}

/// The type that the extension of a dataId implies.
pub fn inferred_kind(data_id: &str) -> &'static str {
    let (_, extension) = data_id.rsplit_once('.').unwrap_or_default();
    find_kind(extension).unwrap_or(KINDS[0].0)
}

/// Gives an entry without a type the one that its dataId implies.
pub fn with_implied_kind(entry: ConfigEntry) -> ConfigEntry {
    if !entry.kind().is_empty() {
        return entry;
    }
    let kind = inferred_kind(entry.key().data_id());
    entry.with_kind(kind).expect("the known types are short")
}

/// Whether the name of a file has this extension, in any case.
pub(super) fn has_extension(name: &str, extension: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, it)| it.eq_ignore_ascii_case(extension))
}

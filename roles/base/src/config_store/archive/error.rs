//! Why a whole archive cannot be imported.

/// An unusable archive.
#[derive(Debug, PartialEq, Eq)]
pub struct ArchiveError {
    /// The reason, for people.
    pub why: String,
    /// Whether an item of the metadata names no entry. Nacos has a separate error code for that.
    pub is_invalid_item: bool,
}

impl ArchiveError {
    pub(super) fn invalid_item(why: String) -> Self {
        Self { why, is_invalid_item: true }
    }

    /// Names the file of the archive that has the error.
    pub(super) fn in_file(self, name: &str) -> Self {
        let why = format!("{name}: {}", self.why);
        Self { why, ..self }
    }
}

impl From<String> for ArchiveError {
    fn from(why: String) -> Self {
        Self { why, is_invalid_item: false }
    }
}

//! Why a whole archive cannot be imported.

use rollcall_protocol::message::Message;

/// An unusable archive.
#[derive(Debug, PartialEq, Eq)]
pub struct ArchiveError {
    /// The reason, for people.
    pub why: Message,
    /// Whether an item of the metadata names no entry. Nacos has a separate error code for that.
    pub is_invalid_item: bool,
}

impl ArchiveError {
    pub(super) fn invalid_item(why: Message) -> Self {
        Self { why, is_invalid_item: true }
    }

    /// Names the file of the archive that has the error.
    pub(super) fn in_file(self, name: &str) -> Self {
        let why = Message::about(name, self.why);
        Self { why, ..self }
    }
}

impl From<Message> for ArchiveError {
    fn from(why: Message) -> Self {
        Self { why, is_invalid_item: false }
    }
}

//! What a batch of config entries does to the store. The admin API reports it, and commands read it.

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use serde::{Deserialize, Serialize};

/// What an import does with one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImportAction {
    /// The entry does not exist, and is created.
    Create,
    /// The entry exists with the same content and attributes, which is no conflict. An entry that
    /// the caller may not read always counts as different.
    Unchanged,
    /// The entry exists, differs and is replaced.
    Overwrite,
    /// The entry exists, differs and is kept.
    Skip,
    /// The entry exists and differs, so nothing is stored.
    Abort,
}

/// What a batch does to the store as this node has it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportReport {
    /// One action for each entry, in order.
    pub actions: Vec<ImportAction>,
    /// How much the contents grow.
    pub added_bytes: i64,
    /// The room in the store before the batch.
    pub free_entries: usize,
    /// The free bytes in the store before the batch.
    pub free_bytes: usize,
    /// How much the memory of the entries grows.
    pub added_memory_bytes: i64,
    /// The memory that is free for the batch.
    pub free_memory_bytes: usize,
    /// The ids of the namespaces that the batch creates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub created_namespaces: Vec<String>,
    /// The namespaces in the batch that the node takes for the default one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub default_aliases: Vec<String>,
    /// The number of existing entries that were not compared, because the caller may not read them.
    #[serde(default)]
    pub uncompared: usize,
    /// What the author should check, such as a syntax error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Message>,
}

impl ImportReport {
    /// Explains the conflicts with entries that the caller may not read, if there are any.
    pub fn uncompared_note(&self) -> Option<Message> {
        let count = self.uncompared;
        (count > 0).then(|| {
            message!(
                "import_unreadable_count",
                "existing entries that count as different because you may not read them: {count}",
                count
            )
        })
    }

    /// Why the store cannot take all of the entries.
    pub fn lack_of_room(&self) -> Option<Message> {
        let entries = self.actions.iter().filter(|it| **it == ImportAction::Create).count();
        let [bytes, memory] = [self.added_bytes, self.added_memory_bytes]
            .map(|it| usize::try_from(it).unwrap_or_default());
        if entries > self.free_entries || bytes > self.free_bytes {
            return Some(message!(
                "import_no_room",
                "the import adds {entries} entries and {bytes} bytes, but the store has room for {free_entries} entries and {free_bytes} bytes",
                entries,
                bytes,
                free_entries = self.free_entries,
                free_bytes = self.free_bytes
            ));
        }
        (memory > self.free_memory_bytes).then(|| message!("import_no_memory", "the import takes {memory} bytes of memory, but the memory budget of the smallest node has room for {free_bytes}; delete entries or add memory", memory, free_bytes = self.free_memory_bytes))
    }
}

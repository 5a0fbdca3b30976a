//! The subcommands and arguments of `rollcall config`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::{AdminArgs, DraftCommand, GrayCommand, SyncArgs};

/// The subcommands of `rollcall config`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ConfigsCommand {
    /// Print the content of an entry
    Get {
        /// The entry
        #[command(flatten)]
        entry: EntryArgs,
        /// Print the content, its MD5 and the other fields as JSON
        #[arg(long)]
        json: bool,
    },
    /// Create an entry, or replace its content
    Set(SetArgs),
    /// Delete an entry and its gray versions
    Delete {
        /// The entry
        #[command(flatten)]
        entry: EntryArgs,
    },
    /// List the entries, without their content
    List(ListArgs),
    /// Import Nacos exports, SQL dumps, folders or plain files
    Import(ImportArgs),
    /// Copy namespaces from another cluster, once or continuously
    Sync(SyncArgs),
    /// Write the entries of a namespace to a zip file that Nacos can import
    Export(ConfigExportArgs),
    /// List the versions of an entry, or the recent changes of all entries
    History(VersionsArgs),
    /// Show the last change of an entry, or compare its versions
    Diff(DiffArgs),
    /// Undo the last change of an entry, or restore one of its versions
    Rollback(RollbackArgs),
    /// Delete the contents of all versions of an entry, on all nodes
    Purge {
        /// The entry
        #[command(flatten)]
        entry: EntryArgs,
    },
    /// List the clients that listen to an entry, and the version that each gets
    Listeners {
        /// The entry
        #[command(flatten)]
        entry: EntryArgs,
        /// Print the listeners as JSON
        #[arg(long)]
        json: bool,
    },
    /// Try other content on some clients first
    #[command(subcommand)]
    Gray(GrayCommand),
    /// Propose content, and review the proposals of others
    #[command(subcommand)]
    Draft(DraftCommand),
}

/// An entry, and the node through which to reach it.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct EntryArgs {
    /// Name of the entry (dataId), such as orders.yaml
    #[arg(value_name = "DATA_ID")]
    pub data_id: String,
    /// Namespace id
    #[arg(long, value_name = "ID", default_value = "public")]
    pub namespace: String,
    /// Group
    #[arg(long, default_value = "DEFAULT_GROUP")]
    pub group: String,
    /// The node to contact
    #[command(flatten)]
    pub admin: AdminArgs,
}

/// The content of an entry, and its attributes.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct ContentArgs {
    /// The content; without it, or with `-`, it is read from --file or standard input
    #[arg(value_name = "CONTENT", allow_negative_numbers = true)]
    pub content: Option<String>,
    /// Read the content from FILE
    #[arg(long, value_name = "FILE", conflicts_with = "content")]
    pub file: Option<PathBuf>,
    /// Format: text, properties, yaml, json, xml, html or toml [default: from the extension of DATA_ID]
    #[arg(long = "type", value_name = "TYPE")]
    pub kind: Option<String>,
    /// Application that the entry belongs to
    #[arg(long, value_name = "NAME")]
    pub app: Option<String>,
    /// Description of the entry
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,
    /// Search labels, separated by commas
    #[arg(long, value_name = "LIST")]
    pub tags: Option<String>,
    /// Encrypted data key that belongs to the content of a cipher-* entry
    #[arg(long, value_name = "KEY")]
    pub encrypted_data_key: Option<String>,
}

/// The arguments of `rollcall config set`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct SetArgs {
    /// The entry
    #[command(flatten)]
    pub entry: EntryArgs,
    /// What to store
    #[command(flatten)]
    pub value: ContentArgs,
    /// Fail unless the current content has this MD5
    #[arg(long, value_name = "MD5", value_parser = md5, conflicts_with = "if_absent")]
    pub if_md5: Option<String>,
    /// Fail if the entry exists
    #[arg(long)]
    pub if_absent: bool,
}

/// The arguments of `rollcall config list`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ListArgs {
    /// List only the entries whose dataId contains TEXT, in any case
    #[arg(value_name = "TEXT")]
    pub named: Option<String>,
    /// List only this namespace [default: all]
    #[arg(long, value_name = "ID")]
    pub namespace: Option<String>,
    /// List only this group [default: all]
    #[arg(long)]
    pub group: Option<String>,
    /// Print the entries as JSON
    #[arg(long)]
    pub json: bool,
    /// The node to contact
    #[command(flatten)]
    pub admin: AdminArgs,
}

/// The arguments of `rollcall config import`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ImportArgs {
    /// Zip files that Nacos exported, SQL dumps of its database, folders or plain files
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// Namespace id to import into [default: public, or those in a SQL dump]
    #[arg(long, value_name = "ID")]
    pub namespace: Option<String>,
    /// Group of plain files, and of all files in a folder or a zipped folder
    #[arg(long)]
    pub group: Option<String>,
    /// What to do if an entry exists and differs
    #[arg(long, value_name = "POLICY", default_value = "abort", ignore_case = true)]
    pub on_conflict: OnConflict,
    /// Import the other entries if some cannot be imported, or if a SQL dump has no end
    #[arg(long)]
    pub skip_invalid: bool,
    /// Make the namespace, or only --group, equal to the folder: also update and delete entries, unless someone has edited them
    #[arg(long, conflicts_with = "skip_invalid")]
    pub prune: bool,
    /// Confirm a bulk delete without a prompt
    #[arg(long, requires = "prune")]
    pub yes: bool,
    /// Run all checks and print what would happen to each entry, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// The node to contact
    #[command(flatten)]
    pub admin: AdminArgs,
}

/// The arguments of `rollcall config export`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ConfigExportArgs {
    /// Zip file to create or replace
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Namespace id [default: public]
    #[arg(long, value_name = "ID")]
    pub namespace: Option<String>,
    /// Export only this group [default: all]
    #[arg(long)]
    pub group: Option<String>,
    /// Succeed even if you may not read some entries, or the node may lack recent changes
    #[arg(long)]
    pub allow_partial: bool,
    /// The node to contact
    #[command(flatten)]
    pub admin: AdminArgs,
}

/// The arguments of `rollcall config history`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct VersionsArgs {
    /// Name of the entry (dataId) [default: all that you may read]
    #[arg(value_name = "DATA_ID")]
    pub data_id: Option<String>,
    /// Namespace id [default: public, or all without DATA_ID]
    #[arg(long, value_name = "ID")]
    pub namespace: Option<String>,
    /// Group [default: DEFAULT_GROUP, or all without DATA_ID]
    #[arg(long)]
    pub group: Option<String>,
    /// List only deletions
    #[arg(long)]
    pub deleted: bool,
    /// Maximum number of versions
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    /// Print the versions as JSON
    #[arg(long)]
    pub json: bool,
    /// The node to contact
    #[command(flatten)]
    pub admin: AdminArgs,
}

/// The arguments of `rollcall config diff`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct DiffArgs {
    /// The entry
    #[command(flatten)]
    pub entry: EntryArgs,
    /// Version to compare, from `rollcall config history`
    #[arg(value_name = "FROM")]
    pub from: Option<u64>,
    /// Version to compare it with [default: the current entry]
    #[arg(value_name = "TO")]
    pub to: Option<u64>,
    /// Show what version FROM itself changed
    #[arg(long, requires = "from", conflicts_with_all = ["to", "file"])]
    pub change: bool,
    /// Compare the current entry, or version FROM, with FILE; `-` is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "to")]
    pub file: Option<PathBuf>,
}

/// The arguments of `rollcall config rollback`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct RollbackArgs {
    /// The entry
    #[command(flatten)]
    pub entry: EntryArgs,
    /// Version to restore, from `rollcall config history` [default: undo the last change]
    #[arg(value_name = "VERSION")]
    pub to: Option<u64>,
    /// Restore the state before VERSION
    #[arg(long, requires = "to")]
    pub before: bool,
    /// Fail unless the current content has this MD5
    #[arg(long, value_name = "MD5", value_parser = md5, conflicts_with = "dry_run")]
    pub if_md5: Option<String>,
    /// Print the differences, but change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// The values of `--on-conflict`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OnConflict {
    /// Import nothing
    Abort,
    /// Keep the existing entry
    Skip,
    /// Replace the existing entry
    Overwrite,
}

pub(super) fn md5(text: &str) -> Result<String, &'static str> {
    let is_md5 = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let md5 = is_md5.then(|| text.to_ascii_lowercase());
    md5.ok_or("must be 32 hexadecimal digits")
}

//! The arguments of `rollcall access`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rollcall_meta_core::auth::AdminRole;

use super::{AdminArgs, PeriodEnd};

/// The subcommands of `rollcall access`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum AccessCommand {
    /// Create an access key, or replace its permissions, and print its secret
    AddKey {
        /// Name of the key; `anonymous` applies to clients without a key
        name: String,
        /// The permissions
        #[command(flatten)]
        permissions: KeyPermissions,
        /// File with a password to use instead of a generated secret; `-` is standard input
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Replace the secret or the password of an access key, and keep the previous one valid for a while
    RotateKey {
        /// Name of the key
        name: String,
        /// When the previous secret expires: a duration such as 24h, a time, or 0
        #[arg(long, value_name = "TIME", value_parser = PeriodEnd::parse)]
        overlap: PeriodEnd,
        /// File with a password to use instead of a generated secret; `-` is standard input
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Name the clients that the change would cut off, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Accept the tokens that Nacos issued to imported users, until a given time
    AcceptNacosTokens {
        /// File with the signing key of Nacos; `-` is standard input
        #[arg(long, value_name = "FILE")]
        key_file: PathBuf,
        /// When to stop: a duration such as 6h, or a time
        #[arg(long, value_name = "TIME", value_parser = PeriodEnd::parse)]
        until: PeriodEnd,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Stop accepting the tokens of Nacos, and remove its signing key
    RefuseNacosTokens {
        /// Name the clients that the change would cut off, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Remove an access key
    RemoveKey {
        /// Name of the key
        name: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Print all access keys and their permissions as JSON
    List {
        /// Accepted for consistency; the output is always JSON
        #[arg(long)]
        json: bool,
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Print all roles with their permissions and members as JSON
    ListRoles {
        /// The node to contact
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Change a user or a role
    #[command(flatten)]
    Users(UserCommand),
}

/// The subcommands of `rollcall access` that change users and roles.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum UserCommand {
    /// Create a user, which is an access key with a password
    AddUser {
        /// Name of the user
        name: String,
        /// File with the password; `-` is standard input
        #[arg(long, value_name = "FILE")]
        password_file: PathBuf,
        /// A role that the user gets; can be repeated
        #[arg(long = "role", value_name = "ROLE")]
        role_names: Vec<String>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Give a user another password, and end its sign-ins, tokens and connections
    ResetPassword {
        /// Name of the user
        name: String,
        /// File with the password; `-` is standard input
        #[arg(long, value_name = "FILE")]
        password_file: PathBuf,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove a user
    RemoveUser {
        /// Name of the user
        name: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Create a role, or replace all its permissions
    AddRole {
        /// Name of the role
        name: String,
        /// r, w, rw or p (propose drafts), and a resource as in Nacos, such as rw:shop:*:*; can be repeated
        #[arg(long = "permission", value_name = "ACTION:RESOURCE")]
        nacos_permissions: Vec<String>,
        #[command(flatten)]
        permissions: KeyPermissions,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove a role from all its members, and delete it
    RemoveRole {
        /// Name of the role
        name: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Give a role to a user or a key
    Bind {
        /// Name of the user or the key
        user: String,
        /// Name of the role
        role: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Take a role from a user or a key
    Unbind {
        /// Name of the user or the key
        user: String,
        /// Name of the role
        role: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

impl UserCommand {
    pub fn options(&self) -> &ChangeArgs {
        match self {
            Self::AddUser { change, .. }
            | Self::ResetPassword { change, .. }
            | Self::RemoveUser { change, .. }
            | Self::AddRole { change, .. }
            | Self::RemoveRole { change, .. }
            | Self::Bind { change, .. }
            | Self::Unbind { change, .. } => change,
        }
    }
}

/// The options of every change of a key, a user or a role.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ChangeArgs {
    /// Name the clients that the change would cut off, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Proceed even if that removes the last administrator, or the first key locks out connected clients
    #[arg(long)]
    pub anyway: bool,
    /// The node to contact
    #[command(flatten)]
    pub admin: AdminArgs,
}

/// The permissions of an access key or a role. Each list of patterns is separated by commas.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct KeyPermissions {
    /// Services that it may publish
    #[arg(long, value_name = "SERVICE,…")]
    pub publish: Option<String>,
    /// Services that it may subscribe to
    #[arg(long, value_name = "SERVICE,…")]
    pub subscribe: Option<String>,
    /// Config entries that it may read
    #[arg(long, value_name = "ENTRY,…")]
    pub read_config: Option<String>,
    /// Config entries that it may create, change and delete
    #[arg(long, value_name = "ENTRY,…")]
    pub write_config: Option<String>,
    /// Config entries for which it may propose drafts
    #[arg(long, value_name = "ENTRY,…")]
    pub propose_config: Option<String>,
    /// Its admin role: nothing, read, operate or administer [default: nothing]
    #[arg(long, value_name = "ROLE")]
    pub may: Option<AdminRole>,
}

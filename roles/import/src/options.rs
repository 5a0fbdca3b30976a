//! The options of an import, apart from the command line that sets them.

use std::path::PathBuf;
use std::time::Duration;

/// Names a Nacos server, and how to copy from it. The fields are named after the flags.
#[derive(Debug)]
pub struct ImportOptions {
    /// The URL of a Nacos server.
    pub url: String,
    /// The name of a Nacos administrator.
    pub username: String,
    /// The file with that user's password, or `-` for standard input.
    pub password_file: Option<PathBuf>,
    /// The certificate authorities for an https URL.
    pub nacos_ca: Option<PathBuf>,
    /// Namespaces that Nacos does not list.
    pub extra_namespaces: Vec<String>,
    /// Whether to change nothing.
    pub dry_run: bool,
    /// Whether to keep copying until a signal arrives.
    pub follow: bool,
    /// Whether only to compare both sides.
    pub verify: bool,
    /// Whether only to print the script for a return to Nacos.
    pub rollback: bool,
    /// Whether to print JSON.
    pub json: bool,
    /// How long a placeholder may stay after its instance has left Nacos.
    pub grace: Duration,
    /// Whether to import users even if that locks out connected clients.
    pub anyway: bool,
}

//! The arguments of `rollcall import-nacos`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use rollcall_base::config::units;
use rollcall_core::limits::{PLACEHOLDER_GRACE_MAX, PLACEHOLDER_GRACE_MIN};

use super::SessionArgs;

/// Names a Nacos server, and how to copy from it.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ImportNacosArgs {
    /// A Nacos server, such as `http://10.9.0.1:8848/nacos`; not the address that you will switch to Rollcall
    #[arg(value_name = "URL")]
    pub url: String,
    /// Name of a Nacos administrator
    #[arg(
        long,
        value_name = "NAME",
        env = "NACOS_USERNAME",
        hide_env_values = true,
        default_value = "nacos"
    )]
    pub username: String,
    /// File with that user's password, or - for standard input [default: the variable NACOS_PASSWORD]
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Certificate authorities for an https URL [default: those of the system]
    #[arg(long, value_name = "FILE")]
    pub nacos_ca: Option<PathBuf>,
    /// Also copy the config entries of this namespace, which Nacos does not list; repeatable
    #[arg(long = "extra-namespace", value_name = "ID")]
    pub extra_namespaces: Vec<String>,
    /// Print what would be copied, and change nothing
    #[arg(long, conflicts_with = "follow")]
    pub dry_run: bool,
    /// Keep copying changes, and list the live instances of Nacos as placeholders, until SIGTERM or SIGINT
    #[arg(long)]
    pub follow: bool,
    /// Compare both sides, change nothing, and exit with 0 only if the clients can be switched
    #[arg(long, conflicts_with_all = ["follow", "dry_run", "anyway"])]
    pub verify: bool,
    /// Print a shell script that restores the offline states and UDP pushes in Nacos, and change nothing
    #[arg(long, conflicts_with_all = ["follow", "dry_run", "verify", "json", "anyway"])]
    pub rollback: bool,
    /// Print progress and results as JSON, one object per line
    #[arg(long)]
    pub json: bool,
    /// How long a placeholder may stay after its instance has left Nacos
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = grace, requires = "follow")]
    pub grace: Duration,
    /// Import users even if the first key locks out connected clients, or the last administrator is removed
    #[arg(long)]
    pub anyway: bool,
    /// The node to contact
    #[command(flatten)]
    pub node: SessionArgs,
}

fn grace(text: &str) -> Result<Duration, String> {
    let grace = units::seconds(text)?;
    if (PLACEHOLDER_GRACE_MIN..=PLACEHOLDER_GRACE_MAX).contains(&grace) {
        return Ok(grace);
    }
    Err(format!("must be from {PLACEHOLDER_GRACE_MIN:?} to {PLACEHOLDER_GRACE_MAX:?}"))
}

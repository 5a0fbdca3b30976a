//! `rollcall check-config`: prints the effective settings, unless a node would refuse to start with them.

use std::path::Path;

use rollcall_base::config::Config;
use rollcall_base::output::{Output, report, warn};
use rollcall_node::{StartError, preflight};

use crate::cli::args::Flags;
use crate::cli::connect;
use crate::cli::error::Error;
use crate::cli::service_unit::{INSTALLED_FILE, ServiceUnit};

/// The settings as TOML or JSON. Unless `is_strict`, what depends on this host or user is only a
/// warning, so that the configuration of another host can be checked.
pub fn run(flags: Flags, as_json: bool, is_strict: bool) -> Result<Output, Error> {
    let file = flags.config.clone();
    let unit = find_unit(file.as_deref()).unwrap_or_default();
    let environment = unit.environment(connect::environment());
    let config = Config::load(file.as_deref(), environment, flags.values())?;
    config.warnings().iter().for_each(|warning| warn(warning));
    config.ignored_inputs().for_each(|line| warn(line));
    if unit.unreadable.is_empty() {
        check_start(&config, is_strict)?;
    } else if is_strict {
        return Err(
            StartError::Unavailable(format!("--strict needs all files of {}", unit.name)).into()
        );
    }
    format(&config, as_json)
}

/// Finds the unit of the file, and reports what the check includes.
fn find_unit(file: Option<&Path>) -> Option<ServiceUnit> {
    if file.is_none() && Path::new(INSTALLED_FILE).exists() {
        report(&format!(
            "checking no file; for the installed node, pass --config {INSTALLED_FILE}"
        ));
    }
    let unit = ServiceUnit::of(file?)?;
    report(&format!("including the settings of {}", unit.name));
    if !unit.unreadable.is_empty() {
        warn(&format!(
            "this user cannot read {}; use sudo to check those, the TLS files, the data directory and the ports",
            unit.unreadable.join(", ")
        ));
    }
    Some(unit)
}

fn check_start(config: &Config, is_strict: bool) -> Result<(), Error> {
    let findings = preflight::check(config)?;
    findings.warnings.iter().for_each(|warning| warn(warning));
    if is_strict && !findings.obstacles.is_empty() {
        return Err(StartError::Unavailable(findings.obstacles.join("; ")).into());
    }
    for obstacle in &findings.obstacles {
        warn(&format!("a node would not start on this host: {obstacle}"));
    }
    Ok(())
}

fn format(config: &Config, as_json: bool) -> Result<Output, Error> {
    if !as_json {
        return Ok(Output::local_text(&config.to_string()));
    }
    let json = serde_json::to_string(config);
    Ok(Output::json(&json.map_err(|error| Error::input(error.to_string()))?))
}

//! `rollcall check-config`: prints the effective settings, unless a node would refuse to start with them.

use rollcall_base::config::Config;

use crate::cli::error::Error;
use crate::cli::output::{Output, warn};
use crate::node::{StartError, preflight};

/// The settings as TOML or JSON. Unless `is_strict`, what depends on this host or user is only a
/// warning, so that the configuration of another host can be checked.
pub fn run(config: &Config, as_json: bool, is_strict: bool) -> Result<Output, Error> {
    config.warnings().iter().for_each(|warning| warn(warning));
    let findings = preflight::check(config)?;
    findings.warnings.iter().for_each(|warning| warn(warning));
    if is_strict && !findings.obstacles.is_empty() {
        return Err(StartError::Unavailable(findings.obstacles.join("; ")).into());
    }
    for obstacle in &findings.obstacles {
        warn(&format!("a node would not start on this host: {obstacle}"));
    }
    if !as_json {
        return Ok(Output::local_text(&config.to_string()));
    }
    let json = serde_json::to_string(config);
    Ok(Output::json(
        &json.map_err(|error| Error::input(error.to_string()))?,
    ))
}

//! Recognizes environment variables that were probably meant as settings, but have no effect.
//!
//! They cannot be errors: Kubernetes defines variables such as `ROLLCALL_PORT` for a Service named
//! `rollcall`, and scripts have variables of their own.

use super::error::environment_variable;
use super::settings::distance;

/// The variable that names the nodes for commands.
pub const HTTP_VARIABLE: &str = "ROLLCALL_HTTP";
const CONFIG_VARIABLE: &str = "ROLLCALL_CONFIG";
/// What people try in place of [`HTTP_VARIABLE`].
const HTTP_GUESSES: [&str; 8] =
    ["http", "httpaddr", "addr", "address", "url", "server", "servers", "endpoints"];

/// The part of a variable's name after a prefix that resembles `ROLLCALL_`. `None` for a variable
/// that is known, or belongs to someone else.
pub(super) fn suspect(variable: &str, value: &str) -> Option<String> {
    let lower = variable.to_ascii_lowercase();
    let (prefix, name) = lower.split_once('_')?;
    let is_known = [HTTP_VARIABLE, CONFIG_VARIABLE].contains(&variable);
    let is_ours = distance("rollcall", prefix) <= 1;
    (is_ours && !is_known && !is_service_link(&lower, value)).then(|| name.to_owned())
}

/// Whether Kubernetes or a Docker link defines such a variable.
pub(super) fn is_service_link(variable: &str, value: &str) -> bool {
    let is_numbered = |(_, rest): (_, &str)| rest.starts_with(|it: char| it.is_ascii_digit());
    variable.contains("_service_host")
        || variable.contains("_service_port")
        || variable.rsplit_once("_port_").is_some_and(is_numbered)
        || variable.ends_with("_port") && value.contains("://")
}

/// The variable that the result of [`suspect`] most likely stands for, if any is similar.
pub(super) fn intended<'a>(
    name: &str,
    keys: impl Iterator<Item = (&'a str, &'a str)>,
) -> Option<String> {
    let name = name.replace('_', "");
    let edits = |valid: &str| {
        let valid = valid.replace('_', "");
        Some(distance(&valid, &name)).filter(|edits| *edits <= (valid.len() / 5).min(2))
    };
    let settings = keys.flat_map(|(section, key)| {
        [format!("{section}{key}"), key.to_owned()]
            .map(|it| (it, environment_variable(section, key)))
    });
    let others = HTTP_GUESSES
        .map(|guess| (guess, HTTP_VARIABLE))
        .into_iter()
        .chain([("config", CONFIG_VARIABLE), ("configfile", CONFIG_VARIABLE)]);
    let candidates = others.map(|(guess, it)| (guess.to_owned(), it.to_owned())).chain(settings);
    let similar = candidates.filter_map(|(guess, variable)| Some((edits(&guess)?, variable)));
    similar.min_by_key(|(edits, _)| *edits).map(|(_, variable)| variable)
}

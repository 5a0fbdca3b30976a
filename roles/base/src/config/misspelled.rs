//! Recognizes environment variables that were probably meant as settings, but have no effect.
//!
//! Most only cause a warning: Kubernetes defines variables such as `ROLLCALL_PORT` for a Service named
//! `rollcall`, and scripts have variables of their own. One for a credential is an error, because
//! the node would run without its protection.

use super::error::environment_variable;
use super::settings::distance;

/// The variable that names the nodes for commands.
pub const HTTP_VARIABLE: &str = "ROLLCALL_HTTP";
const CONFIG_VARIABLE: &str = "ROLLCALL_CONFIG";
/// What people try in place of [`HTTP_VARIABLE`].
const HTTP_GUESSES: [&str; 8] =
    ["http", "httpaddr", "addr", "address", "url", "server", "servers", "endpoints"];
/// The section and key of each credential, the key of its file, and the words that name it.
const CREDENTIALS: [(&str, [&str; 2], &[&str]); 3] = [
    ("access", ["first_password", "first_password_file"], &["password", "passwd", "pass", "pwd"]),
    ("admin", ["token", "token_file"], &["token"]),
    ("cluster", ["secret", "secret_file"], &["secret"]),
];
const FILE_WORDS: [&str; 3] = ["file", "path", "filename"];
/// The words that can accompany the name of a credential. Any other marks a variable of someone else.
const QUALIFIERS: &str = "node session data meta nacos dns cluster tls access admin log first initial default root api user auth security key";

/// The variable for a password, token or secret that `variable` resembles.
pub(super) fn intended_credential(variable: &str, value: &str) -> Option<String> {
    let lower = variable.to_ascii_lowercase();
    let words = lower.split(|it: char| !it.is_ascii_alphanumeric());
    let words = Vec::from_iter(words.filter(|it| !it.is_empty()));
    let is_prefix = |it: &[&str]| distance("rollcall", &it.concat()) <= 1;
    let prefix = (1..=2).find(|count| words.get(..*count).is_some_and(is_prefix))?;
    let words = &words[prefix..];
    if is_service_link(&lower, value) {
        return None;
    }
    if words.iter().any(|it| it.starts_with("encrypt")) && words.iter().any(|it| it.contains("key"))
    {
        return Some(environment_variable("encryption", "key_file"));
    }
    let resembles = |valid: &str, word: &str| distance(valid, word) <= usize::from(valid.len() > 3);
    let has_any =
        |valid: &[&str]| valid.iter().any(|it| words.iter().any(|word| resembles(it, word)));
    let known = CREDENTIALS.iter().flat_map(|(.., names)| names.iter().copied());
    let known = Vec::from_iter(known.chain(FILE_WORDS).chain(QUALIFIERS.split(' ')));
    let is_ours = words.iter().all(|word| known.iter().any(|it| resembles(it, word)));
    let by_words = CREDENTIALS.iter().find(|(.., names)| is_ours && has_any(names));
    if let Some((section, keys, _)) = by_words {
        return Some(environment_variable(section, keys[usize::from(has_any(&FILE_WORDS))]));
    }
    // Words may have run together.
    let keys = CREDENTIALS.iter().flat_map(|(section, keys, _)| keys.map(|key| (*section, key)));
    intended(&words.concat(), keys).filter(|it| !is_known(it))
}

fn is_known(variable: &str) -> bool {
    [HTTP_VARIABLE, CONFIG_VARIABLE].contains(&variable)
}

/// The part of a variable's name after a prefix that resembles `ROLLCALL_`. `None` for a variable
/// that is known, or belongs to someone else.
pub(super) fn suspect(variable: &str, value: &str) -> Option<String> {
    let lower = variable.to_ascii_lowercase();
    let (prefix, name) = lower.split_once('_')?;
    let is_ours = distance("rollcall", prefix) <= 1;
    (is_ours && !is_known(variable) && !is_service_link(&lower, value)).then(|| name.to_owned())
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

//! The former names of renamed keys.
//!
//! Files and variables may use either name. `check-config` prints the alias, because scripts read
//! its output and every release can load it.

struct Alias {
    section: &'static str,
    name: &'static str,
    key: &'static str,
}

static ALIASES: [Alias; 3] = [
    Alias { section: "session", name: "connections_max_of", key: "connection_limits" },
    Alias { section: "tls", name: "lets_strangers_in", key: "client_certificate_optional" },
    Alias { section: "log", name: "follow_one_in", key: "trace_one_in" },
];

/// The key that `name` sets, which is `name` itself unless it is an alias.
pub(super) fn resolve<'a>(section: &str, name: &'a str) -> &'a str {
    let alias = ALIASES.iter().find(|it| it.section == section && it.name == name);
    alias.map_or(name, |it| it.key)
}

/// The alias of a key, if it has one.
pub(super) fn of(section: &str, key: &str) -> Option<&'static str> {
    let alias = ALIASES.iter().find(|it| it.section == section && it.key == key);
    alias.map(|it| it.name)
}

/// Adds a comment with the documented name above each alias in printed settings.
pub(super) fn annotate(mut printed: String) -> String {
    for Alias { name, key, .. } in &ALIASES {
        let line = format!("\n{name} = ");
        printed = printed.replace(&line, &format!("\n# alias of {key}{line}"));
    }
    printed
}

//! Reads and writes `.meta.yml`, the metadata of the older format, which names only applications.
//!
//! A line of Nacos is `GROUP.name~extension.app=APPLICATION`. Several entries can have the same key,
//! and the value cannot escape a separator. Where that would change an application, the export has a
//! further line `GROUP/DATA_ID.app='APPLICATION'` with percent escapes, which Nacos ignores. That line also
//! marks an entry whose name an import would skip.

use std::collections::BTreeMap;

use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::http::parameters::decode_segment;
use rollcall_protocol::message;

use super::error::ArchiveError;
use super::memory::{ReaderMemory, check_count};
use super::paths::{hash_of, other_than_config};

/// Longer than any line with valid names.
const LINE_BYTES_MAX: usize = 16 << 10;
/// The memory of a line in the table, apart from its text.
const LINE_OVERHEAD_BYTES: usize = 192;
/// Nacos refuses a whole file with one of these in a value.
const SEPARATORS: [char; 4] = ['\r', '\n', '=', '|'];

/// The applications of `.meta.yml`, by the key of their line.
#[derive(Debug, Default)]
pub(super) struct Apps(BTreeMap<String, String>);

impl Apps {
    pub(super) fn parse(text: &str, memory: &ReaderMemory<'_>) -> Result<Self, ArchiveError> {
        let mut apps = BTreeMap::new();
        for (line, number) in text.lines().flat_map(|it| it.split('\r')).zip(1_usize..) {
            let line = line.trim();
            if matches!(line, "" | "---" | "...") || line.starts_with('#') {
                continue;
            }
            if line.len() > LINE_BYTES_MAX {
                let why = message!(
                    "zip_line_too_long",
                    "line {number} is too long: limit is {limit} bytes",
                    number,
                    limit = LINE_BYTES_MAX
                );
                return Err(why.into());
            }
            memory.reserve(LINE_OVERHEAD_BYTES + line.len())?;
            let Some((key, app)) = parse_line(line) else {
                let why = message!(
                    "zip_app_line",
                    "line {number} is not GROUP.DATA_ID.app=APPLICATION",
                    number
                );
                return Err(ArchiveError::invalid_item(why));
            };
            apps.insert(key.to_owned(), app);
            // An entry has up to two lines.
            check_count(apps.len().div_ceil(2))?;
        }
        Ok(Self(apps))
    }

    pub(super) fn get(&self, group: &str, data_id: &str) -> Option<&str> {
        let exact = self.0.get(&format!("{group}/{data_id}"));
        exact.or_else(|| self.0.get(&nacos_key(group, data_id))).map(String::as_str)
    }
}

fn parse_line(line: &str) -> Option<(&str, String)> {
    let (key, app) = line.split_once('=')?;
    let (key, app) = (key.trim().strip_suffix(".app")?, app.trim());
    match app.strip_prefix('\'').and_then(|it| it.strip_suffix('\'')) {
        Some(escaped) if key.contains('/') => Some((key, decode_segment(escaped).ok()?)),
        _ => Some((key, app.to_owned())),
    }
}

/// The lines of `.meta.yml` for these entries.
pub(super) fn lines<'a>(entries: &'a [&'a ConfigEntry]) -> impl Iterator<Item = String> + 'a {
    let key_of = |entry: &ConfigEntry| nacos_key(entry.key().group(), entry.key().data_id());
    let has_line = |app: &str| !app.trim().is_empty() && !app.contains(SEPARATORS);
    // The application that a reader finds under each key. The last line wins.
    let found = entries.iter().filter(|it| has_line(it.app()));
    let found: BTreeMap<_, _> = found.map(|it| (hash_of(&key_of(it)), it.app().trim())).collect();
    entries.iter().flat_map(move |entry| {
        let (key, app) = (key_of(entry), entry.app());
        let is_found = found.get(&hash_of(&key)).copied().unwrap_or_default() == app;
        let nacos = has_line(app).then(|| format!("{key}.app={app}\r\n"));
        let looks_foreign = other_than_config(entry.key().data_id()).is_some();
        nacos.into_iter().chain((!is_found || looks_foreign).then(|| exact_line(entry)))
    })
}

fn exact_line(entry: &ConfigEntry) -> String {
    let escaped = entry.app().chars().map(|it| match it == '%' || SEPARATORS.contains(&it) {
        true => format!("%{:02X}", u32::from(it)),
        false => it.to_string(),
    });
    let (key, app) = (entry.key(), escaped.collect::<String>());
    format!("{}/{}.app='{app}'\r\n", key.group(), key.data_id())
}

/// How Nacos names an entry: the last dot of the dataId becomes a tilde.
fn nacos_key(group: &str, data_id: &str) -> String {
    match data_id.rsplit_once('.') {
        Some((name, extension)) => format!("{group}.{name}~{extension}"),
        None => format!("{group}.{data_id}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_older_format_names_applications() {
        let parsed = |text| Apps::parse(text, &ReaderMemory::new(&mut |_| true));

        let apps = parsed("---\nG.a.b~yaml.app=shop\r\n\r\nG.plain.app=x=y\r\n").expect("lines");

        assert_eq!(apps.get("G", "a.b.yaml"), Some("shop"));
        assert_eq!(apps.get("G", "plain"), Some("x=y"));
        assert_eq!(apps.get("H", "plain"), None);
        assert!(parsed("G.a.app=x\r\nnonsense").is_err_and(|it| it.why.starts_with("line 2 ")));
    }
}

//! Writes an export that Nacos can import.

use std::borrow::Borrow;
use std::io::{self, Write};

use rollcall_core::gateway::config_store::kind_of;
use rollcall_core::meta::config_store::ConfigEntry;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use super::layout::{APP_METADATA, YAML_METADATA};
use super::metadata::app_key;

/// The metadata of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportFormat {
    /// Only the applications.
    V1,
    /// All attributes. Nacos ignores the search labels and the data key.
    V2,
}

/// Writes the entries of one namespace, each as soon as it is taken.
pub fn write(
    sink: impl Write,
    entries: impl IntoIterator<Item = impl Borrow<ConfigEntry>>,
    format: ExportFormat,
) -> io::Result<()> {
    // Java reads a file whose size follows its data only if it is deflated.
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Deflated);
    let (mut zip, mut metadata) = (ZipWriter::new_stream(sink), String::new());
    for entry in entries {
        let entry: &ConfigEntry = entry.borrow();
        let key = entry.key();
        zip.start_file(format!("{}/{}", key.group(), key.data_id()), options)?;
        zip.write_all(entry.content().as_bytes())?;
        match format {
            ExportFormat::V1 => add_app(&mut metadata, entry),
            ExportFormat::V2 => add_item(&mut metadata, entry),
        }
    }
    let head = match (format, metadata.is_empty()) {
        (ExportFormat::V1, true) => None,
        (ExportFormat::V1, false) => Some((APP_METADATA, "")),
        (ExportFormat::V2, true) => Some((YAML_METADATA, "metadata: []\n")),
        (ExportFormat::V2, false) => Some((YAML_METADATA, "metadata:\n")),
    };
    if let Some((name, head)) = head {
        zip.start_file(name, options)?;
        zip.write_all(head.as_bytes())?;
        zip.write_all(metadata.as_bytes())?;
    }
    zip.finish()?.into_inner().flush()
}

/// The format cannot escape its separators, and Nacos refuses a whole file with a misplaced one.
fn add_app(metadata: &mut String, entry: &ConfigEntry) {
    let (key, app) = (entry.key(), entry.app());
    if !app.trim().is_empty() && !app.contains(['\r', '\n', '=', '|']) {
        let name = app_key(key.group(), key.data_id());
        metadata.extend([name.as_str(), ".app=", app, "\r\n"]);
    }
}

fn add_item(metadata: &mut String, entry: &ConfigEntry) {
    let fields = [
        ("appName", entry.app()),
        ("configTags", entry.tags()),
        ("dataId", entry.key().data_id()),
        ("desc", entry.description()),
        ("encryptedDataKey", entry.data_key()),
        ("group", entry.key().group()),
        ("type", kind_of(entry)),
    ];
    let mut indent = "- ";
    // Nacos writes `appName` even if it is empty.
    let is_written = |&(name, value): &(&str, &str)| name == "appName" || !value.is_empty();
    for (name, value) in fields.into_iter().filter(is_written) {
        metadata.extend([indent, name, ": ", scalar(value).as_str(), "\n"]);
        indent = "  ";
    }
}

/// A text as YAML. Ordinary names have no quotes, as scripts that search Nacos's exports expect.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];
    if text.is_empty() {
        return "''".to_owned();
    }
    let is_plain = text.starts_with(char::is_alphabetic)
        && text.chars().all(|it| it.is_alphanumeric() || "_-.".contains(it))
        && !KEYWORDS.iter().any(|it| it.eq_ignore_ascii_case(text));
    if is_plain {
        return text.to_owned();
    }
    let escaped = text.chars().map(|it| match it {
        '"' | '\\' => format!("\\{it}"),
        _ if it.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(it) => {
            format!("\\u{:04x}", u32::from(it))
        }
        _ => it.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

#[cfg(test)]
mod tests {
    use rollcall_core::meta::config_store::{ConfigAttributes, ConfigKey};

    use super::*;

    #[test]
    fn an_entry_without_attributes_has_the_item_that_nacos_writes() {
        let key = ConfigKey::new("", "G", "a").expect("a valid key");
        let entry = ConfigEntry::new(key, "1".into(), ConfigAttributes::default(), 0);
        let mut item = String::new();

        add_item(&mut item, &entry.expect("a small entry"));

        assert_eq!(item, "- appName: ''\n  dataId: a\n  group: G\n  type: text\n");
    }
}

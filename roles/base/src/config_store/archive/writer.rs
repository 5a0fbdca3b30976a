//! Writes an export that Nacos can import.

use std::borrow::Borrow;
use std::io::{self, Write};

use rollcall_core::config_store::kind_of;
use rollcall_meta_core::config_store::ConfigEntry;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use super::apps;
use super::paths::{APP_METADATA, ExportPaths, YAML_METADATA};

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
    mut sink: impl Write,
    entries: impl IntoIterator<Item = impl Borrow<ConfigEntry>>,
    format: ExportFormat,
) -> io::Result<()> {
    let mut entries = entries.into_iter().map(|it| Box::new(it) as Box<dyn Borrow<ConfigEntry>>);
    write_boxed(&mut sink, &mut entries, format)
}

/// Takes trait objects, so that the zip writer is compiled once.
fn write_boxed<'a>(
    sink: &mut dyn Write,
    entries: &mut dyn Iterator<Item = Box<dyn Borrow<ConfigEntry> + 'a>>,
    format: ExportFormat,
) -> io::Result<()> {
    // Java reads a file whose size follows its data only if it is deflated.
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Deflated);
    let (mut zip, mut paths) = (ZipWriter::new_stream(sink), ExportPaths::default());
    let mut written = Vec::new();
    for held in entries {
        let entry: &ConfigEntry = (*held).borrow();
        zip.start_file(paths.add(entry.key()), options)?;
        zip.write_all(entry.content().as_bytes())?;
        written.push(held);
    }
    let entries: Vec<&ConfigEntry> = written.iter().map(|it| (**it).borrow()).collect();
    match format {
        ExportFormat::V1 => {
            let mut lines = apps::lines(&entries).peekable();
            // Nacos refuses an empty file.
            if lines.peek().is_some() {
                zip.start_file(APP_METADATA, options)?;
            }
            lines.try_for_each(|line| zip.write_all(line.as_bytes()))?;
        }
        ExportFormat::V2 => {
            let head = if entries.is_empty() { "metadata: []\n" } else { "metadata:\n" };
            zip.start_file(YAML_METADATA, options)?;
            zip.write_all(head.as_bytes())?;
            entries.iter().try_for_each(|entry| zip.write_all(item(entry).as_bytes()))?;
        }
    }
    zip.finish()?.into_inner().flush()
}

/// The item of `.metadata.yml` for an entry.
fn item(entry: &ConfigEntry) -> String {
    let fields = [
        ("appName", entry.app()),
        ("configTags", entry.tags()),
        ("dataId", entry.key().data_id()),
        ("desc", entry.description()),
        ("encryptedDataKey", entry.data_key()),
        ("group", entry.key().group()),
        ("type", kind_of(entry)),
    ];
    let (mut item, mut indent) = (String::new(), "- ");
    // Nacos writes `appName` even if it is empty.
    let is_written = |&(name, value): &(&str, &str)| name == "appName" || !value.is_empty();
    for (name, value) in fields.into_iter().filter(is_written) {
        item.extend([indent, name, ": ", scalar(value).as_str(), "\n"]);
        indent = "  ";
    }
    item
}

/// A text as YAML. Ordinary names have no quotes, as scripts that search Nacos's exports expect.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];
    if text.is_empty() {
        return "''".to_owned();
    }
    let is_plain = text.starts_with(char::is_alphabetic)
        && text.chars().all(|it| it.is_alphanumeric() || "_-.:".contains(it))
        && !text.ends_with(':')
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
    use rollcall_meta_core::config_store::{ConfigAttributes, ConfigKey};

    use super::*;

    #[test]
    fn an_entry_without_attributes_has_the_item_that_nacos_writes() {
        let key = ConfigKey::new("", "G", "a").expect("a valid key");
        let entry = ConfigEntry::new(key, "1".into(), ConfigAttributes::default(), 0);

        let item = item(&entry.expect("a small entry"));

        assert_eq!(item, "- appName: ''\n  dataId: a\n  group: G\n  type: text\n");
    }
}

//! Parses `.metadata.yml`, and combines it with the metadata of the older format.

use std::cell::Cell;
use std::collections::BTreeMap;

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use yaml_rust2::Event;
use yaml_rust2::scanner::TScalarStyle;

use super::apps::Apps;
use super::error::ArchiveError;
use super::events::Events;
use super::memory::{ReaderMemory, check_count};

/// How many fields an item may have. An export writes up to seven.
const ITEM_FIELDS_MAX: usize = 32;
/// The memory of an item in the table, and of one of its fields, apart from their texts.
const ITEM_OVERHEAD_BYTES: usize = 448;
const FIELD_OVERHEAD_BYTES: usize = 64;

/// What an export says about its entries besides their content.
#[derive(Debug, Default)]
pub(super) struct Metadata {
    /// The items of `.metadata.yml`, by group and dataId.
    pub(super) items: BTreeMap<(String, String), Attributes>,
    /// Whether the export has a `.metadata.yml`.
    pub(super) has_item_list: bool,
    pub(super) apps: Apps,
}

/// The attributes of one entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Attributes {
    pub(super) kind: Option<String>,
    pub(super) app: Option<String>,
    pub(super) description: Option<String>,
    pub(super) tags: Option<String>,
    pub(super) data_key: Option<String>,
    /// The names of the fields that have a value and cannot be imported.
    pub(super) dropped: Vec<String>,
}

impl Metadata {
    /// Whether `.metadata.yml` lists this entry.
    pub(super) fn lists(&self, group: &str, data_id: &str) -> bool {
        self.items.contains_key(&(group.to_owned(), data_id.to_owned()))
    }

    /// Removes and returns the attributes of an entry.
    pub(super) fn take(&mut self, group: &str, data_id: &str) -> Attributes {
        let item = self.items.remove(&(group.to_owned(), data_id.to_owned()));
        item.unwrap_or_else(|| Attributes {
            app: self.apps.get(group, data_id).map(str::to_owned),
            ..Attributes::default()
        })
    }

    /// Adds the items of `.metadata.yml`: a list of flat mappings under the key `metadata`.
    pub(super) fn add_items(
        &mut self,
        text: &str,
        memory: &ReaderMemory<'_>,
    ) -> Result<(), ArchiveError> {
        let lookahead = Cell::new(0);
        let mut reader = ItemReader { events: Events::new(text, memory, &lookahead), memory };
        reader.open_list()?;
        self.has_item_list = true;
        while let Some(item) = reader.next_item()? {
            let Item { line, mut fields, mut dropped } = item;
            let mut take = |name| fields.remove(name);
            let (Some(group), Some(data_id)) = (take("group"), take("dataId")) else {
                let why = message!(
                    "zip_item_incomplete",
                    "the item at line {line} lacks group or dataId",
                    line
                );
                return Err(ArchiveError::invalid_item(why));
            };
            let (kind, app, description) = (take("type"), take("appName"), take("desc"));
            let (tags, data_key) = (take("configTags"), take("encryptedDataKey"));
            dropped.extend(fields.into_keys());
            let attributes = Attributes { kind, app, description, tags, data_key, dropped };
            self.items.insert((group, data_id), attributes);
            check_count(self.items.len())?;
        }
        Ok(reader.close()?)
    }
}

/// The fields of one item that are not empty.
struct Item {
    line: usize,
    fields: BTreeMap<String, String>,
    /// The names of the fields whose value is not text.
    dropped: Vec<String>,
}

/// Reads YAML events instead of a document, so that `007` stays text and aliases are not expanded.
struct ItemReader<'a, 'm> {
    events: Events<'a, 'm>,
    memory: &'a ReaderMemory<'m>,
}

impl ItemReader<'_, '_> {
    fn expected(&self, what: Message) -> Message {
        message!("zip_expected", "expected {what} at line {line}", what, line = self.events.line)
    }

    fn open_list(&mut self) -> Result<(), Message> {
        let steps: [fn(&Event) -> bool; 5] = [
            |it| matches!(it, Event::StreamStart),
            |it| matches!(it, Event::DocumentStart),
            |it| matches!(it, Event::MappingStart(..)),
            |it| matches!(it, Event::Scalar(key, ..) if key == "metadata"),
            |it| matches!(it, Event::SequenceStart(..)),
        ];
        self.expect_all(&steps, message!("zip_metadata_list", "`metadata:` and a list"))
    }

    fn close(&mut self) -> Result<(), Message> {
        let steps: [fn(&Event) -> bool; 3] = [
            |it| matches!(it, Event::MappingEnd),
            |it| matches!(it, Event::DocumentEnd),
            |it| matches!(it, Event::StreamEnd),
        ];
        self.expect_all(&steps, message!("zip_file_end", "the end of the file"))
    }

    fn expect_all(&mut self, steps: &[fn(&Event) -> bool], what: Message) -> Result<(), Message> {
        for is_expected in steps {
            if !is_expected(&self.events.next_event()?) {
                return Err(self.expected(what));
            }
        }
        Ok(())
    }

    fn next_item(&mut self) -> Result<Option<Item>, Message> {
        match self.events.next_event()? {
            Event::SequenceEnd => return Ok(None),
            Event::MappingStart(..) => {}
            _ => {
                return Err(self.expected(message!("zip_an_item", "an item with dataId and group")));
            }
        }
        let mut item =
            Item { line: self.events.line, fields: BTreeMap::new(), dropped: Vec::new() };
        self.memory.reserve(ITEM_OVERHEAD_BYTES)?;
        for _ in 0..=ITEM_FIELDS_MAX {
            let name = match self.events.next_event()? {
                Event::MappingEnd => return Ok(Some(item)),
                Event::Scalar(name, ..) => name,
                _ => return Err(self.expected(message!("zip_field_name", "the name of a field"))),
            };
            let Event::Scalar(value, style, _, tag) = self.events.next_event()? else {
                return Err(self.expected(message!(
                    "zip_field_text",
                    "text as the value of {name}",
                    name = format_args!("{name:.64}")
                )));
            };
            self.memory.reserve(FIELD_OVERHEAD_BYTES + name.len() + value.len())?;
            // The parser's strings have spare capacity.
            let (name, value) = (name.as_str().to_owned(), value.as_str().to_owned());
            let is_null = style == TScalarStyle::Plain && matches!(&*value, "~" | "null");
            // Nacos writes text with control characters as `!!binary`.
            if tag.is_some_and(|tag| tag.suffix == "binary") {
                item.dropped.push(name);
            } else if !is_null && !value.is_empty() {
                item.fields.insert(name, value);
            }
        }
        Err(message!(
            "zip_field_limit",
            "the item at line {line} has too many fields: limit is {limit}",
            line = item.line,
            limit = ITEM_FIELDS_MAX
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Metadata, ArchiveError> {
        let mut metadata = Metadata::default();
        metadata.add_items(text, &ReaderMemory::new(&mut |_| true)).map(|()| metadata)
    }

    #[test]
    fn every_value_of_an_item_stays_text() {
        let text = "metadata:\n\
            - appName: '007'\n  configTags: a,b\n  use: x\n  dataId: 1.10\n  desc: |-\n    两\n    lines\n  group: G\n  type: yaml\n\
            - {appName: '', dataId: b, desc: null, group: 'null', type: text}\n";

        for text in [text.to_owned(), text.replace('\n', "\r\n")] {
            let mut metadata = parsed(&text).expect("metadata");

            let expected = Attributes {
                kind: Some("yaml".into()),
                app: Some("007".into()),
                description: Some("两\nlines".into()),
                tags: Some("a,b".into()),
                data_key: None,
                dropped: vec!["use".into()],
            };
            assert_eq!(metadata.take("G", "1.10"), expected);
            let plain = Attributes { kind: Some("text".into()), ..Attributes::default() };
            assert_eq!(metadata.take("null", "b"), plain);
        }
    }

    #[test]
    fn another_shape_is_refused_with_its_line() {
        for (text, why) in [
            ("", "expected `metadata:` and a list"),
            ("items: []", "expected `metadata:` and a list at line 1"),
            ("metadata:\n- a", "expected an item"),
            ("metadata:\n- dataId: a", "at line 2 lacks group or dataId"),
            ("metadata:\n- {group: &a G, dataId: *a}", "the anchor at line 2"),
            ("metadata:\n- {group: [G]}", "expected text"),
            ("metadata:\n- {group: 'G", "invalid YAML"),
            ("metadata: []\nmetadata: []", "the end of the file"),
        ] {
            let error = parsed(text).expect_err(text).why;

            assert!(error.contains(why), "{text}: {error}");
        }
    }
}

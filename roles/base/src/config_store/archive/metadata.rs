//! Parses the two metadata files of Nacos's exports.

use std::collections::BTreeMap;

use yaml_rust2::Event;
use yaml_rust2::parser::Parser;
use yaml_rust2::scanner::TScalarStyle;

use super::error::ArchiveError;

/// What an export says about its entries besides their content.
#[derive(Debug, Default)]
pub(super) struct Metadata {
    /// The items of `.metadata.yml`, by group and dataId.
    pub(super) items: BTreeMap<(String, String), Attributes>,
    /// Whether the export has a `.metadata.yml`.
    has_item_list: bool,
    /// The applications of `.meta.yml`, by [`app_key`].
    apps: BTreeMap<String, String>,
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
    /// Whether there is a `.metadata.yml` that does not list this entry.
    pub(super) fn is_unlisted(&self, group: &str, data_id: &str) -> bool {
        let key = (group.to_owned(), data_id.to_owned());
        self.has_item_list && !self.items.contains_key(&key)
    }

    /// Removes and returns the attributes of an entry.
    pub(super) fn take(&mut self, group: &str, data_id: &str) -> Attributes {
        let item = self.items.remove(&(group.to_owned(), data_id.to_owned()));
        item.unwrap_or_else(|| Attributes {
            app: self.apps.get(&app_key(group, data_id)).cloned(),
            ..Attributes::default()
        })
    }

    /// Adds the lines of `.meta.yml`, each of the form `GROUP.name~extension.app=APPLICATION`.
    pub(super) fn add_apps(&mut self, text: &str) -> Result<(), ArchiveError> {
        let text = text.replace("\r\n", "\n");
        for (line, number) in text.split(['\r', '\n']).map(str::trim).zip(1..) {
            if matches!(line, "" | "---" | "...") || line.starts_with('#') {
                continue;
            }
            let pair = line
                .split_once('=')
                .and_then(|(key, app)| Some((key.trim().strip_suffix(".app")?, app)));
            let Some((key, app)) = pair else {
                let why = format!("line {number} is not GROUP.DATA_ID.app=APPLICATION");
                return Err(ArchiveError::invalid_item(why));
            };
            self.apps.insert(key.to_owned(), app.trim().to_owned());
        }
        Ok(())
    }

    /// Adds the items of `.metadata.yml`: a list of flat mappings under the key `metadata`.
    pub(super) fn add_items(&mut self, text: &str) -> Result<(), ArchiveError> {
        let mut reader = ItemReader { parser: Parser::new_from_str(text), line: 1 };
        reader.open_list()?;
        self.has_item_list = true;
        while let Some(item) = reader.next_item()? {
            let Item { line, mut fields, mut dropped } = item;
            let mut take = |name| fields.remove(name);
            let (Some(group), Some(data_id)) = (take("group"), take("dataId")) else {
                let why = format!("the item at line {line} lacks group or dataId");
                return Err(ArchiveError::invalid_item(why));
            };
            let (kind, app, description) = (take("type"), take("appName"), take("desc"));
            let (tags, data_key) = (take("configTags"), take("encryptedDataKey"));
            dropped.extend(fields.into_keys());
            let attributes = Attributes { kind, app, description, tags, data_key, dropped };
            self.items.insert((group, data_id), attributes);
        }
        Ok(reader.close()?)
    }
}

/// How `.meta.yml` names an entry: the last dot of the dataId becomes a tilde.
pub(super) fn app_key(group: &str, data_id: &str) -> String {
    match data_id.rsplit_once('.') {
        Some((name, extension)) => format!("{group}.{name}~{extension}"),
        None => format!("{group}.{data_id}"),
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
struct ItemReader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    line: usize,
}

impl ItemReader<'_> {
    fn next_event(&mut self) -> Result<Event, String> {
        let token = self.parser.next_token();
        let (event, marker) = token.map_err(|error| format!("invalid YAML: {error}"))?;
        self.line = marker.line();
        Ok(event)
    }

    fn expected(&self, what: &str) -> String {
        format!("expected {what} at line {}", self.line)
    }

    fn open_list(&mut self) -> Result<(), String> {
        let steps: [fn(&Event) -> bool; 5] = [
            |it| matches!(it, Event::StreamStart),
            |it| matches!(it, Event::DocumentStart),
            |it| matches!(it, Event::MappingStart(..)),
            |it| matches!(it, Event::Scalar(key, ..) if key == "metadata"),
            |it| matches!(it, Event::SequenceStart(..)),
        ];
        self.expect_all(&steps, "`metadata:` and a list")
    }

    fn close(&mut self) -> Result<(), String> {
        let steps: [fn(&Event) -> bool; 3] = [
            |it| matches!(it, Event::MappingEnd),
            |it| matches!(it, Event::DocumentEnd),
            |it| matches!(it, Event::StreamEnd),
        ];
        self.expect_all(&steps, "the end of the file")
    }

    fn expect_all(&mut self, steps: &[fn(&Event) -> bool], what: &str) -> Result<(), String> {
        for is_expected in steps {
            if !is_expected(&self.next_event()?) {
                return Err(self.expected(what));
            }
        }
        Ok(())
    }

    fn next_item(&mut self) -> Result<Option<Item>, String> {
        match self.next_event()? {
            Event::SequenceEnd => return Ok(None),
            Event::MappingStart(..) => {}
            _ => return Err(self.expected("an item with dataId and group")),
        }
        let mut item = Item { line: self.line, fields: BTreeMap::new(), dropped: Vec::new() };
        loop {
            let name = match self.next_event()? {
                Event::MappingEnd => return Ok(Some(item)),
                Event::Scalar(name, ..) => name,
                _ => return Err(self.expected("the name of a field")),
            };
            let Event::Scalar(value, style, _, tag) = self.next_event()? else {
                return Err(self.expected(&format!("text as the value of {name}")));
            };
            let is_null = style == TScalarStyle::Plain && matches!(&*value, "~" | "null");
            // Nacos writes text with control characters as `!!binary`.
            if tag.is_some_and(|tag| tag.suffix == "binary") {
                item.dropped.push(name);
            } else if !is_null && !value.is_empty() {
                item.fields.insert(name, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Metadata, ArchiveError> {
        let mut metadata = Metadata::default();
        metadata.add_items(text).map(|()| metadata)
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
            ("metadata:\n- {group: &a G, dataId: *a}", "expected text"),
            ("metadata:\n- {group: 'G", "invalid YAML"),
            ("metadata: []\nmetadata: []", "the end of the file"),
        ] {
            let error = parsed(text).expect_err(text).why;

            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn the_older_format_names_applications() {
        let mut metadata = Metadata::default();

        let added = metadata.add_apps("---\nG.a.b~yaml.app=shop\r\n\r\nG.plain.app=x=y\r\n");

        assert_eq!(added, Ok(()));
        assert_eq!(metadata.take("G", "a.b.yaml").app.as_deref(), Some("shop"));
        assert_eq!(metadata.take("G", "plain").app.as_deref(), Some("x=y"));
        assert_eq!(metadata.take("H", "plain"), Attributes::default());
        let damaged = metadata.add_apps("G.a.app=x\r\nnonsense");
        assert!(damaged.is_err_and(|it| it.why.starts_with("line 2 ")));
    }
}

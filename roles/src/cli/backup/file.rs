//! Parses the file that `rollcall restore` takes: a backup, or SOFARegistry's responses to
//! `GET /persistentData/query`.

use std::collections::BTreeMap;

use rollcall_admin::config_store::record::{self, ConfigRecord};
use serde_json::{Map, Value, json};

/// The section of the stored values, which every backup has.
pub(super) const VALUES: &str = "values";
/// The section of the config entries.
pub(super) const CONFIGS: &str = "configs";
/// The list of the sections that the backup's author could not read.
pub(super) const OMITTED: &str = "omitted";

/// Lists of settings by kind. The node checks them.
pub(super) type Sections = BTreeMap<String, Vec<Value>>;

/// What a file restores.
#[derive(Default)]
pub(super) struct BackupFile {
    pub(super) settings: Sections,
    pub(super) configs: Vec<ConfigRecord>,
    pub(super) warnings: Vec<String>,
}

impl BackupFile {
    /// The error says why the text is not a backup.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let documents: Result<Vec<Value>, _> =
            serde_json::Deserializer::from_str(text).into_iter().collect();
        let mut documents = documents.map_err(|error| error.to_string())?;
        match documents.as_mut_slice() {
            [] => Err("it is empty".to_owned()),
            [Value::Object(sections)] if !is_from_sofaregistry(sections) => {
                Self::from_sections(std::mem::take(sections))
            }
            [Value::Array(responses)] => Self::from_responses(responses),
            responses => Self::from_responses(responses),
        }
    }

    fn from_sections(sections: Map<String, Value>) -> Result<Self, String> {
        let mut file = Self::default();
        for (kind, section) in sections {
            match section {
                Value::Array(items) if kind == CONFIGS => file.configs = records(items)?,
                Value::Array(_) if kind == OMITTED => file.warnings.push(
                    "this backup lacks the config entries, because its author could not read them"
                        .to_owned(),
                ),
                Value::Array(settings) => drop(file.settings.insert(kind, settings)),
                _ => return Err(format!("the field {kind:?} is not a list")),
            }
        }
        Ok(file)
    }

    fn from_responses(responses: &[Value]) -> Result<Self, String> {
        let (mut file, mut values) = (Self::default(), Vec::new());
        for (response, number) in responses.iter().zip(1_usize..) {
            match stored_value(response) {
                Ok(Some(value)) => values.push(value),
                Ok(None) => file.warnings.push(format!(
                    "response {number} is skipped: SOFARegistry had no value for its dataInfoId"
                )),
                Err(why) => return Err(format!("JSON document {number} {why}")),
            }
        }
        if values.is_empty() {
            return Err("it has no value; check the dataInfoId of the query".to_owned());
        }
        file.settings.insert(VALUES.to_owned(), values);
        Ok(file)
    }
}

/// The config entries of a backup, which must all be valid.
fn records(items: Vec<Value>) -> Result<Vec<ConfigRecord>, String> {
    let records = items.into_iter().zip(1_usize..).map(|(item, number)| {
        let record = serde_json::from_value::<ConfigRecord>(item);
        let record = record.map_err(|error| record::without_value(&error));
        let record = record.and_then(|record| Ok(record.to_entry(0).map(|_| record)?));
        record.map_err(|why| format!("config entry number {number}: {why}"))
    });
    records.collect()
}

fn is_from_sofaregistry(fields: &Map<String, Value>) -> bool {
    fields.contains_key("success") || fields.contains_key("dataId")
}

/// The value in a response, in the form of a backup. The response's `data` alone is taken too.
fn stored_value(response: &Value) -> Result<Option<Value>, String> {
    let stored = match response.get("success") {
        None => response,
        Some(Value::Bool(true)) if response["data"].is_null() => return Ok(None),
        Some(Value::Bool(true)) => &response["data"],
        Some(_) => return Err("is the response to a failed request".to_owned()),
    };
    let text = |name: &str| {
        let text = stored[name].as_str();
        text.ok_or_else(|| format!("lacks the text field {name} of persistent data"))
    };
    let mut value = json!({
        "dataId": text("dataId")?, "instanceId": text("instanceId")?, "group": text("group")?,
    });
    if stored.get("data").is_some_and(Value::is_null) {
        return Ok(None);
    }
    value["data"] = text("data")?.into();
    if let Some(version) = stored.get("version").filter(|it| !it.is_null()) {
        let version = version.as_i64().or_else(|| version.as_str()?.parse().ok());
        value["version"] = version.ok_or("has a version that is not an integer")?.into();
    }
    Ok(Some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"dataId":"a","group":"g","instanceId":"i","version":7,"data":"x"}"#;
    const NOTHING: &str = r#"{"success":true,"message":null,"data":null}"#;

    #[test]
    fn responses_of_sofaregistry_are_taken_alone_appended_or_in_a_list() {
        let one = format!(r#"{{"success":true,"message":null,"data":{STORED}}}"#);
        let value: Value = serde_json::from_str(STORED).expect("JSON");

        for (text, count, warnings) in [
            (one.clone(), 1, 0),
            (STORED.to_owned(), 1, 0),
            (format!("{one}{one}\r\n{NOTHING}\n"), 2, 1),
            (format!("[{one}, {STORED}]"), 2, 0),
        ] {
            let file = BackupFile::parse(&text).expect(&text);

            assert_eq!(file.settings[VALUES], vec![value.clone(); count]);
            assert_eq!(file.warnings.len(), warnings);
        }
    }

    #[test]
    fn anything_else_is_refused_with_its_cause() {
        for (text, why) in [
            (" \n", "empty"),
            (NOTHING, "it has no value"),
            (r#"{"success":false}"#, "failed request"),
            (r#"{"success":true,"data":[1]}"#, "lacks the text field"),
            (r#"{"values":[]} {"values":[]}"#, "JSON document 1"),
            (r#"{"values":[],"configs":[{"dataId"#, "EOF"),
            (r#"{"configs":[{"dataId":1}]}"#, "number 1: a value"),
            (r#"{"values":1}"#, "not a list"),
            (r#"{"configs":[{"dataId":"a b","content":"1"}]}"#, "number 1"),
        ] {
            let error = BackupFile::parse(text).err().expect(text);

            assert!(error.contains(why), "{text}: {error}");
        }
    }
}

//! Prompts, which people write as config entries in the group `nacos-ai-prompt`.
//!
//! | dataId | Content |
//! |---|---|
//! | `KEY.json` | The latest version |
//! | `KEY.VERSION.json` | One version |
//! | `KEY.label-version-mapping.json` | `labels`, and optionally `latestVersion` and `versions` |

use std::collections::BTreeMap;

use md5::{Digest, Md5};
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigKey, GrayClient};
use rollcall_protocol::refusal::Refusal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{AiError, AiView, parse, required};
use crate::config_store::ChosenVersion;

const GROUP: &str = "nacos-ai-prompt";

/// Selects a prompt. An empty field selects nothing.
#[derive(Clone, Copy)]
pub struct PromptQuery<'a> {
    pub key: &'a str,
    pub version: &'a str,
    pub label: &'a str,
    /// That of the client's copy.
    pub md5: &'a str,
    /// What the rules of gray releases see.
    pub client: &'a GrayClient,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Prompt {
    prompt_key: Option<String>,
    version: Option<String>,
    template: String,
    variables: Option<Vec<Variable>>,
    #[serde(skip_deserializing)]
    md5: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Variable {
    name: String,
    default_value: Option<String>,
    description: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mapping {
    labels: Option<BTreeMap<String, String>>,
    latest_version: Option<String>,
    versions: Option<Vec<String>>,
}

impl AiView<'_> {
    /// The JSON of a prompt.
    pub fn prompt(&self, query: PromptQuery<'_>) -> Result<String, AiError> {
        let key = required(query.key, "promptKey")?;
        let latest_id = format!("{key}.json");
        if !self.rights.allows_names(Permission::ReadConfig, [&latest_id, self.namespace, GROUP]) {
            self.check(Permission::ReadConfig, GROUP, key)?;
        }
        let mapping = || {
            let found =
                self.read::<Mapping>(&format!("{key}.label-version-mapping.json"), query.client);
            found.map(Option::unwrap_or_default)
        };
        let latest = || self.read::<Prompt>(&latest_id, query.client);
        let wanted = match (query.version, query.label) {
            ("", "") => None,
            ("", label) => match mapping()?.labels.unwrap_or_default().remove(label) {
                None if label != "latest" => {
                    return Err(AiError::NoVersion(format!("label {label} of the prompt {key}")));
                }
                version => version,
            },
            (version, _) => Some(version.to_owned()),
        };
        let found = match wanted {
            Some(version) => self.prompt_version(query, version, &mapping()?)?,
            None => match latest()? {
                Some(prompt) => Some(prompt),
                None => {
                    let mapping = mapping()?;
                    let version = mapping.latest_version.clone();
                    version
                        .map(|it| self.prompt_version(query, it, &mapping))
                        .transpose()?
                        .flatten()
                }
            },
        };
        let missing =
            || AiError::NoItem(format!("prompt {key} {}", query.version).trim_end().to_owned());
        let mut prompt = Prompt { prompt_key: Some(key.to_owned()), ..found.ok_or_else(missing)? };
        let digest = Md5::digest(serde_json::to_vec(&prompt).expect("a struct serializes"));
        prompt.md5 = format!("{:032x}", u128::from_be_bytes(digest.into()));
        if prompt.md5 == query.md5 {
            return Err(AiError::Unchanged);
        }
        Ok(serde_json::to_string(&prompt).expect("a struct serializes"))
    }

    fn prompt_version(
        &self,
        query: PromptQuery<'_>,
        version: String,
        mapping: &Mapping,
    ) -> Result<Option<Prompt>, Refusal> {
        let key = query.key;
        let has_version = |it: &Prompt| it.version.as_ref() == Some(&version);
        // The entry may instead be the latest version of the prompt `KEY.VERSION`, with other readers.
        let mut listed = mapping
            .versions
            .iter()
            .flatten()
            .chain(mapping.labels.iter().flat_map(|it| it.values()));
        let is_listed =
            listed.any(|it| *it == version) || mapping.latest_version.as_ref() == Some(&version);
        let own = self.read::<Prompt>(&format!("{key}.{version}.json"), query.client)?;
        let found = match own.filter(|it| is_listed || has_version(it)) {
            None => self.read(&format!("{key}.json"), query.client)?.filter(has_version),
            own => own,
        };
        Ok(found.map(|it| Prompt { version: Some(version), ..it }))
    }

    fn read<T: DeserializeOwned>(
        &self,
        data_id: &str,
        client: &GrayClient,
    ) -> Result<Option<T>, Refusal> {
        let Ok(key) = ConfigKey::new(self.namespace, GROUP, data_id) else {
            return Ok(None);
        };
        let chosen = self.store.read(|it| ChosenVersion::of(it, &key, client, ""))?;
        chosen.map(|it| parse(&it.entry)).transpose()
    }
}

//! The fields of the editor's form, and the change that they make.
//!
//! The form carries a checksum of each attribute as the edit found it. An attribute that the user has
//! not touched is therefore left as it is, and one that someone else has changed too is a conflict.

use rollcall_admin::config_store::{ConfigEdit, ScopedConfigs, record};
use rollcall_base::config_store::aes;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::config_store::{
    ConfigCondition, ConfigEntry, ConfigKey, GrayRule, Percent, address_list,
};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{Name, mix};

use super::comparison::percentage;
use super::textarea;
use crate::namespace_choice;

/// The conflict for each result of [`EntryForm::attributes`].
const CONFLICTS: [Conflict; 6] = [
    Conflict {
        error: message!("editor_type_changed", "someone else has changed the type"),
        notice_key: "editor.type_changed",
    },
    Conflict {
        error: message!("editor_application_changed", "someone else has changed the application"),
        notice_key: "editor.application_changed",
    },
    Conflict {
        error: message!("editor_description_changed", "someone else has changed the description"),
        notice_key: "editor.description_changed",
    },
    Conflict {
        error: message!("editor_tags_changed", "someone else has changed the tags"),
        notice_key: "editor.tags_changed",
    },
    Conflict {
        error: message!("editor_addresses_changed", "someone else has changed the addresses"),
        notice_key: "editor.addresses_changed",
    },
    Conflict {
        error: message!("editor_percentage_changed", "someone else has changed the percentage"),
        notice_key: "editor.percentage_changed",
    },
];
/// The value of the field `release` that makes the form one for a draft.
pub(super) const AS_DRAFT: &str = "draft";

/// The form has the field `origin` in any case, because the script may restore unsaved text into it.
pub(super) const UNKNOWN_ORIGIN: &str = "unknown";

/// The texts about an attribute that both the user and someone else have changed.
pub(super) struct Conflict {
    pub(super) error: Message,
    pub(super) notice_key: &'static str,
}

/// The fields of the form.
#[derive(Clone, Copy, Default)]
pub(super) struct EntryForm<'a> {
    pub(super) namespace: &'a str,
    pub(super) group: &'a str,
    pub(super) data_id: &'a str,
    /// Empty if it follows from the dataId.
    pub(super) kind: &'a str,
    pub(super) app: &'a str,
    pub(super) description: &'a str,
    /// `None` keeps them.
    pub(super) tags: Option<&'a str>,
    /// It edits a gray version, which has a rule in place of the attributes above.
    pub(super) is_gray: bool,
    pub(super) beta_ips: &'a str,
    pub(super) gray_tag: &'a str,
    pub(super) gray_percent: &'a str,
    /// It submits a draft, and publishes nothing.
    pub(super) is_draft: bool,
    pub(super) note: &'a str,
    /// The revision of the draft that the edit began with. Empty if there was none.
    pub(super) revision: &'a str,
    pub(super) content: &'a str,
    /// The MD5 of the content that the edit began with. Empty for a new entry or gray version.
    pub(super) md5: &'a str,
    /// The [`Self::checksums`] that the edit began with. If it is empty, all attributes count as edited.
    pub(super) base: &'a str,
    /// The MD5 of the ordinary content that the text of a gray version comes from. Empty if there was none.
    pub(super) origin: Option<&'a str>,
}

impl<'a> EntryForm<'a> {
    /// The fields of an entry, apart from its text.
    pub(super) fn of(entry: &'a ConfigEntry) -> Self {
        Self {
            kind: entry.kind(),
            app: entry.app(),
            description: entry.description(),
            tags: Some(entry.tags()),
            is_gray: entry.gray().is_some() && entry.draft().is_none(),
            beta_ips: entry.gray().and_then(GrayRule::beta_addresses).unwrap_or_default(),
            gray_tag: entry.gray().and_then(GrayRule::selected_tag).unwrap_or_default(),
            gray_percent: percentage(entry).trim_end_matches('%'),
            md5: entry.md5(),
            origin: entry.base(),
            ..Self::blank(entry.key())
        }
    }

    pub(super) fn blank(key: &'a ConfigKey) -> Self {
        let (namespace, group, data_id) = (key.namespace(), key.group(), key.data_id());
        Self { namespace, group, data_id, ..Self::default() }
    }

    pub(super) fn submitted(form: &'a Params) -> Self {
        let field = |name| form.raw(name).unwrap_or_default();
        Self {
            namespace: namespace_choice::chosen_in(form),
            group: field("group").trim(),
            data_id: field("dataId").trim(),
            kind: field("type"),
            app: field("app"),
            description: field("description"),
            tags: form.raw("tags"),
            is_gray: form.raw("release").is_some_and(|it| it != AS_DRAFT),
            beta_ips: field("betaIps"),
            gray_tag: field("grayTag").trim(),
            gray_percent: field("grayPercent").trim(),
            is_draft: false,
            note: field("note"),
            revision: field("revision"),
            content: field("content"),
            md5: field("md5"),
            base: field("base"),
            origin: form.raw("origin").filter(|it| *it != UNKNOWN_ORIGIN),
        }
    }

    pub(super) fn key(&self, configs: &ScopedConfigs) -> Result<ConfigKey, ApiError> {
        record::key(self.namespace, self.group, self.data_id)
            .map(|key| configs.resolve_key(key))
            .map_err(|why| ApiError::Invalid { why })
    }

    /// The name of the gray version, or an empty text.
    pub(super) fn gray_name(&self) -> Result<Name, ApiError> {
        let beta_ips = Some(self.beta_ips).filter(|it| !it.trim().is_empty());
        Ok(self.rule(beta_ips, self.gray_percent)?.map(|it| it.name().into()).unwrap_or_default())
    }

    fn rule(&self, beta_ips: Option<&str>, percent: &str) -> Result<Option<GrayRule>, ApiError> {
        let [tag, percent] =
            [self.gray_tag, percent].map(|it| Some(it).filter(|it| !it.is_empty()));
        let rule =
            match (self.is_gray, beta_ips, tag, percent.map(str::parse::<Percent>).transpose()) {
                (false, ..) => Ok(None),
                (true, .., Err(error)) => Err(error.to_message()),
                (true, None, None, Ok(None)) => Err(message!(
                    "editor_needs_rule",
                    "a gray release needs addresses or a tag, or a percentage"
                )),
                (true, .., Ok(percent)) => record::gray_rule(beta_ips, tag, percent),
            };
        rule.map_err(|why| ApiError::Invalid { why })
    }

    /// Whether a browser returns these fields as they are. An `input` drops line breaks.
    pub(super) fn is_editable(&self) -> bool {
        let is_plain = |text: &str| !text.contains(['\0', '\r', '\n']);
        let texts = [self.content, self.description, self.note];
        let lines = [self.app, self.kind, self.tags.unwrap_or_default(), self.beta_ips];
        texts.into_iter().all(textarea::can_hold) && lines.into_iter().all(is_plain)
    }

    /// The attributes that the form has.
    fn attributes(&self) -> [Option<&'a str>; 6] {
        let kind = Some(self.kind).filter(|it| !it.is_empty());
        match self.is_gray {
            true => [None, None, None, None, Some(self.beta_ips), Some(self.gray_percent)],
            false => [kind, Some(self.app), Some(self.description), self.tags, None, None],
        }
    }

    /// A checksum of each attribute.
    pub(super) fn checksums(&self) -> String {
        self.attributes().map(|it| checksum(it.unwrap_or_default())).join("-")
    }

    /// The attributes that the user has changed.
    fn edited(&self) -> [Option<&'a str>; 6] {
        let mut base = self.base.split('-');
        self.attributes().map(|value| {
            let before = base.next();
            value.filter(|it| before != Some(&checksum(it)))
        })
    }

    /// Whether publishing writes more than the content. A gray version is written with its rule.
    pub(super) fn writes_attributes(&self) -> bool {
        self.is_gray || self.edited().iter().any(Option::is_some)
    }

    /// The edited attributes that someone else has changed since they had the checksums `seen`.
    pub(super) fn conflicts(&self, current: &ConfigEntry, seen: &str) -> Vec<Conflict> {
        let theirs = EntryForm::of(current).attributes().map(|it| checksum(it.unwrap_or_default()));
        let seen = seen.split('-').filter(|it| !it.is_empty());
        let all = CONFLICTS.into_iter().zip(self.edited()).zip(theirs).zip(seen);
        let conflicts = all.filter(|(((_, mine), theirs), seen)| {
            theirs != seen && mine.is_some_and(|it| checksum(it) != *theirs)
        });
        conflicts.map(|(((conflict, _), _), _)| conflict).collect()
    }

    /// The change that this form makes to the `current` version, or to the ordinary one if it starts a
    /// gray release.
    pub(super) fn edit(&self, current: Option<&ConfigEntry>) -> Result<ConfigEdit, ApiError> {
        let original = current.map(EntryForm::of).unwrap_or_default();
        // What is created again has nothing to keep.
        let is_kept = current.is_some() && original.is_gray == self.is_gray;
        let [kind, app, description, tags, beta_ips, percent] =
            if is_kept { self.edited() } else { self.attributes() };
        let beta_ips = match beta_ips {
            Some(typed) if typed.trim().is_empty() => None,
            Some(typed) => Some(address_list(typed).map_err(|why| ApiError::Invalid { why })?),
            None => Some(original.beta_ips.to_owned()).filter(|it| !it.is_empty()),
        };
        Ok(ConfigEdit {
            content: textarea::restore_line_endings(
                self.content,
                &current.map(aes::text_of).unwrap_or_default(),
            )
            .into(),
            is_plain_text: true,
            kind: kind.map(str::to_owned),
            app: app.map(str::to_owned),
            description: description
                .map(|it| textarea::restore_line_endings(it, original.description)),
            tags: tags.map(str::to_owned),
            origin: self.origin.map(str::to_owned),
            seen: None,
            data_key: None,
            gray: self.rule(beta_ips.as_deref(), percent.unwrap_or(original.gray_percent))?,
            expected: match self.md5 {
                "" => ConfigCondition::Absent,
                md5 => ConfigCondition::Md5(md5.into()),
            },
        })
    }
}

/// A browser changes line endings, so they do not count.
fn checksum(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    format!("{:x}", text.bytes().fold(1, |state, byte| mix(state ^ u64::from(byte))))
}

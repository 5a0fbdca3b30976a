//! Checks and commits the changes of one caller, whichever port they arrive at.

use std::sync::Arc;

use rollcall_base::config_store::kind::known_kind;
use rollcall_base::config_store::{aes, secrets};
use rollcall_base::http::reply::ApiError;
use rollcall_core::config_store::size_warning;
use rollcall_meta_core::MetaRefusal;
use rollcall_meta_core::config_store::{
    ConfigAuthor, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigRefusal,
    ConfigWrite, DraftChange, GrayRule, KeptAttributes,
};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::record::{ConfigRecord, is_encrypted_name};
use super::{
    ConfigNode, ScopedConfigs, condition, find, find_version, invalid, md5_conflict, no_such_entry,
};
use crate::node::split_refusal;
use crate::operations::settings::may_be_stale;

const HAS_MASK: Message = message!(
    "content_has_mask",
    "the content has the mask of a secret, which was copied from the console; reveal the secret, and copy it again"
);

/// Changes entries in the name of one caller.
pub struct ConfigEditor<'a> {
    pub(super) node: &'a dyn ConfigNode,
    pub(super) configs: &'a ScopedConfigs,
    pub(super) author: ConfigAuthor,
}

/// A new content for one entry. An attribute that is `None` keeps its value.
pub struct ConfigEdit {
    pub content: Arc<str>,
    pub kind: Option<String>,
    pub app: Option<String>,
    pub description: Option<String>,
    pub tags: Option<String>,
    /// It belongs to the content, so it is kept only with the same content.
    pub data_key: Option<String>,
    /// The content is as people read it, so an entry of the AES plugin gets it encrypted.
    pub is_plain_text: bool,
    /// The content is for the gray version with this rule.
    pub gray: Option<GrayRule>,
    pub expected: ConfigCondition,
    /// See [`ConfigEntry::with_base`].
    pub origin: Option<String>,
    /// See [`ConfigWrite::seen`].
    pub seen: Option<Arc<ConfigEntry>>,
}

/// Why a write is not known to be applied.
pub(super) enum WriteError {
    /// Its condition does not hold, or it exceeds a limit.
    Refused(ConfigRefusal),
    Failed(ApiError),
}

impl ConfigEdit {
    /// Makes plain text the content of an entry with these versions, of which it replaces the first.
    pub fn seal(&mut self, key: &ConfigKey, versions: &[&ConfigEntry]) -> Result<(), ApiError> {
        let has_mask = |text: &str| text.contains(secrets::MASK);
        if has_mask(&self.content) && !versions.iter().any(|it| has_mask(&aes::text_of(it))) {
            return Err(invalid(HAS_MASK));
        }
        if std::mem::take(&mut self.is_plain_text)
            && self.data_key.is_none()
            && let Some((content, data_key)) = aes::seal(key.data_id(), &self.content, versions)
        {
            (self.content, self.data_key) = (content.into(), Some(data_key));
        }
        Ok(())
    }

    /// What the edit makes of the `current` entry. A new gray version starts from the ordinary one.
    pub fn to_entry(
        &self,
        key: &ConfigKey,
        current: Option<&ConfigEntry>,
        now_ms: u64,
    ) -> Result<ConfigEntry, ApiError> {
        if let Some(why) = size_warning(&self.content) {
            return Err(invalid(why));
        }
        let fresh = || ConfigRecord::new(key, Arc::clone(&self.content));
        let kept = current.map_or_else(fresh, ConfigRecord::of);
        let kind = match &self.kind {
            Some(kind) if self.kind != kept.kind => {
                Some(known_kind(kind).map_err(invalid)?.to_owned())
            }
            _ => kept.kind,
        };
        let data_key = kept.encrypted_data_key.filter(|_| kept.content == self.content);
        let record = ConfigRecord {
            kind,
            app: self.app.clone().or(kept.app),
            description: self.description.clone().or(kept.description),
            tags: self.tags.clone().or_else(|| current.map(|it| it.tags().to_owned())),
            encrypted_data_key: self.data_key.clone().or(data_key),
            ..fresh()
        };
        Ok(record.to_entry(now_ms).map_err(invalid)?.with_gray(self.gray.clone()))
    }
}

impl ConfigEditor<'_> {
    /// Creates an entry or a gray version, or replaces its content. Returns the result, and whether it differs from
    /// what was stored. For a caller who may not read the entry, it always does.
    pub async fn put(
        &self,
        key: &ConfigKey,
        mut edit: ConfigEdit,
    ) -> Result<(Arc<ConfigEntry>, bool), ApiError> {
        self.configs.check_write(key)?;
        self.check_condition(key, &edit.expected)?;
        let gray_name = edit.gray.as_ref().map_or("", GrayRule::name);
        if edit.is_plain_text && aes::is_aes_name(key.data_id()) {
            may_be_stale(self.node).await;
        }
        let current =
            find_version(self.node, key, gray_name).or_else(|_| find(self.node, key)).ok();
        let others = Vec::from_iter(self.node.configs().versions(key).cloned());
        edit.seal(key, &Vec::from_iter(current.iter().chain(&others).map(Arc::as_ref)))?;
        let entry = edit.to_entry(key, current.as_deref(), self.node.wall_ms())?;
        // This node may not have the latest attributes.
        let kept = KeptAttributes {
            kind: edit.kind.is_none(),
            app: edit.app.is_none(),
            description: edit.description.is_none(),
            tags: edit.tags.is_none(),
            data_key: edit.data_key.is_none(),
        };
        let conflict = match edit.expected {
            ConfigCondition::Absent => {
                message!("entry_exists", "config entry {entry} already exists", entry)
            }
            _ if edit.seen.is_some() => message!(
                "entry_changed",
                "config entry {entry} was changed or deleted by someone else",
                entry
            ),
            _ => md5_conflict(&entry),
        };
        let put = ConfigCommand::Put { entry: Arc::new(entry.clone()), expected: edit.expected };
        let write = self.publication(put, kept, edit.origin.as_deref()).await;

        // A kept data key shows that the content is the stored one.
        let entry = match write.command.entries() {
            [written] if self.configs.may_read(key) => Arc::clone(written),
            _ => {
                let data_key = edit.data_key.as_deref().unwrap_or_default();
                Arc::new(entry.with_data_key(data_key).map_err(WriteError::Refused)?)
            }
        };
        let changed = self.commit(ConfigWrite { seen: edit.seen, ..write }, &conflict).await?;
        Ok((entry, changed > 0 || !self.configs.may_read(key)))
    }

    /// Deletes an entry with its gray versions. It must exist, and must have the MD5 if one is given.
    pub async fn remove(&self, key: &ConfigKey, md5: Option<&str>) -> Result<(), ApiError> {
        self.configs.check_write(key)?;
        let expected = condition(md5, false)?;
        self.check_condition(key, &expected)?;
        self.commit_removal(key, ConfigCommand::RemoveWithGray { key: key.clone(), expected }).await
    }

    pub(super) async fn commit_removal(
        &self,
        key: &ConfigKey,
        command: ConfigCommand,
    ) -> Result<(), ApiError> {
        match self.commit(self.write(command), &md5_conflict(key)).await? {
            0 => Err(no_such_entry(key)),
            _ => Ok(()),
        }
    }

    pub(super) fn check_condition(
        &self,
        key: &ConfigKey,
        expected: &ConfigCondition,
    ) -> Result<(), ApiError> {
        let why = message!(
            "needs_read_for_md5",
            "a condition with an MD5 needs the permission to read the entry: the admin token, the role administer, or a key whose --read-config matches it"
        );
        self.configs.may_expect(key, expected).then_some(()).ok_or(ApiError::Forbidden { why })
    }

    pub(super) fn write(&self, command: ConfigCommand) -> ConfigWrite {
        ConfigWrite::new(command, self.author.clone(), self.node.wall_ms())
    }

    /// Like [`Self::write`], but a gray version gets its base, and a ciphertext its data key. Those of a restore
    /// or a rollback bring their own.
    pub(super) async fn publication(
        &self,
        mut command: ConfigCommand,
        mut kept: KeptAttributes,
        origin: Option<&str>,
    ) -> ConfigWrite {
        if let ConfigCommand::Put { entry, .. } = &mut command
            && std::mem::take(&mut kept.data_key)
        {
            if is_encrypted_name(entry.key().data_id()) {
                may_be_stale(self.node).await;
            }
            let store = self.node.configs();
            if store.version_with_content_of(entry).is_some() {
                *entry = Arc::new(store.with_known_data_key(ConfigEntry::clone(entry)));
            }
        }
        if let ConfigCommand::Put { entry, .. } = &mut command
            && entry.gray().is_some()
        {
            // A stale replica gives an earlier base, which only makes a promotion ask for confirmation.
            may_be_stale(self.node).await;
            let store = self.node.configs();
            let [ordinary, previous] =
                [store.get(entry.key()), store.find(entry.id())].map(|it| it.map(Arc::as_ref));
            *entry = Arc::new(
                ConfigEntry::clone(entry).with_base(ordinary, previous, origin, kept.tags),
            );
            kept.tags = false;
        }
        self.write(command).keeping(kept)
    }

    /// Queues a write at once, so that several can share a commit. The result is the number of entries that it
    /// has changed. Every write passes this check of its permission.
    pub(super) fn queue(
        &self,
        write: ConfigWrite,
    ) -> impl Future<Output = Result<usize, WriteError>> + use<> {
        let is_proposal = match &write.command {
            ConfigCommand::Put { entry, .. } => entry.draft().is_some(),
            ConfigCommand::Draft { change, .. } => **change == DraftChange::Withdraw,
            _ => false,
        };
        let check =
            if is_proposal { ScopedConfigs::check_propose } else { ScopedConfigs::check_write };
        let checked = write.command.keys().try_for_each(|key| check(self.configs, key));
        let pending = checked.map(|()| self.node.write_config(write));
        async move {
            match split_refusal(pending?.await)? {
                Ok(outcome) => Ok(outcome.applied.changed_configs()),
                Err(MetaRefusal::Config(refusal)) => Err(WriteError::Refused(refusal)),
                Err(refusal) => Err(ApiError::Conflict { why: refusal.to_message() }.into()),
            }
        }
    }

    /// Like [`Self::queue`]. `conflict` is the error if the condition does not hold.
    pub(super) async fn commit(
        &self,
        write: ConfigWrite,
        conflict: &Message,
    ) -> Result<usize, ApiError> {
        self.queue(write).await.map_err(|error| match error {
            WriteError::Refused(ConfigRefusal::Conflict) => {
                ApiError::Conflict { why: conflict.clone() }
            }
            error => error.into(),
        })
    }
}

impl From<ApiError> for WriteError {
    fn from(error: ApiError) -> Self {
        Self::Failed(error)
    }
}

impl From<WriteError> for ApiError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused(refusal) => Self::Conflict { why: refusal.to_message() },
            WriteError::Failed(error) => error,
        }
    }
}

impl From<WriteError> for Refusal {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused(refusal) => refusal.into(),
            WriteError::Failed(ApiError::Forbidden { why }) => Self::new(RefusalKind::Denied, why),
            WriteError::Failed(error) => Self::new(RefusalKind::Unavailable, error),
        }
    }
}

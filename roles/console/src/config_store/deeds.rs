//! What a version has done, in the words of the person who did it.

use maud::{Html, html};
use rollcall_admin::config_store::versions;
use rollcall_core::limits;
use rollcall_meta_core::config_store::{ConfigEntry, PERCENTAGE, VersionSummary};

use super::gray;
use crate::PageContext;
use crate::texts::{sentence, text};

/// The change of a version.
pub(super) struct Deed {
    kind: DeedKind,
    /// The gray release that it concerns, or an empty text.
    release: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DeedKind {
    Create,
    Update,
    Delete,
    /// A rollback to this version.
    Rollback(u64),
    /// A rollback to the state before this version.
    Undo(u64),
    Restore,
    Start,
    /// It has changed only which clients get a gray version.
    Retarget,
    Stop,
    Promote,
    /// The second version of a promotion.
    EndByPromotion,
}

impl Deed {
    pub(super) async fn of(context: &PageContext<'_>, version: &VersionSummary) -> Self {
        let (is_gray, rollback) = (!version.gray_name.is_empty(), version.author.rollback_target());
        let may_be_promotion = rollback.is_none() && is_gray == version.after.is_none();
        let promoted = match may_be_promotion {
            true => versions::promoted_release(context.configs, version).await,
            false => None,
        };
        let kind = match (&version.before, &version.after, rollback) {
            _ if promoted.is_some() && is_gray => DeedKind::EndByPromotion,
            _ if promoted.is_some() => DeedKind::Promote,
            (_, None, _) if is_gray => DeedKind::Stop,
            (_, None, _) => DeedKind::Delete,
            (None, _, Some(_)) => DeedKind::Restore,
            (_, _, Some((id, true))) => DeedKind::Undo(id),
            (_, _, Some((id, false))) => DeedKind::Rollback(id),
            (None, ..) if is_gray => DeedKind::Start,
            (None, ..) => DeedKind::Create,
            (Some(before), Some(after), _) if is_gray && before.md5 == after.md5 => {
                DeedKind::Retarget
            }
            _ => DeedKind::Update,
        };
        let id = version.id - u64::from(kind == DeedKind::Promote);
        let name = promoted.unwrap_or_else(|| version.gray_name.clone());
        let share = if name == PERCENTAGE { share(context, version, id).await } else { None };
        Self { kind, release: share.unwrap_or_else(|| name.to_string()) }
    }

    /// A list shows a promotion as one row.
    pub(super) fn is_listed(&self) -> bool {
        self.kind != DeedKind::EndByPromotion
    }

    /// Whether clients have lost something.
    pub(super) fn is_loss(&self) -> bool {
        matches!(self.kind, DeedKind::Delete | DeedKind::Stop)
    }

    pub(super) fn render(&self) -> Html {
        html! {
            @match self.kind {
                DeedKind::Create => (text("versions.change_create")),
                DeedKind::Update => (text("versions.change_update")),
                DeedKind::Delete => (text("versions.change_delete")),
                DeedKind::Rollback(id) => (sentence!("versions.change_rollback", id = id)),
                DeedKind::Undo(id) => (sentence!("versions.change_undo", id = id)),
                DeedKind::Restore => (text("versions.change_restore")),
                DeedKind::Start => (text("versions.change_start")),
                DeedKind::Retarget => (text("versions.change_retarget")),
                DeedKind::Stop => (text("versions.change_stop")),
                DeedKind::Promote | DeedKind::EndByPromotion => (text("versions.change_promote")),
            }
            @if !self.release.is_empty() { " " (gray::badge(&self.release)) }
        }
    }
}

/// The share of the clients in the version `id`. Only the whole version has it, so a large one is not read for that.
async fn share(context: &PageContext<'_>, like: &VersionSummary, id: u64) -> Option<String> {
    let bytes: usize = like.before.iter().chain(&like.after).map(|it| it.bytes).sum();
    (bytes <= limits::CONFIG_LARGE_VERSION_BYTES).then_some(())?;
    let version = versions::load(context.configs, &like.key, Some(id)).await.ok()?.version;
    Some(gray::description(version.after.or(version.before).as_deref().and_then(ConfigEntry::gray)))
}

//! Whether a page shows the secrets in config entries, and the control that reveals them.
//!
//! A masked page does not contain them. Revealing them is another request, which the audit log has.

use std::collections::HashMap;
use std::sync::Arc;

use maud::{Html, html};
use rollcall_base::audit::Event;
use rollcall_base::config_store::secrets::{self, MASK};
use rollcall_meta_core::config_store::ConfigKey;

use crate::texts::text;
use crate::{PageContext, paths};

const PARAMETER: &str = "reveal";
/// In a diff, a mask is followed by one of these characters, which tells its value from others.
const FIRST_TAG: u32 = 0xf_0000;
const TAG_COUNT: u32 = 0x2_0000;
/// The routes that show the result of a form, and the one that shows it without changing anything.
const PREVIEWS: [(&str, &str); 4] = [
    (paths::CONFIG_EDIT, paths::CONFIG_REVIEW),
    (paths::CONFIG_DRAFT_PROPOSE, paths::CONFIG_DRAFT_REVIEW),
    (paths::CONFIGS_IMPORT, paths::CONFIGS_IMPORT_PREVIEW),
    (paths::CONFIGS_COPY, paths::CONFIGS_COPY_PREVIEW),
];

/// How one page treats secrets.
#[derive(Clone)]
pub(super) struct Disclosure {
    /// `None` if the page reveals them.
    control: Option<Html>,
}

impl Disclosure {
    /// Records that the page shows content of this entry.
    pub(super) fn of(context: &PageContext<'_>, key: &ConfigKey) -> Self {
        let disclosure = Self::without_record(context);
        context
            .configs
            .disclose(if disclosure.is_masked() { Event::Read } else { Event::Reveal }, key);
        disclosure
    }

    pub(super) fn without_record(context: &PageContext<'_>) -> Self {
        Self { control: (context.value(PARAMETER) != Some("true")).then(|| control(context)) }
    }

    pub(super) fn is_masked(&self) -> bool {
        self.control.is_some()
    }

    /// The notice with the control, if `has_masks`.
    pub(super) fn notice(&self, has_masks: bool) -> Html {
        html! { @if let Some(control) = self.control.as_ref().filter(|_| has_masks) {
            p.masked { span.soft { (text("secrets.masked")) } " " (control) }
        } }
    }

    /// The text as the page shows it.
    pub(super) fn shown(&self, text: Arc<str>) -> Arc<str> {
        if self.is_masked() { secrets::replace(&text, |_| MASK.to_owned()).into() } else { text }
    }

    /// The texts for a diff. Two masks are equal only if their values are; see [`without_tags`].
    pub(super) fn compared(&self, old: Arc<str>, new: Arc<str>) -> [Arc<str>; 2] {
        if !self.is_masked() {
            return [old, new];
        }
        let (mut numbers, mut old_count) = (HashMap::new(), usize::MAX);
        [&*old, &*new].map(|content| {
            let masked = secrets::replace(content, |value| {
                let next = numbers.len();
                let number = *numbers.entry(value).or_insert(next);
                let tag = char::from_u32(FIRST_TAG + number as u32 % TAG_COUNT).unwrap_or_default();
                let note =
                    if number >= old_count && old_count > 0 { text("secrets.changed") } else { "" };
                format!("{MASK}{tag}{note}")
            });
            old_count = numbers.len();
            masked.into()
        })
    }
}

/// A line of [`Disclosure::compared`] as people see it.
pub(super) fn without_tags(line: &str) -> String {
    let untagged = |rest: &'_ str| {
        rest.strip_prefix(|it| u32::from(it) >= FIRST_TAG).unwrap_or(rest).to_owned()
    };
    let mut parts = line.split(MASK);
    let first = parts.next().map(str::to_owned);
    Vec::from_iter(first.into_iter().chain(parts.map(untagged))).join(MASK)
}

/// A link, or on the result of a form a button that asks for its preview again.
fn control(context: &PageContext<'_>) -> Html {
    let (path, query) = context.page.split_once('?').unwrap_or((context.page, ""));
    let preview = PREVIEWS.iter().find(|(change, preview)| [change, preview].contains(&&path));
    if let Some((_, preview)) = preview.filter(|_| context.is_form_result) {
        return html! { button.quiet formaction={ (preview) "?" (PARAMETER) "=true#review" } { (text("secrets.reveal")) } };
    }
    // Any other form that shows content is one on the page of a draft.
    let path = if context.is_form_result { paths::CONFIG_DRAFT } else { path };
    let kept = query.split('&').filter(|it| !it.starts_with("done=") && !it.starts_with(PARAMETER));
    let query: String = kept.filter(|it| !it.is_empty()).flat_map(|it| [it, "&"]).collect();
    html! { a.button.quiet href={ (path) "?" (query) (PARAMETER) "=true" } { (text("secrets.reveal")) } }
}

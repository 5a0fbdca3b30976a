//! Keeps the warnings of a change for the page that its form redirects to, so that a reload sends nothing again.

use std::cell::RefCell;
use std::collections::VecDeque;

use maud::{Html, html};
use rollcall_core::limits;
use rollcall_io::host::random_bytes;
use rollcall_protocol::message::Message;

use super::texts::{text, translated};
use super::{PageContext, with_parameter};

const PARAMETER: &str = "effects";

/// The warnings of one change, for the user who has made it.
struct Effects {
    id: String,
    user_tag: Option<u64>,
    warnings: Vec<Message>,
}

thread_local! {
    /// The control executor serves all pages.
    static LATEST: RefCell<VecDeque<Effects>> = RefCell::default();
}

/// The address of a page that shows these warnings with [`recall`].
pub(super) fn remember(context: &PageContext<'_>, page: &str, warnings: &[Message]) -> String {
    if warnings.is_empty() {
        return page.to_owned();
    }
    let id = u64::from_le_bytes(random_bytes()).to_string();
    let page = with_parameter(page, PARAMETER, &id);
    LATEST.with_borrow_mut(|latest| {
        latest.truncate(limits::CONSOLE_EVENTS_MAX - 1);
        latest.push_front(Effects { id, user_tag: context.user_tag, warnings: warnings.to_vec() });
    });
    page
}

/// The warnings that the address of a page names. Behind a balancer, another node may have them.
pub(super) fn recall(context: &PageContext<'_>) -> Html {
    let Some(id) = context.value(PARAMETER) else {
        return html! {};
    };
    LATEST.with_borrow(|latest| {
        match latest.iter().find(|it| it.id == id && it.user_tag == context.user_tag) {
            Some(it) => list(&it.warnings),
            None => html! { p.notice { (text("access.effects_elsewhere")) } },
        }
    })
}

pub(super) fn list(warnings: &[Message]) -> Html {
    html! { @if !warnings.is_empty() { div.warnings.effects { ul { @for it in warnings { li { (translated(it)) } } } } } }
}

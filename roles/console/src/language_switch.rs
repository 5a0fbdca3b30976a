//! The links in the header with which a user chooses a language, and the route that remembers it.

use hyper::header::{HeaderValue, SET_COOKIE};
use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::node::AdminNode;
use rollcall_base::config::redaction::redact_url;
use rollcall_io::http::HttpResponse;

use super::language::Language;
use super::{link, redirect};

pub const PATH: &str = "/console/language";

/// A link for each language, which returns to the page at `back`.
pub fn links(back: &str) -> Html {
    let back = redact_url(back);
    html! { span.languages { @for language in Language::ALL {
        @let tag = language.tag();
        @let current = (language == Language::current()).then_some("true");
        a href=(link(PATH, &[("to", tag), ("back", &back)])) lang=(tag) aria-current=[current] { (own_name(language)) }
    } } }
}

/// A user must find the link on a page in any language, so this is in no catalog.
fn own_name(language: Language) -> &'static str {
    match language {
        Language::English => "English",
        Language::Chinese => "中文",
    }
}

/// `/console/language?to=&back=`. An unknown language changes nothing.
pub async fn choose(_: &dyn AdminNode, call: &ApiCall) -> HttpResponse {
    let mut response = redirect(call.params.value("back").unwrap_or_default());
    let chosen = call.params.value("to").and_then(Language::of_tag);
    if let Some(cookie) = chosen.and_then(|it| HeaderValue::try_from(it.cookie()).ok()) {
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
    response
}

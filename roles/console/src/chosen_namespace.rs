//! Keeps the namespace that a user has chosen on one list for the other lists.
//!
//! A cookie holds the choice and the user who made it. It applies only to a list that is opened without a filter,
//! and by a redirect, so a URL always states all that filters its page.

use hyper::HeaderMap;
use hyper::header::{HeaderValue, SET_COOKIE};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rollcall_admin::auth::tickets::cookies;
use rollcall_io::http::HttpResponse;
use rollcall_protocol::nacos::tools::{instance_id, namespace_name};

use super::namespaces::Namespace;
use super::{Frame, PageContext, link, paths, redirect};

const COOKIE_NAME: &str = "rollcall-namespace";
const ATTRIBUTES: &str = "Path=/console; HttpOnly; SameSite=Strict";
/// A browser ignores a larger cookie, and would keep the previous choice.
const COOKIE_BYTES_MAX: usize = 4_000;
const LISTS: [(&str, Namespace); 4] = [
    (Frame::SERVICES.menu_path, Namespace::OfService),
    (Frame::HISTORY.menu_path, Namespace::OfService),
    (paths::CONFIGS, Namespace::OfConfig),
    (paths::CONFIG_HISTORY, Namespace::OfConfig),
];
/// The parameters of a list that search for nothing.
const NOT_FILTERS: [&str; 2] = ["done", "deleted"];
/// A link to the history of one service or entry has its namespace, which the user has not chosen.
const SINGLE_ITEMS: [&str; 2] = ["service", "dataId"];

/// The redirect from a list without a filter to that of the chosen namespace.
pub fn restore(context: &PageContext<'_>, headers: &HeaderMap) -> Option<HttpResponse> {
    let spelling = spelling(context)?;
    let mut given: Vec<_> = context.params.pairs().collect();
    if given.iter().any(|(name, _)| !NOT_FILTERS.contains(name)) {
        return None;
    }
    let owner = owner(context);
    let chosen = cookies(headers, COOKIE_NAME).find_map(|it| it.strip_prefix(&owner))?;
    let chosen = percent_decode_str(chosen).decode_utf8().ok().filter(|it| !it.is_empty())?;
    let id = if spelling == Namespace::OfService { instance_id(&chosen) } else { &chosen };
    given.push((spelling.parameter(), id));
    Some(redirect(&link(context.path(), &given)))
}

/// Adds the cookie to a list whose request has chosen a namespace, or all of them.
pub fn remember(context: &PageContext<'_>, mut page: HttpResponse) -> HttpResponse {
    let chosen = spelling(context).and_then(|it| context.params.raw(it.parameter()));
    let is_list = SINGLE_ITEMS.iter().all(|name| context.value(name).is_none());
    if let Some(chosen) = chosen.map(str::trim).filter(|it| is_list || it.is_empty()) {
        let name = utf8_percent_encode(namespace_name(chosen), NON_ALPHANUMERIC);
        let cookie = Some(format!("{COOKIE_NAME}={}{name}; {ATTRIBUTES}", owner(context)));
        let cookie = cookie.filter(|it| !chosen.is_empty() && it.len() <= COOKIE_BYTES_MAX);
        set_cookie(&mut page, cookie);
    }
    page
}

/// Deletes the cookie.
pub fn forget(response: &mut HttpResponse) {
    set_cookie(response, None);
}

fn set_cookie(response: &mut HttpResponse, cookie: Option<String>) {
    let cookie = cookie.unwrap_or_else(|| format!("{COOKIE_NAME}=; Max-Age=0; {ATTRIBUTES}"));
    if let Ok(cookie) = HeaderValue::from_bytes(cookie.as_bytes()) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
}

fn spelling(context: &PageContext<'_>) -> Option<Namespace> {
    LISTS.into_iter().find_map(|(path, spelling)| (path == context.path()).then_some(spelling))
}

/// The start of the cookie's value, which differs for each user.
fn owner(context: &PageContext<'_>) -> String {
    format!("{}.", context.user_tag.unwrap_or_default())
}

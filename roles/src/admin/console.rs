//! The web console.
//!
//! Pages are rendered on the server from live queries. A small script refreshes them, and
//! everything else works without it. Pages load nothing from other origins and have no inline
//! scripts or styles, so names that clients chose are always plain text. The admin server
//! authorizes console requests like any others.

mod address;
mod chronicle;
mod cluster;
mod connections;
mod deeds;
pub(crate) mod figures;
mod operators;
mod overview;
mod parts;
mod plot;
mod service;
mod services;
mod sign_in;

use std::cell::RefCell;

use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, LOCATION, REFERRER_POLICY,
};
use hyper::{Method, StatusCode};
use maud::{DOCTYPE, Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rollcall_io::http::{RequestHead, Response};

use crate::admin::endpoint::{File, Page};
use crate::admin::node::Node;
use crate::admin::params::Params;
use crate::admin::reply::{Problem, typed};

pub(crate) use address::url;
pub(crate) use chronicle::{Chronicle, keep};
pub(crate) use deeds::done;
pub(crate) use overview::STAGES;

/// The path prefix of the console.
pub(crate) const ROOT: &str = "/console";
/// The content security policy: only this node's resources, and no framing.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
const SIGN_IN: &str = "/console/sign-in";
/// The pages of the menu.
const MENU: [(&str, &str); 4] = [
    (ROOT, "Overview"),
    ("/console/services", "Services"),
    ("/console/connections", "Connections"),
    ("/console/operators", "Admin"),
];

/// The inputs for rendering a page.
pub(crate) struct Visit<'a> {
    pub(crate) node: &'a dyn Node,
    pub(crate) params: &'a Params,
    /// The page's path and query string.
    pub(crate) page: &'a str,
    pub(crate) chronicle: &'a RefCell<Chronicle>,
    pub(crate) visitor: Visitor,
    pub(crate) now_ms: u64,
}

/// The user who views a page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visitor {
    pub(crate) is_signed_in: bool,
    /// Whether the user may make changes in the console.
    pub(crate) operates: bool,
    /// Whether a token or an access key exists.
    pub(crate) can_sign_in: bool,
}

impl Visit<'_> {
    fn value(&self, name: &str) -> Option<&str> {
        self.params.value(name)
    }

    /// The link to the sign-in page, which then returns to this page.
    fn sign_in(&self) -> String {
        link(SIGN_IN, &[("next", self.page)])
    }
}

/// Whether a path belongs to the console.
pub(crate) fn has(path: &str) -> bool {
    let behind = path.strip_prefix(ROOT);
    behind.is_some_and(|behind| behind.is_empty() || behind.starts_with('/'))
}

/// Renders a page.
pub(super) async fn answer(visit: &Visit<'_>, page: Page) -> Result<Response, Problem> {
    let (title, here, content) = match page {
        Page::Overview => ("Overview", ROOT, overview::page(visit).await),
        Page::Services => ("Services", MENU[1].0, services::page(visit).await),
        Page::Service => {
            let name = visit.value("id").unwrap_or_default();
            (name, MENU[1].0, service::page(visit).await?)
        }
        Page::Connections => ("Connections", MENU[2].0, connections::page(visit).await),
        Page::Operators => ("Admin", MENU[3].0, operators::page(visit)),
        Page::Ask(deed) => ("Confirm", MENU[3].0, deeds::ask(visit, deed).await?),
        Page::SignIn => ("Sign in", "", sign_in::page(visit, None)),
        Page::File(file) => return Ok(file.response()),
    };
    let who = match page {
        Page::SignIn => html! {},
        _ => who(visit),
    };
    Ok(made(StatusCode::OK, frame(title, here, &who, &content)))
}

/// Renders the sign-in form after a failed attempt.
pub(crate) fn sign_in_again(visit: &Visit<'_>, problem: &Problem) -> Response {
    let content = sign_in::page(visit, Some(&problem.to_string()));
    made(problem.status(), frame("Sign in", "", &html! {}, &content))
}

/// The response to a rejected request. A GET that lacks permission is redirected to the sign-in
/// page.
pub(crate) fn turned_away(problem: &Problem, head: &RequestHead) -> Response {
    let lacks_right = matches!(
        problem,
        Problem::Unauthorized { .. } | Problem::Forbidden { .. }
    );
    if !lacks_right || head.method != Method::GET {
        return refusal(problem);
    }
    let asked = head
        .uri
        .path_and_query()
        .map_or(ROOT, |asked| asked.as_str());
    redirect(&link(SIGN_IN, &[("next", asked)]))
}

/// Renders an error page.
pub(crate) fn refusal(problem: &Problem) -> Response {
    let content = html! { p { (problem) } };
    page_alone(problem.status(), "Request failed", &content)
}

/// Redirects to a console page. Any other target is replaced by the overview.
pub(crate) fn redirect(to: &str) -> Response {
    let path = to.split('?').next().unwrap_or_default();
    let to = if has(path) { to } else { ROOT };
    let to = HeaderValue::from_str(to).unwrap_or(HeaderValue::from_static(ROOT));
    let mut response = made(StatusCode::SEE_OTHER, html! {});
    response.headers_mut().insert(LOCATION, to);
    response
}

/// Builds a URL from `path` and the non-empty parameters.
fn link(path: &str, given: &[(&str, &str)]) -> String {
    let mut link = path.to_owned();
    for (name, value) in given.iter().filter(|(_, value)| !value.is_empty()) {
        link.push(if link.len() == path.len() { '?' } else { '&' });
        link.push_str(name);
        link.push('=');
        link.extend(utf8_percent_encode(value, NON_ALPHANUMERIC));
    }
    link
}

fn page_alone(status: StatusCode, title: &str, content: &Markup) -> Response {
    let content = html! { section.ask {
        h1 { (title) }
        (content)
        p { a href=(ROOT) { "Back to the overview" } }
    } };
    made(status, frame(title, "", &html! {}, &content))
}

/// The sign-in link or sign-out button.
fn who(visit: &Visit<'_>) -> Markup {
    html! { @if visit.visitor.is_signed_in {
        form method="post" action="/console/sign-out" { button.quiet { "Sign out" } }
    } @else if visit.visitor.can_sign_in {
        a href=(visit.sign_in()) { "Sign in" }
    } }
}

fn frame(title: &str, here: &str, who: &Markup, content: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · Rollcall" }
                link rel="icon" type="image/svg+xml" href="/console/icon.svg";
                link rel="stylesheet" href="/console/style.css";
                script src="/console/live.js" defer {}
            }
            body {
                a.skip href="#content" { "Skip to content" }
                header {
                    a.mark href=(ROOT) { img src="/console/icon.svg" alt="" width="22" height="22"; "Rollcall" }
                    nav aria-label="Pages" { @for (path, name) in MENU {
                        a href=(path) aria-current=[(path == here).then_some("page")] { (name) }
                    } }
                    div.who { span #state role="status" {} (who) }
                }
                main #content { (content) }
            }
        }
    }
}

/// Wraps a page in a response. Pages show live data, so they must not be cached.
fn made(status: StatusCode, page: Markup) -> Response {
    let mut response = typed("text/html; charset=utf-8", page.into_string());
    *response.status_mut() = status;
    guarded(response, "no-store")
}

impl File {
    fn response(self) -> Response {
        let (content_type, text) = match self {
            Self::Style => ("text/css; charset=utf-8", include_str!("console/style.css")),
            Self::Script => (
                "text/javascript; charset=utf-8",
                include_str!("console/live.js"),
            ),
            Self::Icon => ("image/svg+xml", include_str!("console/icon.svg")),
        };
        // The files change with the program's version, so browsers must revalidate them.
        guarded(typed(content_type, text), "no-cache")
    }
}

fn guarded(mut response: Response, kept: &'static str) -> Response {
    let alone = HeaderName::from_static("cross-origin-resource-policy");
    let headers = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, kept),
        // Forms must reveal their origin to this node, but nothing to other sites.
        (REFERRER_POLICY, "same-origin"),
        (alone, "same-origin"),
    ];
    for (name, value) in headers {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}

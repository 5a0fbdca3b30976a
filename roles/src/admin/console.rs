//! The console: what a node knows, for people with a browser.
//!
//! Pages are made here, whole, from what the cores answer at that moment; a little script fetches a page anew while somebody looks, and without it all
//! works but that. Nothing comes from elsewhere, and no script or style stands in a page: what others have named is text in it, whatever it says. Who
//! may see and change what is decided where it is for everybody, in [`crate::admin`].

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

/// Where all of it is.
pub(crate) const ROOT: &str = "/console";
/// Nothing but what this node serves, and nobody else's page around it.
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

/// Somebody looks at a page.
pub(crate) struct Visit<'a> {
    pub(crate) node: &'a dyn Node,
    pub(crate) params: &'a Params,
    /// The address of the page, without its host.
    pub(crate) page: &'a str,
    pub(crate) chronicle: &'a RefCell<Chronicle>,
    pub(crate) visitor: Visitor,
    pub(crate) now_ms: u64,
}

/// Who that is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visitor {
    pub(crate) is_signed_in: bool,
    /// May change what there is to change here.
    pub(crate) operates: bool,
    /// There is a secret that could be shown.
    pub(crate) can_sign_in: bool,
}

impl Visit<'_> {
    fn value(&self, name: &str) -> Option<&str> {
        self.params.value(name)
    }

    /// Where one signs in and comes back from.
    fn sign_in(&self) -> String {
        link(SIGN_IN, &[("next", self.page)])
    }
}

/// Whether a path is one of the console's.
pub(crate) fn has(path: &str) -> bool {
    let behind = path.strip_prefix(ROOT);
    behind.is_some_and(|behind| behind.is_empty() || behind.starts_with('/'))
}

/// The page as it is at this moment.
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

/// The form again, after a wrong secret.
pub(crate) fn sign_in_again(visit: &Visit<'_>, problem: &Problem) -> Response {
    let content = sign_in::page(visit, Some(&problem.to_string()));
    made(problem.status(), frame("Sign in", "", &html! {}, &content))
}

/// What a browser is told that was not let pass: where it can sign in, if it only wants to look.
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

/// Why a page is not shown.
pub(crate) fn refusal(problem: &Problem) -> Response {
    let content = html! { p { (problem) } };
    page_alone(problem.status(), "Request failed", &content)
}

/// Elsewhere, by GET. Only to pages of the console, whatever was asked for.
pub(crate) fn redirect(to: &str) -> Response {
    let path = to.split('?').next().unwrap_or_default();
    let to = if has(path) { to } else { ROOT };
    let to = HeaderValue::from_str(to).unwrap_or(HeaderValue::from_static(ROOT));
    let mut response = made(StatusCode::SEE_OTHER, html! {});
    response.headers_mut().insert(LOCATION, to);
    response
}

/// An address with what is given of these.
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

/// Whether somebody is signed in, and how that changes.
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

/// A page as it goes out. It tells of this moment, so nobody keeps it.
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
        // Another version of the program may have others.
        guarded(typed(content_type, text), "no-cache")
    }
}

fn guarded(mut response: Response, kept: &'static str) -> Response {
    let alone = HeaderName::from_static("cross-origin-resource-policy");
    let headers = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, kept),
        // A form has to tell from which page it comes, and other sites learn nothing.
        (REFERRER_POLICY, "same-origin"),
        (alone, "same-origin"),
    ];
    for (name, value) in headers {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}

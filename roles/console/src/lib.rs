//! The web console.
//!
//! Pages are rendered on the server from live queries. A small script refreshes them, reports an
//! unreachable node, shows times in the browser's time zone, helps with editing, and keeps unsaved text and
//! chosen files. It also leaves a page whose sign-in has ended. Everything else works without it.
//!
//! Pages load nothing from other origins and have no inline scripts or styles, so names that
//! clients chose are always plain text. The admin server authorizes console requests like any others.
//!
//! A page gets a node and a config store that show only what its user may see.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
//! It may use the `core` crates, `rollcall-io`, `rollcall-base` and `rollcall-admin`.
#![forbid(unsafe_code)]

pub mod access;
pub mod actions;
mod address;
mod callers;
mod choice;
pub mod chosen_namespace;
mod cluster;
pub mod config_store;
pub mod connections;
pub mod denied_form;
mod effects;
pub mod figures;
mod history;
pub mod instances;
pub mod language;
pub mod language_switch;
mod message_page;
mod namespace_choice;
mod namespaces;
pub mod operators;
pub mod overview;
mod paging;
mod parts;
pub mod password;
pub mod paths;
mod plot;
mod service;
pub mod services;
pub mod shown;
mod sign_in;
pub mod texts;
pub mod timeline;
mod way_back;

use std::cell::RefCell;
use std::collections::BTreeMap;

use hyper::StatusCode;
use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, LOCATION, REFERRER_POLICY,
};
use maud::{DOCTYPE, Html, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::member::Member;
use rollcall_admin::auth::tickets::Account;
use rollcall_admin::config_store::ScopedConfigs;
use rollcall_admin::node::AdminNode;
use rollcall_base::config::redaction::redact_url;

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{ApiError, JSON, typed};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::{instance_id, namespace_name};

use language::Language;
use message_page::message_page;
use texts::{text, texts_in, translated};

pub use actions::result_page;
pub use address::url;
pub use history::{RecentHistory, record_history};
pub use message_page::{error_page, failed_request, rejection, unknown_user, with_header};
pub use overview::STAGES;

/// The path prefix of the console.
pub(crate) const ROOT: &str = "/console";
/// The content security policy: only this node's resources, and no framing.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// The prefix of the keys of the script's texts.
const SCRIPT_TEXTS: &str = "script.";
const SIGN_IN: &str = "/console/sign-in";
/// The path of each page of the menu, and the key of its name.
const MENU: [(&str, &str); 7] = [
    (Frame::OVERVIEW.menu_path, "frame.overview"),
    (Frame::SERVICES.menu_path, "frame.services"),
    (Frame::CONFIGS.menu_path, "frame.config"),
    (Frame::CONNECTIONS.menu_path, "frame.connections"),
    (Frame::HISTORY.menu_path, "frame.history"),
    (Frame::USERS.menu_path, "common.users"),
    (Frame::ADMIN.menu_path, "frame.admin"),
];

/// Which pages of the menu a user may open. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Menu([bool; MENU.len()]);

impl Menu {
    /// The overview shows the nodes, so it is only for a user who `sees_all`.
    pub fn new(may_open: impl Fn(&str) -> bool, sees_all: bool) -> Self {
        Self(MENU.map(|(path, _)| may_open(path) && (sees_all || path != ROOT)))
    }

    /// The path of each page, and the key of its name.
    fn pages(self) -> impl Iterator<Item = (&'static str, &'static str)> {
        MENU.into_iter().zip(self.0).filter_map(|(page, is_open)| is_open.then_some(page))
    }
}

/// What surrounds the content of a page: its title, and the menu entry that is highlighted.
#[derive(Clone, Copy)]
pub struct Frame<'a> {
    title: Title<'a>,
    menu_path: &'static str,
}

#[derive(Clone, Copy)]
enum Title<'a> {
    /// The key of a text.
    Key(&'static str),
    Text(&'a str),
}

impl Frame<'_> {
    pub(crate) const OVERVIEW: Self = Self::new("frame.overview", ROOT);
    pub const SERVICES: Self = Self::new("frame.services", "/console/services");
    pub const CONFIGS: Self = Self::new("frame.configuration", paths::CONFIGS);
    pub const CONNECTIONS: Self = Self::new("frame.connections", "/console/connections");
    pub const HISTORY: Self = Self::new("frame.history", timeline::PATH);
    pub const USERS: Self = Self::new("frame.users_and_roles", paths::USERS);
    pub const ADMIN: Self = Self::new("frame.admin", "/console/operators");

    const fn new(title_key: &'static str, menu_path: &'static str) -> Self {
        Self { title: Title::Key(title_key), menu_path }
    }

    /// The frame of another page under the same menu entry.
    pub(crate) fn titled(self, title: &str) -> Frame<'_> {
        Frame { title: Title::Text(title), menu_path: self.menu_path }
    }

    /// The same for the route table, which serves all languages.
    pub fn titled_by_key(self, key: &'static str) -> Self {
        Self::new(key, self.menu_path)
    }

    /// Renders a whole page with this content.
    pub fn render(self, context: &PageContext<'_>, content: &Html) -> HttpResponse {
        self.render_with(StatusCode::OK, context, content)
    }

    fn render_with(
        self,
        status: StatusCode,
        context: &PageContext<'_>,
        content: &Html,
    ) -> HttpResponse {
        let title = match self.title {
            Title::Key(key) => text(key),
            Title::Text(title) => title,
        };
        let has_own_address = !context.is_form_result || self.menu_path.is_empty();
        let back = if has_own_address { context.page } else { self.menu_path };
        let who = html! { (language_switch::links(back)) (account_links(context)) };
        html_response(status, layout(title, context.user.menu, self.menu_path, &who, content))
    }
}

/// The inputs for rendering a page.
pub struct PageContext<'a> {
    pub node: &'a dyn AdminNode,
    pub params: &'a Params,
    /// The page's path and query string.
    pub page: &'a str,
    /// Whether the page answers a POST, so that a link to its address would not show it again.
    pub is_form_result: bool,
    pub history: &'a RefCell<RecentHistory>,
    pub user: ConsoleUser,
    /// The permissions of the user's key, if it has one.
    pub member: Option<&'a Member>,
    pub account: Option<&'a Account>,
    /// Tells the user from all others. `None` without a credential.
    pub user_tag: Option<u64>,
    /// How drafts and the history name the user. Empty without a credential.
    pub credential: &'a str,
    pub configs: &'a ScopedConfigs,
    /// Whether clients need a key even while none exists.
    pub requires_keys: bool,
    pub now_ms: u64,
}

/// The user who views a page.
#[derive(Clone, Copy, Debug)]
pub struct ConsoleUser {
    pub is_signed_in: bool,
    pub menu: Menu,
    /// Whether the user may make changes in the console.
    pub may_operate: bool,
    pub may_administer: bool,
    /// Whether a token or an access key exists.
    pub can_sign_in: bool,
}

impl PageContext<'_> {
    fn value(&self, name: &str) -> Option<&str> {
        self.params.value(name)
    }

    fn path(&self) -> &str {
        self.page.split('?').next().unwrap_or_default()
    }

    /// Whether the user may change instances of a service. A key changes only its own.
    fn may_change(&self, service: &DataInfoId) -> bool {
        self.user.may_operate || self.member.is_some_and(|it| it.services.may_publish(service))
    }

    /// Whether the user may know that a namespace was created, and its name and description.
    fn sees_namespace(&self, id: &str) -> bool {
        self.configs.lists_all
            || self.configs.reaches_namespace(namespace_name(id))
            || self.member.is_some_and(|it| it.services.reaches_namespace(instance_id(id)))
    }

    /// The link to the sign-in page, which then returns to this page.
    fn sign_in_link(&self) -> String {
        link(SIGN_IN, &[("next", &redact_url(self.page))])
    }
}

/// Whether a path belongs to the console.
pub fn is_console_path(path: &str) -> bool {
    let rest = path.strip_prefix(ROOT);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// `/`.
pub async fn redirect_to_overview(_: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    redirect(ROOT)
}

/// `/console`: the overview, or else the first page of the user's menu.
pub async fn start_page(context: &PageContext<'_>, _: &ApiCall) -> HttpResponse {
    match context.user.menu.pages().next() {
        Some((path, _)) if path != ROOT => redirect(path),
        _ => Frame::OVERVIEW.render(context, &overview::page(context).await),
    }
}

/// `/console/service`, which has the name of the service as its title.
pub async fn service_page(
    context: &PageContext<'_>,
    _: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let id = context.value("id").unwrap_or_default();
    let name = id.rsplitn(3, "#@#").last().unwrap_or(id);
    let content = service::page(context).await?;
    Ok(Frame::SERVICES.titled(name).render(context, &content))
}

/// `GET /console/sign-in`.
pub async fn sign_in_page(context: &PageContext<'_>, _: &ApiCall) -> HttpResponse {
    sign_in_response(StatusCode::OK, context, None)
}

/// `/console/signed-in`: the tag of the user, or `null`. An open page compares it with its own.
pub async fn signed_in(context: &PageContext<'_>, _: &ApiCall) -> HttpResponse {
    let body = serde_json::json!({ "user": context.user_tag.map(|it| it.to_string()) });
    with_security_headers(typed(JSON, body.to_string()), "no-store")
}

/// Renders the sign-in form after a failed attempt.
pub fn sign_in_again(context: &PageContext<'_>, error: &ApiError) -> HttpResponse {
    sign_in_response(error.status(), context, Some(&translated(error)))
}

fn sign_in_response(
    status: StatusCode,
    context: &PageContext<'_>,
    why: Option<&str>,
) -> HttpResponse {
    let next = redact_url(context.value("next").unwrap_or_default());
    let who = language_switch::links(&link(SIGN_IN, &[("next", &next)]));
    let content = sign_in::page(context, why);
    html_response(status, layout(text("frame.sign_in"), context.user.menu, "", &who, &content))
}

/// Redirects to a console page. Any other target is replaced by the overview.
pub fn redirect(to: &str) -> HttpResponse {
    let path = to.split('?').next().unwrap_or_default();
    let to = if is_console_path(path) { to } else { ROOT };
    let to = HeaderValue::from_bytes(redact_url(to).as_bytes())
        .unwrap_or(HeaderValue::from_static(ROOT));
    let mut response = html_response(StatusCode::SEE_OTHER, html! {});
    response.headers_mut().insert(LOCATION, to);
    response
}

/// Builds a URL from `path` and the non-empty parameters.
fn link(path: &str, given: &[(&str, &str)]) -> String {
    let mut link = path.to_owned();
    for (name, value) in given.iter().filter(|(_, value)| !value.is_empty()) {
        link.push(if link.len() == path.len() { '?' } else { '&' });
        link.extend(utf8_percent_encode(name, NON_ALPHANUMERIC));
        link.push('=');
        link.extend(utf8_percent_encode(value, NON_ALPHANUMERIC));
    }
    link
}

/// Adds a parameter whose value needs no escaping to a URL.
fn with_parameter(url: &str, name: &str, value: &str) -> String {
    format!("{url}{}{name}={value}", if url.contains('?') { '&' } else { '?' })
}

/// The language switch and the user's account, with links that return to the page of the context.
fn account_menu(context: &PageContext<'_>) -> Html {
    html! { (language_switch::links(context.page)) (account_links(context)) }
}

/// Who is signed in and the sign-out button, or the sign-in link.
fn account_links(context: &PageContext<'_>) -> Html {
    let back = if context.is_form_result { ROOT.to_owned() } else { redact_url(context.page) };
    let sign_in = context.account.map(|account| match account {
        Account::Proxied(_) => "proxy",
        Account::AdminToken | Account::Key(_) => "ticket",
    });
    html! { @if let Some(tag) = context.user_tag {
        span #signed-in hidden data-user=(tag) data-through=[sign_in] data-page=(back) {}
    } @if let Some(account) = context.account {
        @if password::owner(context).is_ok() { a #account href=(paths::PASSWORD) title=(text("frame.change_password")) { (callers::account(account)) } }
        @else { span #account title=(text("frame.signed_in")) { (callers::account(account)) } }
        (sign_out_button(account))
    } @else if context.user.can_sign_in {
        a href=(context.sign_in_link()) { (text("frame.sign_in")) }
    } }
}

/// A proxy has its own way to sign out.
fn sign_out_button(account: &Account) -> Html {
    html! { @if !matches!(account, Account::Proxied(_)) { form method="post" action="/console/sign-out" { button.quiet { (text("frame.sign_out")) } } } }
}

fn layout(title: &str, menu: Menu, active_path: &str, who: &Html, content: &Html) -> Html {
    let script_texts = serde_json::json!(BTreeMap::from_iter(texts_in(SCRIPT_TEXTS)));
    html! {
        (DOCTYPE)
        html lang=(Language::current().tag()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta name="texts" content=(script_texts.to_string());
                title { (title) " · Rollcall" }
                link rel="icon" type="image/svg+xml" href="/console/icon.svg";
                link rel="stylesheet" href="/console/style.css";
                script src="/console/live.js" defer {}
            }
            body {
                a.skip href="#content" { (text("frame.skip")) }
                header {
                    a.mark href=(ROOT) { img src="/console/icon.svg" alt="" width="22" height="22"; "Rollcall" }
                    nav aria-label=(text("frame.pages")) { @for (path, name) in menu.pages() {
                        a href=(path) aria-current=[(path == active_path).then_some("page")] { (text(name)) }
                    } }
                    div.who { span #state role="status" {} (who) }
                }
                section #outage.health.ill role="alert" hidden { p.verdict {} p.soft {} }
                main #content { (content) }
            }
        }
    }
}

/// Marks a response that is a page or a redirect of the console.
#[derive(Clone, Copy)]
struct RenderedPage;

/// Wraps a page in a response. Pages show live data, so they must not be cached.
fn html_response(status: StatusCode, page: Html) -> HttpResponse {
    let mut response = typed("text/html; charset=utf-8", page.into_string());
    *response.status_mut() = status;
    response.extensions_mut().insert(RenderedPage);
    with_security_headers(response, "no-store")
}

/// `/console/style.css`.
pub async fn style(_: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    static_file("text/css; charset=utf-8", include_str!("assets/style.css"))
}

/// `/console/live.js`.
pub async fn script(_: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let source = concat!(
        include_str!("assets/live.js"),
        include_str!("assets/times.js"),
        include_str!("assets/forms.js"),
        include_str!("assets/sign_in.js"),
        include_str!("assets/editor.js")
    );
    static_file("text/javascript; charset=utf-8", source)
}

/// `/console/icon.svg`.
pub async fn icon(_: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    static_file("image/svg+xml", include_str!("assets/icon.svg"))
}

fn static_file(content_type: &'static str, body: &'static str) -> HttpResponse {
    // The files change with the program's version, so browsers must revalidate them.
    with_security_headers(typed(content_type, body), "no-cache")
}

fn with_security_headers(mut response: HttpResponse, cache_control: &'static str) -> HttpResponse {
    let resource_policy = HeaderName::from_static("cross-origin-resource-policy");
    let headers = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, cache_control),
        // Forms must reveal their origin to this node, but nothing to other sites.
        (REFERRER_POLICY, "same-origin"),
        (resource_policy, "same-origin"),
    ];
    for (name, value) in headers {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}

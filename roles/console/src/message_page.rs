//! The pages that only say why a request has failed, and where to go from there.

use hyper::{Method, StatusCode};
use maud::{Html, html};
use rollcall_admin::auth::tickets::Account;
use rollcall_base::config::redaction::{redact_echo, redact_url};
use rollcall_base::http::browser::is_from_browser;
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::{HttpResponse, RequestHead};

use super::texts::{sentence, text, translated};
use super::{
    Menu, PageContext, ROOT, SIGN_IN, account_links, callers, html_response, language_switch,
    layout, link, redirect, sign_out_button, way_back,
};

/// The parts of a page that was rendered without knowing its request.
#[derive(Clone)]
struct MessagePage {
    title: &'static str,
    content: Html,
}

impl MessagePage {
    fn render(&self, status: StatusCode, menu: Menu, who: &Html, request: &str) -> HttpResponse {
        let content =
            html! { section.ask { h1 { (self.title) } (self.content) (way_back::links(request)) } };
        html_response(status, layout(self.title, menu, "", who, &content))
    }

    /// The response to a request that was not admitted, and so has no menu.
    fn render_rejection(
        &self,
        error: &ApiError,
        head: &RequestHead,
        account: Option<&Account>,
    ) -> HttpResponse {
        let who = html! {
            (language_switch::links(return_target(head)))
            @if let Some(account) = account { span #account { (callers::account(account)) } (sign_out_button(account)) }
        };
        // The user may not open the list of a page that is denied.
        let request = head.uri.path_and_query().filter(|_| head.method != Method::GET);
        self.render(error.status(), Menu::default(), &who, request.map_or(ROOT, |it| it.as_str()))
    }

    fn of_error(error: &ApiError) -> Self {
        Self {
            title: text("frame.request_failed"),
            content: html! { p { (redact_echo(&translated(error))) } },
        }
    }

    fn into_response(self, status: StatusCode) -> HttpResponse {
        let mut page = self.render(status, Menu::default(), &language_switch::links(ROOT), ROOT);
        page.extensions_mut().insert(self);
        page
    }
}

/// A page that [`with_header`] completes.
pub(super) fn message_page(
    status: StatusCode,
    title: &'static str,
    content: &Html,
) -> HttpResponse {
    MessagePage { title, content: content.clone() }.into_response(status)
}

/// Renders an error page.
pub fn error_page(error: &ApiError) -> HttpResponse {
    MessagePage::of_error(error).into_response(error.status())
}

/// Adds the user's menu and name, and the way back, to a page that only shows a message.
pub fn with_header<'a>(
    mut page: HttpResponse,
    context: impl FnOnce() -> PageContext<'a>,
) -> HttpResponse {
    let Some(parts) = page.extensions_mut().remove::<MessagePage>() else {
        return page;
    };
    let context = context();
    // The address may be that of a POST, which is no page to return to.
    let switch = language_switch::links(if context.is_form_result { ROOT } else { context.page });
    let who = html! { (switch) (account_links(&PageContext { page: ROOT, ..context })) };
    parts.render(page.status(), context.user.menu, &who, context.page)
}

/// The response to a rejected request. A GET that lacks permission is redirected to the sign-in
/// page, unless its user has signed in already.
pub fn rejection(error: &ApiError, head: &RequestHead, account: Option<&Account>) -> HttpResponse {
    let is_denied = match error {
        ApiError::Unauthorized { .. } | ApiError::Forbidden { .. } => true,
        // A browser sends no bearer token by itself, so an API gateway has added it.
        ApiError::TooManyAttempts { .. } => is_from_browser(&head.headers),
        _ => false,
    };
    if !is_denied || head.method != Method::GET {
        return MessagePage::of_error(error).render_rejection(error, head, account);
    }
    let sign_in = link(SIGN_IN, &[("next", &redact_url(return_target(head)))]);
    let Some(account) = account else {
        return redirect(&sign_in);
    };
    let content = html! { p { (translated(error)) } p {
        (sentence!("frame.signed_in_as", name = html! { b { (callers::account(account)) } })) " "
        @if !matches!(account, Account::Proxied(_)) { a href=(sign_in) { (text("frame.sign_in_as_another")) } }
    } };
    MessagePage { title: text("frame.permission_denied"), content }.render_rejection(
        error,
        head,
        Some(account),
    )
}

/// The error page for a request that was not admitted.
pub fn failed_request(error: &ApiError, head: &RequestHead) -> HttpResponse {
    MessagePage::of_error(error).render_rejection(error, head, None)
}

/// The error page for a name from a proxy that is not a user.
pub fn unknown_user(error: &ApiError, head: &RequestHead, name: &str) -> HttpResponse {
    let content = html! {
        p { (translated(error)) }
        @if name.is_empty() { p { (text("sign_in.proxy_sent_nothing")) } }
        @else { p { (sentence!("sign_in.proxy_sent", name = name)) } }
    };
    MessagePage { title: text("frame.request_failed"), content }.render_rejection(error, head, None)
}

/// The address of a request, or the overview if a link cannot repeat the request.
fn return_target(head: &RequestHead) -> &str {
    let target = head.uri.path_and_query().filter(|_| head.method == Method::GET);
    target.map_or(ROOT, |target| target.as_str())
}

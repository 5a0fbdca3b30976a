//! The sign-in page, which exchanges a secret for a ticket so that the browser does not store the
//! secret.

use maud::{Markup, html};
use rollcall_base::config::redaction::redact_url;

use super::PageContext;

/// `/console/sign-in`. `why` is the error of the previous attempt.
pub(crate) fn page(context: &PageContext<'_>, why: Option<&str>) -> Markup {
    html! { section.ask {
        h1 { "Sign in" }
        @if let Some(why) = why { p.notice role="alert" { (why) } }
        @if context.user.can_sign_in {
            form method="post" action="/console/sign-in" {
                @if let Some(next) = context.value("next") { input type="hidden" name="next" value=(redact_url(next)); }
                // Password managers need a user name to store the secret under.
                input type="text" name="user" value="operator" autocomplete="username" hidden;
                label { span { "Secret" }
                    input type="password" name="secret" required autofocus autocomplete="current-password" aria-describedby="which";
                }
                p.soft #which { "Enter the " code { "[admin] token" } ", an access key as " code { "NAME:SECRET" } ", or a user as " code { "NAME:PASSWORD" } "." }
                button { "Sign in" }
            }
        } @else { (super::parts::read_only_notice(context)) }
    } }
}

//! The sign-in page, which exchanges a password for a ticket so that the browser does not store the
//! password.

use maud::{Markup, html};
use rollcall_base::config::redaction::{redact_echo, redact_url};

use super::{PageContext, SIGN_IN};
use crate::auth::tickets::Account;

/// `/console/sign-in`. `why` is the error of the previous attempt.
pub(crate) fn page(context: &PageContext<'_>, why: Option<&str>) -> Markup {
    // A name with a colon may be `NAME:PASSWORD`, as commands take it.
    let name = why.and(context.params.raw("username")).filter(|it| !it.contains(':'));
    let name = name.map(redact_echo).filter(|it| !it.is_empty());
    html! { section.ask {
        h1 { "Sign in" }
        @if let Some(why) = why { p.notice role="alert" { (why) } }
        @if let Some(Account::Proxied(name)) = context.account {
            p { "The proxy has signed you in as " b { (name) } "." }
        } @else if context.user.can_sign_in {
            @if let Some(account) = context.account {
                p { "You are signed in as " b { (account) } ". To do what that does not allow, sign in as another user." }
            }
            form.stacked method="post" action=(SIGN_IN) {
                @if let Some(next) = context.value("next") { input type="hidden" name="next" value=(redact_url(next)); }
                label { span { "Name" }
                    input name="username" value=[&name] autofocus[name.is_none()] autocomplete="username" autocapitalize="none" spellcheck="false";
                }
                label { span { "Password" }
                    input type="password" name="password" required autofocus[name.is_some()] autocomplete="current-password" aria-describedby="which";
                }
                p.soft #which { "An access key's secret is its password. For the " code { "[admin] token" } ", leave the name empty." }
                button { "Sign in" }
            }
        } @else { (super::parts::read_only_notice(context)) }
    } }
}

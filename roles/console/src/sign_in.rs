//! The sign-in page, which exchanges a password for a ticket so that the browser does not store the
//! password.

use maud::{Html, html};
use rollcall_admin::auth::tickets::Account;
use rollcall_base::config::redaction::{redact_echo, redact_url};

use super::texts::{sentence, text};
use super::{PageContext, SIGN_IN, callers};

/// `/console/sign-in`. `why` is the error of the previous attempt.
pub(crate) fn page(context: &PageContext<'_>, why: Option<&str>) -> Html {
    // A name with a colon may be `NAME:PASSWORD`, as commands take it.
    let name = why.and(context.params.raw("username")).filter(|it| !it.contains(':'));
    let name = name.map(redact_echo).filter(|it| !it.is_empty());
    html! { section.ask {
        h1 { (text("frame.sign_in")) }
        @if let Some(why) = why { p.notice role="alert" { (why) } }
        @if let Some(Account::Proxied(name)) = context.account {
            p { (sentence!("sign_in.by_proxy", name = html! { b { (name) } })) }
        } @else if context.user.can_sign_in {
            @if let Some(account) = context.account {
                p { (sentence!("sign_in.already", name = html! { b { (callers::account(account)) } })) }
            }
            form.stacked method="post" action=(SIGN_IN) {
                @if let Some(next) = context.value("next") { input type="hidden" name="next" value=(redact_url(next)); }
                label { span { (text("sign_in.name")) }
                    input name="username" value=[&name] autofocus[name.is_none()] autocomplete="username" autocapitalize="none" spellcheck="false";
                }
                label { span { (text("sign_in.password")) }
                    input type="password" name="password" required autofocus[name.is_some()] autocomplete="current-password" aria-describedby="which";
                }
                p.soft #which { (sentence!("sign_in.hint")) }
                button { (text("frame.sign_in")) }
            }
        } @else { (super::parts::read_only_notice(context)) }
    } }
}

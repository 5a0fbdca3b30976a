//! The page on which users change their own password, and the fields in which any password is chosen.

use hyper::StatusCode;
use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_base::config::MaskedString;
use rollcall_base::config::password_text::check_password;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::{HttpRequest, HttpResponse};
use rollcall_meta_core::auth::AccessKey;
use rollcall_protocol::message;

use super::texts::{text, translated};
use super::{Frame, PageContext, paths};

const FRAME: Frame<'static> = Frame::new("frame.change_password", "");

/// The name of the user who is signed in, if its key has a password.
pub fn owner<'a>(context: &PageContext<'a>) -> Result<&'a str, ApiError> {
    let account = context.account.ok_or(ApiError::Unauthorized {
        why: message!("own_password_signed_out", "sign in to change your password"),
    })?;
    let name = account.key_name().ok_or(ApiError::Forbidden {
        why: message!(
            "own_password_of_token",
            "the admin token has no password; change [admin] token on each node"
        ),
    })?;
    let hash = AccessKey::find(&context.node.meta(), name).and_then(|it| it.password_hash);
    hash.map(|_| name).ok_or(ApiError::Forbidden {
        why: message!(
            "own_password_generated",
            "this key has a generated secret; only an administrator can give it a password"
        ),
    })
}

/// `GET /console/password`.
pub async fn page(context: &PageContext<'_>, _: &ApiCall) -> HttpResponse {
    render(context, None)
}

/// The page, with the error of the previous attempt.
pub fn render(context: &PageContext<'_>, error: Option<&ApiError>) -> HttpResponse {
    let owner = owner(context);
    let content = html! { section.ask {
        h1 { (text("frame.change_password")) }
        @if let Some(error) = error.or(owner.as_ref().err()) { p.notice role="alert" { (translated(error)) } }
        @else if context.value("done").is_some() { p.notice.well role="status" { (text("own_password.done")) } }
        @if let Ok(name) = &owner { form.stacked method="post" action=(paths::PASSWORD) {
            // Password managers update the entry with this name.
            label { span { (text("sign_in.name")) } input name="username" value=(name) autocomplete="username" readonly; }
            label { span { (text("own_password.current")) } input type="password" name="currentPassword" required autofocus autocomplete="current-password"; }
            (new_fields())
            p.soft { (text("own_password.effect")) }
            button { (text("frame.change_password")) }
        } }
    } };
    FRAME.render_with(error.map_or(StatusCode::OK, ApiError::status), context, &content)
}

/// The fields that [`new_password`] reads.
pub(super) fn new_fields() -> Html {
    html! { @for (name, label) in [("password", "own_password.new"), ("repeatedPassword", "own_password.repeat")] {
        label { span { (text(label)) } input type="password" name=(name) required autocomplete="new-password"; }
    } }
}

pub fn new_password(fields: &Params) -> Result<MaskedString, ApiError> {
    let password = fields.raw("password").unwrap_or_default();
    check_password(password).map_err(|why| ApiError::Invalid {
        why: message!("own_password_invalid", "a password {why}", why),
    })?;
    if fields.raw("repeatedPassword") != Some(password) {
        return Err(ApiError::Invalid {
            why: message!("own_password_differs", "the two new passwords differ"),
        });
    }
    Ok(MaskedString::new(password.to_owned()))
}

/// Parses a form with a password, which the parser's error might quote.
pub fn parse_form(request: &HttpRequest) -> Result<Params, ApiError> {
    let form = Params::from_form(&request.head.headers, &request.body);
    form.map_err(|_| ApiError::Body { why: message!("batch_invalid_form", "is not a valid form") })
}

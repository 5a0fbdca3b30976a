//! Returns a form to a user whose sign-in has ended, so that its text is not lost without the script.

use hyper::Method;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, ORIGIN};
use maud::html;
use rollcall_admin::auth::tickets::{check_form, has_ticket};
use rollcall_base::config::redaction::{redact_echo, redact_url};
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::http::{HttpRequest, HttpResponse, RequestHead};

use super::texts::{sentence, text, translated};
use super::{ROOT, SIGN_IN, error_page, is_console_path, message_page};

/// The fields that a user has not typed.
const HIDDEN: [&str; 6] = ["md5", "base", "origin", "release", "reviewed", "revision"];

/// Whether the body of a rejected request is read, to return it with [`page`].
///
/// Another site must not be able to prepare a form here. A request without credentials may be no
/// larger than one that signs in.
pub fn is_returned(error: &ApiError, head: &RequestHead, access: &AccessPolicy) -> bool {
    let length = head.headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok());
    let length = length.and_then(|it| it.parse::<usize>().ok());
    matches!(error, ApiError::Unauthorized { .. } | ApiError::Forbidden { .. })
        && head.method == Method::POST
        && is_console_path(head.uri.path())
        && head.uri.path() != SIGN_IN
        && check_form(head, access).is_ok()
        && !relies_on_authorization(head)
        && length.is_some_and(|it| it <= limits::HTTP_BODY_BYTES_MAX)
}

/// The error to show for a rejected request. If a form's ticket did not count because of its origin, that is the cause.
pub fn cause(error: ApiError, head: &RequestHead, access: &AccessPolicy) -> ApiError {
    let is_denied_form =
        matches!(error, ApiError::Unauthorized { .. } | ApiError::Forbidden { .. })
            && is_console_path(head.uri.path())
            && head.headers.contains_key(ORIGIN)
            && !relies_on_authorization(head);
    match check_form(head, access) {
        Err(cause) if is_denied_form => cause,
        _ => error,
    }
}

/// Beside a ticket, the header is an API gateway's.
fn relies_on_authorization(head: &RequestHead) -> bool {
    head.headers.contains_key(AUTHORIZATION) && !has_ticket(&head.headers)
}

/// The error, with a form that repeats the request. It shows nothing that the node stores.
pub fn page(error: &ApiError, request: &HttpRequest) -> HttpResponse {
    let form = Params::from_form(&request.head.headers, &request.body).ok();
    let Some(form) = form.filter(|it| it.pairs().count() <= limits::CONSOLE_RETURNED_FIELDS_MAX)
    else {
        return error_page(error);
    };
    let target = request.head.uri.path_and_query().map_or(ROOT, |target| target.as_str());
    let content = html! {
        p { (redact_echo(&translated(error))) }
        p.notice role="alert" {
            @let sign_in = html! { a href=(SIGN_IN) target="_blank" { (text("frame.sign_in_elsewhere")) } };
            (sentence!("frame.form_returned", sign_in = sign_in))
        }
        form method="post" action=(redact_url(target)) {
            @for (name, value) in form.pairs() {
                @if value.is_empty() || HIDDEN.contains(&name) {
                    input type="hidden" name=(name) value=(value);
                } @else {
                    // A browser drops a line break that follows the start tag.
                    p { label { span { (name) }
                        textarea name=(name) rows=(value.lines().take(12).count()) readonly { "\n" (value) }
                    } }
                }
            }
            button { (text("frame.send_again")) }
        }
    };
    message_page(error.status(), text("frame.request_failed"), &content)
}

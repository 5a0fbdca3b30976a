//! The handler with which users change their own password.

use hyper::header::SET_COOKIE;
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::form_origin::FormOrigin;
use rollcall_admin::auth::login::Login;
use rollcall_admin::auth::tickets::Account;
use rollcall_admin::operations::access::{self, AccessChange, ChangeOptions};
use rollcall_admin::operations::settings;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_console as console;
use rollcall_console::{PageContext, password, paths};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::AccessKey;
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;

use super::AdminServer;

/// `POST /console/password` with the form fields `currentPassword`, `password` and `repeatedPassword`.
pub(super) async fn change(admin: &AdminServer, call: &ApiCall) -> HttpResponse {
    let context = admin.page_context(call);
    try_change(admin, &context, call).await.unwrap_or_else(|error| {
        admin.on_rejected(call.port, &call.request.head, call.request.peer, &error);
        let page = password::render(&context, Some(&error));
        reply::with_result(page, ChangeResult::Refused(error.to_message()))
    })
}

async fn try_change(
    admin: &AdminServer,
    context: &PageContext<'_>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let (node, policy) = (&*admin.node, &*admin.access);
    let origin = FormOrigin::of(&call.request.head, policy)?;
    let fields = password::parse_form(&call.request)?;
    // A password that an administrator has just reset on another node must not count.
    settings::require_current(node).await?;
    let (name, chosen) = (password::owner(context)?, password::new_password(&fields)?);
    let current = fields.raw("currentPassword").unwrap_or_default();
    let born_ms = AccessKey::find(&node.meta(), name).map_or(0, |key| key.born_ms);
    let login = Login { name, password: current, peer: call.request.peer };
    if !login.is_current(node, policy).await.map_err(|wait| ApiError::TooManyAttempts { wait })? {
        return Err(ApiError::Forbidden {
            why: message!("current_password_wrong", "the current password is wrong"),
        });
    }
    if chosen.matches(current) {
        return Err(ApiError::Invalid {
            why: message!("password_unchanged", "the new password is the current one"),
        });
    }
    let change =
        AccessChange::SetOwnPassword { name: name.into(), password: chosen.clone(), born_ms };
    let options = ChangeOptions { is_dry_run: false, anyway: false };
    let outcome = access::change(node, policy, &change, options).await?;

    let mut response = console::redirect(&format!("{}?done=true", paths::PASSWORD));
    // The change has ended every ticket. This is a login, because the key may have changed again.
    if let Some(Account::Key(_)) = context.account
        && let Ok(Some(secret)) =
            (Login { password: chosen.reveal(), ..login }).check(node, policy).await
        && let Some(cookie) = admin.ticket(secret.reveal(), call, origin)
    {
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
    Ok(reply::with_result(response, ChangeResult::Applied(outcome.affected)))
}

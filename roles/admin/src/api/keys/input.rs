//! Reads the names, secrets and times of requests that change keys. No error quotes a secret.

use rollcall_base::config::password_text::check_password;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::auth::{AdminRole, PasswordHash};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use serde_json::Value;

use crate::api::ApiCall;
use crate::operations::access::{self, plan};

pub(super) fn invalid(name: &'static str, why: Message) -> ApiError {
    ApiError::Parameter { name, why }
}

pub(super) fn user_name(name: &str) -> Result<&str, ApiError> {
    plan::check_name(name).map(|()| name).map_err(|why| invalid("name", why))
}

/// The parameter `may`.
pub(super) fn admin_role(call: &ApiCall) -> Result<AdminRole, ApiError> {
    let may = call.params.value("may").map_or(Ok(AdminRole::Nothing), str::parse);
    may.map_err(|why| invalid("may", why))
}

/// Whether the request states any permission or an admin role, even an empty one.
pub(super) fn has_permissions(call: &ApiCall) -> bool {
    let parameters = ["publish", "subscribe", "readConfig", "writeConfig", "proposeConfig", "may"];
    parameters.iter().any(|it| call.params.raw(it).is_some())
}

/// The name of a key that exists or gets a password.
pub(super) fn name(call: &ApiCall) -> Result<&str, ApiError> {
    user_name(call.params.raw("name").ok_or(ApiError::missing("name"))?.trim())
}

/// A field of a JSON body or a form.
pub(super) fn secret(call: &ApiCall, field: &'static str) -> Result<Option<String>, ApiError> {
    if call.params.raw(field).is_some() {
        return Err(invalid(
            field,
            message!("parameter_in_url", "must be in the body, because proxies log URLs"),
        ));
    }
    let body = &call.request.body[..];
    if body.is_empty() {
        return Ok(None);
    }
    if !body.trim_ascii_start().starts_with(b"{") {
        return Ok(Params::from_form(call.headers(), body)?.raw(field).map(str::to_owned));
    }
    let json = serde_json::from_slice::<Value>(body);
    let json = json.map_err(|error| ApiError::Body {
        why: message!("parameter_json", "is not JSON: {error}", error),
    })?;
    let text = |it: &Value| {
        it.as_str()
            .map(str::to_owned)
            .ok_or_else(|| invalid(field, message!("parameter_string", "must be a string")))
    };
    json.get(field).map(text).transpose()
}

/// The hash of the request's password. It is `current` if that matches.
pub(super) async fn password_hash(
    call: &ApiCall,
    current: Option<PasswordHash>,
) -> Result<Option<PasswordHash>, ApiError> {
    let Some(password) = secret(call, "password")? else {
        return Ok(None);
    };
    check_password(&password).map_err(|why| invalid("password", why))?;
    // No key can be stored without a root secret.
    let Some(root) = &call.access.root_secret else {
        return Ok(None);
    };
    access::password_hash(root, name(call)?, password, current).await.map(Some)
}

/// The end of a period, given as `untilMs` or as `forMs` from now.
pub(super) fn until_ms(call: &ApiCall, now_ms: u64) -> Result<u64, ApiError> {
    let (name, origin_ms) = match call.params.value("forMs") {
        Some(_) => ("forMs", now_ms),
        None => ("untilMs", 0),
    };
    let given = call.params.required(name)?.parse::<u64>();
    let until_ms = given
        .map_err(|_| {
            invalid(name, message!("parameter_milliseconds", "must be a number of milliseconds"))
        })?
        .saturating_add(origin_ms);
    let days = limits::OVERLAP_DAYS_MAX;
    if !(now_ms..=now_ms + days * 86_400_000).contains(&until_ms) {
        return Err(ApiError::Invalid {
            why: message!("time_too_far", "the time must be in the next {days} days", days),
        });
    }
    Ok(until_ms)
}

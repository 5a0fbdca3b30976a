//! Takes over the users of Nacos, and for a while its tokens.

use rollcall_base::admin_api::access::{AcceptedTokens, ImportedKey, TokenAcceptance};
use rollcall_base::http::params;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_base::http::time::utc;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::{
    AccessKey, AdminRole, ImportState, NacosTokens, PasswordHash, Pattern, first_user,
};
use rollcall_meta_core::cluster_settings::nacos_tokens_id;
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::message;
use serde::Deserialize;
use serde_json::json;

use super::{KeyRequest, input};
use crate::api::{ApiCall, meta, openness};
use crate::auth::audit::with_detail;
use crate::node::AdminNode;
use crate::operations::access::{AccessWriter, ChangeOptions, checks, plan};
use crate::operations::settings;

/// The length of the shortest signing key in Base64, without padding.
const ENCODED_KEY_CHARS_MIN: usize = 43;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct ImportedUser {
    name: String,
    password_hash: String,
    publish: Vec<Pattern>,
    subscribe: Vec<Pattern>,
    read_config: Vec<Pattern>,
    write_config: Vec<Pattern>,
    may: AdminRole,
    /// Nacos has removed the user.
    removed: bool,
}

/// `POST /api/access/import?anyway=&dryRun=`: creates or updates the key of a Nacos user. As in
/// Nacos, tokens outlive a change of the hash.
pub async fn import(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let body = params::json_body(call.headers(), &call.request.body)?;
    let user: ImportedUser = serde_json::from_value(body).map_err(|_| ApiError::Body {
        why: message!("imported_user_body", "must have name and passwordHash, and may have the role may and the lists publish, subscribe, readConfig and writeConfig"),
    })?;
    let name = input::user_name(&user.name)?;
    let ChangeOptions { is_dry_run, anyway } = openness::options(call)?;
    if user.removed {
        settings::require_current(node).await?;
        return leave_to_first_user(node, call, name, is_dry_run).await;
    }
    let hash = PasswordHash::parse(&user.password_hash).ok_or_else(|| {
        let (lowest, highest) = limits::PASSWORD_COSTS.into_inner();
        input::invalid(
            "passwordHash",
            message!(
                "password_hash",
                "must be a bcrypt hash with a cost from {lowest} to {highest}",
                lowest,
                highest
            ),
        )
    })?;
    settings::require_current(node).await?;
    let existing = AccessKey::find(&node.meta(), name);
    let mut key = AccessKey::new(user.publish, user.subscribe, user.may, node.wall_ms())
        .with_config(user.read_config, user.write_config);
    key.imported = Some(ImportState::Unchanged);
    match &existing {
        Some(existing) => key = key.with_secrets_of(existing),
        None => key.follow_removal(&node.meta(), name),
    }
    key.import_password(call.access.root_secret.as_ref(), hash);
    let shared = first_user::shared_with(&node.meta(), name, &key, node.wall_ms());
    let is_shared = shared.is_some();
    let key = shared.unwrap_or(key);
    let is_first_user = |it: &AccessKey| {
        first_user::is_unshared(&node.meta(), name, it)
            || it.imported == Some(ImportState::Unchanged) && first_user::is_shared(it)
    };
    if user.may < AdminRole::Operate && existing.as_ref().is_some_and(is_first_user) {
        return leave_to_first_user(node, call, name, is_dry_run).await;
    }
    let is_replaceable = |it: &AccessKey| is_shared || it.imported == Some(ImportState::Unchanged);
    let (outcome, is_change) = match existing {
        None => ("created", true),
        Some(it) if it == key => ("unchanged", false),
        Some(it) if is_replaceable(&it) => ("updated", true),
        Some(_) => ("kept", false),
    };
    let mut commands = Vec::new();
    if is_change && !is_dry_run {
        commands = plan::clear_stale_bindings(&node.meta(), name);
        commands.push(plan::put_key(&node.meta(), name, &key));
    }
    if is_change && let Some(why) = checks::obstacle(node, &call.access, name, &key, anyway).await?
    {
        return Ok(with_detail(reply::refused(why), format!("name={name:?}")));
    }
    let data = json!(ImportedKey {
        access_key: name.to_owned(),
        outcome: outcome.to_owned(),
        first_user: is_shared.then_some(true),
    });
    let response = openness::apply(node, call, commands, Some(data), Vec::new()).await?;
    Ok(with_detail(response, format!("name={name:?} outcome={outcome}")))
}

/// Takes from the first user's key what an import has added, because Nacos has no administrator with its name.
async fn leave_to_first_user(
    node: &dyn AdminNode,
    call: &ApiCall,
    name: &str,
    is_dry_run: bool,
) -> Result<HttpResponse, ApiError> {
    let existing = AccessKey::find(&node.meta(), name);
    let own = existing.as_ref().and_then(first_user::without_administrator);
    let is_first_user = own.is_some()
        || existing.is_some_and(|it| first_user::is_unshared(&node.meta(), name, &it));
    let outcome = if own.is_some() { "unshared" } else { "kept" };
    let put = own.filter(|_| !is_dry_run).map(|it| plan::put_key(&node.meta(), name, &it));
    let commands = Vec::from_iter(put);
    let data = json!(ImportedKey {
        access_key: name.to_owned(),
        outcome: outcome.to_owned(),
        first_user: Some(is_first_user),
    });
    let response = openness::apply(node, call, commands, Some(data), Vec::new()).await?;
    Ok(with_detail(response, format!("name={name:?} outcome={outcome}")))
}

/// `GET /api/access/nacos-tokens`.
pub async fn show_tokens(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let until_ms = NacosTokens::find(&node.meta()).map(|it| it.until_ms);
    let is_accepted = until_ms.is_some_and(|it| node.wall_ms() < it);
    reply::json(&TokenAcceptance { accepted: is_accepted, until_ms })
}

/// `POST /api/access/nacos-tokens/accept?untilMs=&forMs=` with `secretKey` in the body.
pub async fn accept_tokens(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let text = input::secret(call, "secretKey")?.ok_or(ApiError::missing("secretKey"))?;
    let until_ms = input::until_ms(call, node.wall_ms())?;
    let tokens = NacosTokens::new(&text, until_ms);
    let tokens = tokens.map_err(|error| ApiError::Invalid {
        why: message!("signing_key_invalid", "{reason}", reason = error.to_string()),
    })?;
    if is_wrapped(&text) {
        let why = message!(
            "signing_key_text",
            "give only the signing key, without a name, ${...}, escapes or a comment; if Nacos gets it from NACOS_AUTH_TOKEN, give the value of that variable; encode a plain-text key in Base64"
        );
        return Err(ApiError::Invalid { why: why.to_owned() });
    }
    settings::require_current(node).await?;
    let data_info_id = nacos_tokens_id();
    let put = MetaCommand::Put {
        version: meta::next_version(node, &data_info_id),
        data_info_id,
        value: tokens.value(),
    };
    let effect = message!(
        "nacos_tokens_accepted",
        "access is widened: until {until_ms}, anyone who has the signing key of Nacos can act as any imported user",
        until_ms = utc(until_ms)
    );
    let data = json!(AcceptedTokens { until_ms });
    openness::apply(node, call, vec![put], Some(data), vec![effect]).await
}

/// `POST /api/access/nacos-tokens/refuse`: removes the signing key.
pub async fn refuse_tokens(
    node: &dyn AdminNode,
    call: &ApiCall,
    request: KeyRequest,
) -> Result<HttpResponse, ApiError> {
    let options = request.options(call)?;
    let plan = |meta: &MetaState| {
        let id = nacos_tokens_id();
        Ok(Vec::from_iter(meta.value(&id).map(|_| plan::remove(meta, id.clone()))))
    };
    let mut writer = AccessWriter::begin(node, &call.access, options).await?;
    match writer.commit(&plan).await {
        Ok(()) => Ok(openness::report(writer.finish(Vec::new()), options, None)),
        Err(error) => openness::fail(error),
    }
}

/// Whether a signing key was copied with the syntax around it, so that no token would match. `${NAME:KEY}` is not unwrapped,
/// because the variable usually replaces that key.
fn is_wrapped(text: &str) -> bool {
    let is_base64 = |it: char| it.is_ascii_alphanumeric() || "+/".contains(it);
    // Other characters at the ends, such as quotes, are ignored when the key is decoded.
    let bare = text.trim_matches(|it| !is_base64(it) && it != '=').trim_end_matches('=');
    let mut runs = bare.split(|it| !is_base64(it));
    ["${", "\\", "NACOS_AUTH_TOKEN"].iter().any(|it| text.contains(it))
        || runs.any(|run| run.len() >= ENCODED_KEY_CHARS_MIN && run != bare)
}

#[cfg(test)]
mod tests {
    use super::is_wrapped;

    #[test]
    fn a_signing_key_is_refused_with_the_syntax_around_it() {
        let is_refused = |form: &str| is_wrapped(&form.replace("KEY", &"k".repeat(43)));

        for form in [
            "${TOKEN:KEY=}",
            "${TOKEN}",
            "TOKEN=KEY=",
            "=KEY",
            "key: KEY",
            "KEY\\=",
            "KEY= # production",
            "NACOS_AUTH_TOKEN=plain-text",
        ] {
            assert!(is_refused(form), "{form}");
        }
        for form in
            ["KEY", "KEY+/k==\r\n", " \"KEY=\",", "a key that is not Base64 and is long enough"]
        {
            assert!(!is_refused(form), "{form}");
        }
    }
}

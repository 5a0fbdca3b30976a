//! Checks a real token of Nacos against Rollcall. Running SDKs keep their token after the switch, even if it is refused.

use std::time::Duration;

use rollcall_base::admin_api::access::TokenAcceptance;
use rollcall_base::config::MaskedString;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_protocol::nacos::credentials::is_nacos_token;

use super::Fallible;
use super::job::ImportJob;

/// With tokens of this lifetime, clients log in again while their placeholders last.
const SHORT_TTL_MAX: Duration = Duration::from_secs(60);
/// Reads that need a key. The second serves if the key `anonymous` may read the default namespace.
const PROBE_PATHS: [&str; 2] = [
    "/v1/services/rollcall-import-nacos",
    "/v1/services/rollcall-import-nacos?instanceId=rollcall-import-nacos",
];
const ACCEPT_COMMAND: &str = "`rollcall access accept-nacos-tokens`";

/// Why clients that have logged in to Nacos may be refused after a switch.
pub(super) fn refusal(job: &ImportJob<'_>) -> Fallible<Option<String>> {
    if !job.source.requires_login(&job.source.check()?)? {
        return Ok(None);
    }
    let login = job.source.log_in()?;
    if login.ttl <= SHORT_TTL_MAX {
        return Ok(None);
    }
    if job.target.keys()?.is_empty() {
        return Ok(Some(
            "the tokens of Nacos cannot be checked until its users are imported".to_owned(),
        ));
    }
    let setting: TokenAcceptance = job.target.get("/api/access/nacos-tokens")?;
    if !setting.accepted {
        return Ok(Some(format!(
            "Rollcall does not accept the tokens of Nacos; run {ACCEPT_COMMAND}"
        )));
    }
    Ok(try_token(job, &login.token)?
        .or_else(|| early_end(&setting, login.ttl, Clock::now().wall_ms)))
}

fn try_token(job: &ImportJob<'_>, token: &str) -> Fallible<Option<String>> {
    // A node would count any other text as a guess of the admin token.
    if !is_nacos_token(token) {
        let why = "Rollcall cannot accept the tokens of this Nacos, which are not JSON Web Tokens; shorten their lifetime in Nacos";
        return Ok(Some(why.to_owned()));
    }
    for path in PROBE_PATHS {
        if !is_allowed(job, path, Some(token))? {
            return Ok(Some(format!(
                "Rollcall refuses a token that Nacos issued to {:?}; check that this user is imported, and give the signing key of this Nacos to {ACCEPT_COMMAND}",
                job.args.username
            )));
        }
        if !is_allowed(job, path, None)? {
            return Ok(None);
        }
    }
    let why = "the tokens of Nacos cannot be checked while the access key anonymous, or the client certificate of this command, may subscribe to every service";
    Ok(Some(why.to_owned()))
}

fn is_allowed(job: &ImportJob<'_>, path: &str, token: Option<&str>) -> Fallible<bool> {
    job.target.request(limits::IMPORT_SHORT_TIMEOUT, |node| {
        let mut node = node.clone();
        node.token = token.map(|it| MaskedString::new(it.to_owned()));
        let response = node.send("GET", path, "")?;
        if response.status == 401 || response.status == 403 {
            return Ok(false);
        }
        response.accept(&node, path).map(|_| true)
    })
}

/// A warning if a token that is issued at `now_ms` outlives the setting.
fn early_end(setting: &TokenAcceptance, ttl: Duration, now_ms: u64) -> Option<String> {
    let left = Duration::from_millis(setting.until_ms?.saturating_sub(now_ms));
    (left < ttl).then(|| {
        format!(
            "clients keep a token of Nacos for {} minutes, which is longer than Rollcall accepts it; run {ACCEPT_COMMAND} with a later --until",
            ttl.as_secs().div_ceil(60)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::sample;

    #[test]
    fn tokens_must_be_accepted_for_their_whole_lifetime() {
        let setting = sample(serde_json::json!({"accepted": true, "untilMs": 601_000}));
        let warns = |now_ms| early_end(&setting, Duration::from_secs(600), now_ms).is_some();

        assert_eq!([1_000, 1_001, 700_000].map(warns), [false, true, true]);
    }
}

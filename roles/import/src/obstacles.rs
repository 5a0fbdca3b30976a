//! What makes a switch unsafe although both sides have the same data: logins, the pushes of Nacos, and Rollcall's health and limits.

use rollcall_base::admin_api::cluster::ClusterView;
use rollcall_core::limits;
use rollcall_meta_core::auth;

use super::catalog::NacosCatalog;
use super::job::ImportJob;
use super::{Fallible, tokens, unsupported};

const FROZEN: &str = "pushEnabled is false in Nacos, which freezes the health, offline states, weights and metadata in its lists; \
                      set it to true, and stop the UDP pushes with the switch pushVersion";
const UDP_PUSHES: &str = "Nacos would push shrinking lists by UDP to 1.x clients that have moved; set its switch pushVersion to \
                          java:99.0.0, do the same for go, python, c and csharp, and wait a minute";
const NO_ANONYMOUS: &str = "Nacos requires no login, but Rollcall would refuse clients without a key; admit them with \
                            `rollcall access add-key anonymous`";

/// A line for each obstacle. A check that fails is one too.
pub(super) fn all(job: &ImportJob<'_>, catalog: &NacosCatalog) -> Vec<String> {
    let found = [
        catalog.is_frozen.then(|| FROZEN.to_owned()),
        catalog.has_udp_pushes.then(|| UDP_PUSHES.to_owned()),
        of_tokens(job),
        checked("the access keys", of_keys(job)),
        checked("the health of Rollcall", of_cluster(job)),
        checked("the memory budget", of_memory(job)),
    ];
    let lacking = unsupported::find(job)
        .unwrap_or_else(|error| vec![format!("cannot check the features of Nacos 3: {error}")]);
    found.into_iter().flatten().chain(lacking).collect()
}

/// Why Rollcall may refuse the tokens that running clients have from Nacos.
pub(super) fn of_tokens(job: &ImportJob<'_>) -> Option<String> {
    checked("a token of Nacos", tokens::refusal(job))
}

fn checked(what: &str, result: Fallible<Option<String>>) -> Option<String> {
    result.unwrap_or_else(|error| Some(format!("cannot check {what}: {error}")))
}

fn of_keys(job: &ImportJob<'_>) -> Fallible<Option<String>> {
    let keys = job.target.keys()?;
    let is_open = keys.is_empty() || keys.iter().any(|it| it.access_key == auth::ANONYMOUS);
    if is_open || job.source.requires_login(&job.source.check()?)? {
        return Ok(None);
    }
    Ok(Some(NO_ANONYMOUS.to_owned()))
}

/// The faults include stopped pushes, and the overload includes a reached connection limit.
fn of_cluster(job: &ImportJob<'_>) -> Fallible<Option<String>> {
    let status: ClusterView = job.target.get("/api/cluster")?;
    let reasons = [status.faults, status.overload].concat();
    Ok((!reasons.is_empty()).then(|| format!("Rollcall is degraded: {}", reasons.join("; "))))
}

fn of_memory(job: &ImportJob<'_>) -> Fallible<Option<String>> {
    let metrics = job
        .target
        .request(limits::IMPORT_SHORT_TIMEOUT, |node| node.request("GET", "/metrics", ""))?;
    Ok(lack_of_memory(&metrics))
}

/// Clients register before their placeholders end, so a switch can double the memory in use.
fn lack_of_memory(metrics: &str) -> Option<String> {
    let [held, limit] = [r#"of="held""#, r#"of="limit""#].map(|label| {
        let samples = metrics
            .lines()
            .filter(|it| it.starts_with("rollcall_published_bytes{") && it.contains(label));
        let values = samples.filter_map(|it| it.rsplit(' ').next()?.parse::<u64>().ok());
        values.fold(0, u64::saturating_add)
    });
    (limit > 0 && held > limit / 2).then(|| {
        format!("over half of the memory budget of {limit} bytes is in use, so the clients may not fit beside their placeholders; add memory or raise [session] published_bytes_max")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_all_cores_must_fit_twice() {
        for (limit, is_lacking) in [(0, false), (119, true), (120, false)] {
            let metrics = format!(
                "rollcall_published_bytes{{core=\"0\",of=\"held\"}} 20\n\
                 rollcall_published_bytes{{core=\"1\",of=\"held\"}} 40\n\
                 rollcall_published_bytes{{core=\"0\",of=\"limit\"}} {limit}\n\
                 other_bytes{{of=\"held\"}} 900\n"
            );
            assert_eq!(lack_of_memory(&metrics).is_some(), is_lacking, "{limit}");
        }
    }
}

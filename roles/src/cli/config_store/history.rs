//! `rollcall config history`, `diff` and `rollback`.

use std::io::{self, IsTerminal};

use rollcall_admin::config_store::diff::{Hunk, hunks};
use rollcall_admin::config_store::record;
use rollcall_base::admin_api::config_store::{
    ApprovalSummary, EntryDescription, EntryRollback, VersionContents, VersionPage, VersionRow,
};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::http::time::utc;
use rollcall_base::output::{Output, warn};
use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigKey;
use serde_json::{Value, json};

use super::{read_file, request, take_content, version_name, warn_if_stale};
use crate::cli::admin_commands::escaped;
use crate::cli::args::{DiffArgs, RollbackArgs, VersionsArgs};
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::no_match::ScopedName;
use crate::cli::table::table;

/// The number of lines that a diff matches at once. Each takes about 100 bytes.
const COMPARED_LINES_MAX: usize = 2_000_000;

struct EntryState {
    content: String,
    /// `None` if only the content is compared.
    attributes: Option<EntryDescription>,
}

impl EntryState {
    fn of(client: &CommandClient, mut entry: EntryDescription) -> Result<Self, StatusError> {
        Ok(Self { content: take_content(client, &mut entry)?, attributes: Some(entry) })
    }
}

/// One side of a comparison.
struct DiffSide {
    label: String,
    /// `None` if the entry does not exist on this side.
    state: Option<EntryState>,
}

pub(super) fn list(client: &CommandClient, args: &VersionsArgs) -> Result<Output, Error> {
    let [namespace, group] =
        [&args.namespace, &args.group].map(|it| it.as_deref().unwrap_or_default());
    let key = record::key(namespace, group, args.data_id.as_deref().unwrap_or("any"))
        .map_err(Error::input)?;
    let (versions, is_truncated) = fetch_list(client, args, &key)?;
    if versions.is_empty() {
        let [name, namespace, group] = [
            (&args.data_id, key.data_id()),
            (&args.namespace, key.namespace()),
            (&args.group, key.group()),
        ]
        .map(|(given, part)| given.as_ref().or(args.data_id.as_ref()).map_or("", |_| part));
        let wanted = ScopedName::entry(name, namespace, group);
        let (scope, near) = (wanted.scope(), client.near_entries(&wanted));
        warn(&format!("no change matches{scope}{near}"));
    }
    if is_truncated {
        warn("older changes are omitted; raise --limit");
    }
    if args.json {
        return Ok(Output::json(
            &json!({ "versions": versions, "truncated": is_truncated }).to_string(),
        ));
    }
    if versions.is_empty() {
        return Ok(Output::line("No changes found"));
    }
    let versions: Vec<VersionRow> = client.data(Some(versions.into()))?;
    let rows = versions.into_iter().map(|VersionRow { change: it, after, purged, .. }| {
        let cells = [
            it.version.to_string(),
            utc(it.time_ms),
            it.action,
            if purged {
                "purged".to_owned()
            } else {
                after.map(|it| it.bytes.to_string()).unwrap_or_default()
            },
            it.key,
            it.address.map(|it| it.to_string()).unwrap_or_default(),
            it.protocol,
            version_name(&[it.namespace, it.group, it.data_id].join("/"), &it.gray)
                + &it.approval.map(approval_text).unwrap_or_default(),
        ];
        cells.map(|it| if it.is_empty() { "-".to_owned() } else { it })
    });
    Ok(table(["VERSION", "TIME", "CHANGE", "BYTES", "KEY", "ADDRESS", "THROUGH", "ENTRY"], rows))
}

fn approval_text(ApprovalSummary { author, approver, comment }: ApprovalSummary) -> String {
    let separator = if comment.is_empty() { "" } else { ": " };
    format!(" (proposed by {author}, approved by {approver}{separator}{comment})")
}

/// The newest versions, and whether there may be more.
fn fetch_list(
    client: &CommandClient,
    args: &VersionsArgs,
    key: &ConfigKey,
) -> Result<(Vec<Value>, bool), Error> {
    let mut path = format!("/api/config/history?deleted={}", args.deleted);
    for (name, given, value) in [
        ("namespace", &args.namespace, key.namespace()),
        ("group", &args.group, key.group()),
        ("dataId", &args.data_id, key.data_id()),
    ] {
        path.extend(given.iter().map(|_| format!("&{name}={}", escaped(value))));
    }
    let (mut versions, mut below) = (Vec::new(), None::<u64>);
    while let left @ 1.. = (args.limit as usize).saturating_sub(versions.len()) {
        let mut path = format!("{path}&limit={}", left.min(limits::CONFIG_VERSIONS_PAGE_MAX));
        path.extend(below.map(|id| format!("&below={id}")));
        let page: VersionPage<Value> = client.request_json("GET", &path, "")?;
        warn_if_stale(page.stale);
        versions.extend(page.versions);
        match page.next {
            None => return Ok((versions, false)),
            Some(next) if below.is_none_or(|it| next < it) => below = Some(next),
            Some(_) => {
                return Err(client
                    .unexpected("the next page of the list does not follow the previous one")
                    .into());
            }
        }
    }
    Ok((versions, true))
}

pub(super) fn diff(client: &CommandClient, args: &DiffArgs) -> Result<Output, Error> {
    let key = args.entry.key()?;
    let side = |id: Option<u64>| match id {
        Some(_) => fetch_version(client, &key, id).map(|[_, after]| after),
        None => fetch_current(client, &key, ""),
    };
    let [old, new] = match &args.file {
        Some(path) => {
            let content = read_file(path).map_err(Error::input)?;
            let state = Some(EntryState { content, attributes: None });
            [side(args.from)?, DiffSide { label: path.display().to_string(), state }]
        }
        None if args.change || args.from.is_none() => fetch_version(client, &key, args.from)?,
        None => [side(args.from)?, side(args.to)?],
    };
    Ok(differences(&old, &new))
}

pub(super) fn roll_back(client: &CommandClient, args: &RollbackArgs) -> Result<Output, Error> {
    let key = args.entry.key()?;
    if args.dry_run {
        let [before, after] = fetch_version(client, &key, args.to)?;
        let is_before = args.before || args.to.is_none() || after.state.is_none();
        let target = if is_before { before } else { after };
        let Some(state) = &target.state else {
            let why = format!("{} does not exist, and a rollback never deletes", target.label);
            return Err(StatusError::Refused(why).into());
        };
        let gray = state.attributes.as_ref().map_or("", |it| &it.gray);
        let current = fetch_current(client, &key, gray)?;
        let summary = Output::line("Dry run: nothing was changed");
        return Ok(differences(&current, &target).then(summary));
    }
    let mut route = format!("/api/config/rollback?before={}", args.before);
    route.extend(args.to.map(|id| format!("&version={id}")));
    route.extend(args.if_md5.iter().map(|md5| format!("&ifMd5={md5}")));
    let advice = "check the history before you retry, because a second rollback undoes the first";
    let response = request(client, "POST", &route, &key, "").map_err(|error| {
        match error.is_transient() && args.to.is_none() {
            true => StatusError::Refused(format!("{error}; {advice}")),
            false => error,
        }
    })?;
    let EntryRollback { version, before, md5, changed, gray, warnings } =
        client.data(client.confirmed(&response)?)?;
    warnings.iter().for_each(|it| warn(it));
    let key = version_name(&key, &gray);
    let side = if before { "the state before " } else { "" };
    Ok(Output::line(match changed {
        true => format!("Rolled {key} back to {side}version {version}, with MD5 {md5}"),
        false => format!("{key} is unchanged: it equals {side}version {version}"),
    }))
}

/// The entry before and after a version, by default the last one.
fn fetch_version(
    client: &CommandClient,
    key: &ConfigKey,
    id: Option<u64>,
) -> Result<[DiffSide; 2], StatusError> {
    let mut route = "/api/config/version".to_owned();
    route.extend(id.map(|id| format!("?version={id}")));
    let VersionContents { change, before, after, stale } =
        client.parse(&request(client, "GET", &route, key, "")?)?;
    warn_if_stale(stale);
    let (key, version) = (version_name(key, &change.gray), change.version);
    let side = |side: &str, entry: Option<EntryDescription>| -> Result<DiffSide, StatusError> {
        let state = entry.map(|it| EntryState::of(client, it)).transpose()?;
        Ok(DiffSide { label: format!("{key} ({side}version {version})"), state })
    };
    Ok([side("before ", before)?, side("", after)?])
}

/// Compares the ordinary version of an entry with a gray version.
pub(super) fn diff_gray(
    client: &CommandClient,
    key: &ConfigKey,
    name: &str,
) -> Result<Output, StatusError> {
    let route = format!("/api/config?gray={}", escaped(name));
    let body = request(client, "GET", &route, key, "")?;
    let content = take_content(client, &mut client.parse(&body)?)?;
    // A promotion changes no attribute.
    let state = Some(EntryState { content, attributes: None });
    let gray = DiffSide { label: version_name(key, name), state };
    Ok(differences(&fetch_current(client, key, "")?, &gray))
}

/// Compares the ordinary content of an entry, if it has any, with that of a draft.
pub(super) fn diff_draft(key: &ConfigKey, current: Option<String>, proposed: String) -> Output {
    let side = |name: &str, content: Option<String>| DiffSide {
        label: format!("{key} ({name})"),
        state: content.map(|content| EntryState { content, attributes: None }),
    };
    differences(&side("current", current), &side("draft", Some(proposed)))
}

/// The gray version with this name. An empty name means the ordinary version.
fn fetch_current(
    client: &CommandClient,
    key: &ConfigKey,
    gray: &str,
) -> Result<DiffSide, StatusError> {
    let mut route = "/api/config".to_owned();
    route.extend((!gray.is_empty()).then(|| format!("?gray={}", escaped(gray))));
    let state = match request(client, "GET", &route, key, "") {
        Err(StatusError::Missing(why)) => {
            warn(&why);
            None
        }
        body => Some(EntryState::of(client, client.parse(&body?)?)?),
    };
    Ok(DiffSide { label: format!("{} (current)", version_name(key, gray)), state })
}

/// The attributes that a diff shows, under their names in the API.
fn compared(entry: &EntryDescription) -> [(&str, String); 7] {
    [
        ("type", entry.kind.clone()),
        ("app", entry.app.clone()),
        ("description", entry.description.clone()),
        ("tags", entry.tags.clone()),
        ("encryptedDataKey", entry.encrypted_data_key.clone()),
        ("betaIps", entry.beta_ips.clone().unwrap_or_default()),
        ("grayPercent", entry.gray_percent.map(|it| it.to_string()).unwrap_or_default()),
    ]
}

/// The changed attributes, and then a unified diff. A pipe gets it byte for byte, so `patch` can apply it.
fn differences(old: &DiffSide, new: &DiffSide) -> Output {
    let mut head = Vec::new();
    if let (Some(old), Some(new)) = (&old.state, &new.state)
        && let (Some(old), Some(new)) = (&old.attributes, &new.attributes)
    {
        for ((name, old), (_, new)) in compared(old).into_iter().zip(compared(new)) {
            head.extend((old != new).then(|| format!("{name}: {old:?} -> {new:?}")));
        }
    }
    let [from, to] = [old, new].map(|it| it.state.as_ref().map_or("", |it| &it.content));
    if from != to {
        head.extend([format!("--- {}", old.label), format!("+++ {}", new.label)]);
    }
    let hunks = hunks(from, to, COMPARED_LINES_MAX);
    if hunks.iter().any(Hunk::is_coarse) {
        warn("the diff is coarse: it is complete, but may show unchanged lines as changed");
    }
    let mut text = String::new();
    for hunk in hunks {
        text += &(hunk.header() + "\n");
        text.extend(hunk.lines().map(|(sign, line)| format!("{sign}{line}\n")));
    }
    // Unlike a document, a diff must show a carriage return, which may be the only change.
    Output::lines(head).then(match io::stdout().is_terminal() {
        true => Output::local_text(&text),
        false => Output::document(text),
    })
}

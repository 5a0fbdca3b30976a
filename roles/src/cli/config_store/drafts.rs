//! `rollcall config draft`.

use std::collections::BTreeSet;

use rollcall_admin::config_store::record::{self, DEFAULT_GROUP};
use rollcall_base::admin_api::drafts::{DraftDescription, DraftList, DraftProposal, DraftSummary};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{Output, warn};
use rollcall_console::figures;
use rollcall_io::clock::Clock;
use rollcall_meta_core::config_store::{ConfigKey, DEFAULT_NAMESPACE};
use serde_json::json;

use super::gray::{reach, share};
use super::{content_request, history, plain_text, request, version_name, warn_if_stale};
use crate::cli::admin_commands::escaped;
use crate::cli::args::{ApproveArgs, DraftArgs, DraftCommand, Flags, ProposeArgs};
use crate::cli::client::CommandClient;
use crate::cli::connect;
use crate::cli::error::Error;
use crate::cli::table::table;

const DRAFT: &str = "/api/config/draft";
const LIST: &str = "/api/configs/drafts";
const UNREADABLE: &str = "the content of a draft needs a key whose --read-config matches the entry";
const OUTDATED: &str = "The draft is outdated: an approval undoes a later change of the entry.";
const TO_APPROVE: &str = "To approve it and publish it to all clients, run:";

impl DraftCommand {
    pub(super) fn http(&self) -> &[String] {
        let entry = match self {
            Self::List { admin, .. } => return &admin.http,
            Self::Propose(ProposeArgs { entry, .. }) | Self::Withdraw { entry, .. } => entry,
            Self::Show { draft, .. }
            | Self::Get(draft)
            | Self::Approve(ApproveArgs { draft, .. })
            | Self::Reject { draft, .. } => &draft.entry,
        };
        &entry.admin.http
    }

    pub(super) fn run(&self, client: &CommandClient, flags: &Flags) -> Result<Output, Error> {
        match self {
            Self::Propose(args) => propose(client, args),
            Self::List { all, json, .. } => Ok(list(client, *all, *json)?),
            Self::Show { draft, json } => {
                let (key, body) = draft.fetch(client, true)?;
                let draft: DraftDescription = client.parse(&body)?;
                warn_if_stale(draft.stale);
                draft.warnings.iter().for_each(|it| warn(it));
                Ok(if *json {
                    Output::json(&body)
                } else {
                    describe(&key, draft, &node_flags(self.http(), flags))
                })
            }
            Self::Get(draft) => {
                let draft = decrypted(client.parse(&draft.fetch(client, false)?.1)?);
                warn_if_stale(draft.stale);
                let denied = || StatusError::Refused(format!("permission denied: {UNREADABLE}"));
                Ok(Output::document(draft.content.ok_or_else(denied)?))
            }
            Self::Approve(args) => approve(client, args),
            Self::Reject { draft, revision, comment } => {
                let (key, author) = draft.select(client, true)?;
                let given = [
                    ("author", Some(&*author)),
                    ("revision", Some(&**revision)),
                    ("comment", comment.as_deref()),
                ];
                change(client, "reject", &key, &given)?;
                Ok(Output::line(format!("Rejected the draft of {author} for {key}")))
            }
            Self::Withdraw { entry, author, revision } => {
                let key = entry.key()?;
                let given = [("author", author.as_deref()), ("revision", revision.as_deref())];
                change(client, "withdraw", &key, &given)?;
                Ok(Output::line(match author {
                    Some(author) => format!("Withdrew the draft of {author} for {key}"),
                    None => format!("Withdrew your draft for {key}"),
                }))
            }
        }
    }
}

impl DraftArgs {
    /// The entry, and the author of the draft. A review prefers the drafts that wait for the caller.
    fn select(
        &self,
        client: &CommandClient,
        is_review: bool,
    ) -> Result<(ConfigKey, String), Error> {
        let key = self.entry.key()?;
        if let Some(author) = &self.author {
            return Ok((key, author.clone()));
        }
        let list: DraftList = client.parse(&request(client, "GET", LIST, &key, "")?)?;
        let only_awaited = is_review && list.drafts.iter().any(|it| it.reviewable);
        let drafts = list.drafts.into_iter().filter(|it| it.reviewable || !only_awaited);
        let authors: Vec<_> = drafts.map(|it| it.author).collect();
        match authors.as_slice() {
            [author] => Ok((key, author.clone())),
            [] => {
                warn_if_stale(list.stale);
                let why = format!(
                    "{key} has no draft that you can see; it may have been approved or withdrawn"
                );
                Err(StatusError::Refused(why).into())
            }
            _ => Err(Error::input(format!(
                "{key} has drafts of {}; select one with --author",
                authors.join(", ")
            ))),
        }
    }

    /// The entry, and the JSON of the draft.
    fn fetch(&self, client: &CommandClient, is_review: bool) -> Result<(ConfigKey, String), Error> {
        let (key, author) = self.select(client, is_review)?;
        let body =
            request(client, "GET", &format!("{DRAFT}?author={}", escaped(&author)), &key, "")?;
        Ok((key, body))
    }
}

/// Reviews or withdraws a draft. A repetition changes nothing, but fails because the draft is gone or rejected.
fn change(
    client: &CommandClient,
    action: &str,
    key: &ConfigKey,
    parameters: &[(&str, Option<&str>)],
) -> Result<(), StatusError> {
    let given =
        parameters.iter().filter_map(|(name, it)| Some(format!("{name}={}", escaped((*it)?))));
    let route = format!("{DRAFT}/{action}?{}", given.collect::<Vec<_>>().join("&"));
    let advice = "the change may have been applied; see `rollcall config draft list --all` and `rollcall config history`";
    let response =
        request(client, "POST", &route, key, "").map_err(|error| match error.is_transient() {
            true => StatusError::Unavailable(format!("{error}; {advice}")),
            false => error,
        });
    client.confirmed(&response?).map(drop)
}

fn propose(client: &CommandClient, args: &ProposeArgs) -> Result<Output, Error> {
    let key = args.entry.key()?;
    let fields =
        json!({"note": args.note, "baseMd5": args.base_md5, "ifRevision": args.if_revision});
    let body = content_request(&key, &args.value, fields, "a draft cannot delete an entry")?;
    let response = request(client, "POST", &format!("{DRAFT}/propose"), &key, &body)?;
    let DraftProposal { revision, warnings } = client.data(client.confirmed(&response)?)?;
    warnings.iter().for_each(|it| warn(it));
    let revision = revision.map(|it| format!(" with revision {it}")).unwrap_or_default();
    Ok(Output::line(format!("Proposed a draft for {key}{revision}")))
}

fn approve(client: &CommandClient, args: &ApproveArgs) -> Result<Output, Error> {
    let rule = record::gray_rule(args.ips.as_deref(), args.tag.as_deref(), args.percent);
    let rule = rule.map_err(Error::input)?;
    let (key, author) = args.draft.select(client, true)?;
    let percent = args.percent.map(|it| u8::from(it).to_string());
    let parameters = [
        ("author", Some(author.as_str())),
        ("revision", Some(args.revision.as_str())),
        ("replacesMd5", args.replaces_md5.as_deref()),
        ("comment", args.comment.as_deref()),
        ("betaIps", args.ips.as_deref()),
        ("grayTag", args.tag.as_deref()),
        ("grayPercent", percent.as_deref()),
    ];
    change(client, "approve", &key, &parameters)?;
    let published = match args.percent {
        Some(percent) => format!("{key} for {}", share(percent)),
        None => version_name(&key, rule.as_ref().map_or("", |it| it.name())),
    };
    let reach = rule.map(|it| reach(client, &key, it.name())).unwrap_or_default();
    Ok(Output::line(format!("Approved the draft of {author}, and published {published}"))
        .then(reach))
}

fn list(client: &CommandClient, is_all: bool, json: bool) -> Result<Output, StatusError> {
    let body = client.request("GET", &format!("{LIST}?waiting={}", !is_all), "")?;
    let DraftList { drafts, stale } = client.parse(&body)?;
    warn_if_stale(stale);
    if json {
        return Ok(Output::json(&body));
    }
    let hint =
        Output::lines((!is_all).then_some("For your own drafts and rejected ones, add --all"));
    if drafts.is_empty() {
        let none = if is_all { "No drafts found" } else { "No draft waits for your review" };
        return Ok(Output::line(none).then(hint));
    }
    let now_ms = Clock::now().wall_ms;
    let rows = drafts.into_iter().map(|it| {
        let state = if it.outdated == Some(true) { it.state + ", outdated" } else { it.state };
        let proposed = figures::ago(now_ms, it.modified_ms);
        [it.namespace, it.group, it.data_id, it.author, state, proposed, it.note]
    });
    Ok(table(["NAMESPACE", "GROUP", "DATA_ID", "AUTHOR", "STATE", "PROPOSED", "NOTE"], rows)
        .then(hint))
}

/// The draft with the contents as people read them.
fn decrypted(mut draft: DraftDescription) -> DraftDescription {
    let own_key = draft.attributes.as_ref().map(|it| it.encrypted_data_key.as_str());
    let sides = [
        (&mut draft.content, own_key),
        (&mut draft.current_content, draft.current_data_key.as_deref()),
    ];
    for (content, data_key) in sides {
        *content = content
            .take()
            .map(|it| plain_text(&draft.summary.data_id, data_key.unwrap_or_default(), it));
    }
    draft
}

/// What a reviewer needs to see. Every field that is not empty has a line.
fn describe(key: &ConfigKey, draft: DraftDescription, node_flags: &str) -> Output {
    let DraftDescription { summary, attributes, current_md5, content, current_content, .. } =
        decrypted(draft);
    let (entry, proposed) =
        (key.to_string(), figures::ago(Clock::now().wall_ms, summary.modified_ms));
    let reviewer = summary.reviewer.as_ref().map(|it| format!(" by {it}")).unwrap_or_default();
    let is_outdated = summary.outdated == Some(true);
    let state =
        format!("{}{reviewer}{}", summary.state, if is_outdated { ", outdated" } else { "" });
    let mut fields = vec![
        ("Entry:", entry.as_str()),
        ("Author:", &summary.author),
        ("Proposed:", &proposed),
        ("Note:", &summary.note),
        ("State:", &state),
        ("Comment:", summary.comment.as_deref().unwrap_or_default()),
        ("Revision:", summary.revision.as_deref().unwrap_or_default()),
    ];
    if let Some(it) = &attributes {
        fields.push(("Data key:", &it.encrypted_data_key));
        if current_content.is_none() {
            fields.extend([("Type:", &*it.kind), ("App:", &it.app), ("Tags:", &it.tags)]);
            fields.push(("Description:", &it.description));
        }
    }
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let head = Output::lines(fields.map(|(name, value)| format!("{name:13}{value}")));
    let Some(content) = content else {
        warn(UNREADABLE);
        return head;
    };
    // Even in a pipe, the author must not be able to hide a line from the reviewer.
    let diff = Output::local_text(history::diff_draft(key, current_content, content).as_str());
    let command = approve_command(&summary, &current_md5.unwrap_or_default(), node_flags);
    let advice = [Some(""), is_outdated.then_some(OUTDATED), Some(TO_APPROVE), Some(&*command)];
    let advice = advice.into_iter().flatten().filter(|_| summary.reviewable);
    head.then(Output::line("")).then(diff).then(Output::lines(advice))
}

/// A shell command that fails unless both sides of the diff are still as shown.
fn approve_command(draft: &DraftSummary, current_md5: &str, node_flags: &str) -> String {
    let flags = [
        ("namespace", Some(&*draft.namespace).filter(|it| *it != DEFAULT_NAMESPACE)),
        ("group", Some(&*draft.group).filter(|it| *it != DEFAULT_GROUP)),
        ("author", Some(&*draft.author)),
        ("revision", draft.revision.as_deref()),
        ("replaces-md5", Some(current_md5)),
    ];
    let flags = flags.into_iter().filter_map(|(name, value)| Some(flag(name, value?)));
    let flags = format!("{node_flags}{}", flags.collect::<String>());
    let data_id = shell_quoted(&draft.data_id);
    match data_id.starts_with('-') {
        true => format!("rollcall config draft approve{flags} -- {data_id}"),
        false => format!("rollcall config draft approve {data_id}{flags}"),
    }
}

/// The flags with which this command has found its node and its token. No flag holds a secret, and the
/// addresses lack the credentials of a URL.
fn node_flags(http: &[String], flags: &Flags) -> String {
    let nodes = connect::addresses(http).map(|it| flag("http", &it));
    let file = flags.config.iter().map(|it| flag("config", &it.to_string_lossy()));
    let others = flags.clone().values().into_iter();
    nodes
        .chain(file)
        .chain(others.map(|it| flag(it.flag.trim_start_matches('-'), &it.value)))
        .collect()
}

fn flag(name: &str, value: &str) -> String {
    let separator = if value.is_empty() || value.starts_with('-') { '=' } else { ' ' };
    format!(" --{name}{separator}{}", shell_quoted(value))
}

fn shell_quoted(text: &str) -> String {
    match text.chars().all(|it| it.is_alphanumeric() || "._-:@/".contains(it)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// The dataIds that have a draft, for shell completion.
pub(in crate::cli) fn data_ids(
    client: &CommandClient,
    namespace: &str,
    group: &str,
) -> Result<BTreeSet<String>, StatusError> {
    let drafts = client.request_json::<DraftList>("GET", LIST, "")?.drafts.into_iter();
    let selected = drafts.filter(|it| it.namespace == namespace && it.group == group);
    Ok(selected.map(|it| it.data_id).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_can_add_a_flag_or_a_command_to_the_approval() {
        let draft = json!({
            "namespace": "dev", "group": "-g", "dataId": "--tag", "author": "o'; $(x)", "note": "",
            "state": "waiting", "reviewable": true, "bytes": 1, "modifiedMs": 1, "revision": "ab",
        });

        let command = approve_command(&serde_json::from_value(draft).expect("a draft"), "", "");

        let flags =
            r"--namespace dev --group=-g --author 'o'\''; $(x)' --revision ab --replaces-md5=";
        assert_eq!(command, format!("rollcall config draft approve {flags} -- --tag"));
    }
}

//! `rollcall config`: reads, changes and lists config entries through the admin API.

pub(super) mod drafts;
mod export;
pub(super) mod gray;
mod history;
mod import;
mod kept;
mod listeners;
mod sync;
pub(super) mod upload;

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use rollcall_admin::config_store::content::request_json;
use rollcall_admin::config_store::record;
use rollcall_base::admin_api::config_store::{EntryDescription, EntryPage, EntryWrite};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::config_store::aes;
use rollcall_base::config_store::kind::known_kind;
use rollcall_base::output::{Output, warn};
use rollcall_console::figures;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_meta_core::config_store::{ConfigKey, DEFAULT_NAMESPACE, GrayRule};
use rollcall_protocol::encoding::saved_text;
use serde_json::{Value, json};

use crate::cli::admin_commands::escaped;
use crate::cli::args::{ConfigsCommand, ContentArgs, EntryArgs, Flags, ListArgs, SetArgs};
use crate::cli::client::CommandClient;
use crate::cli::connect::{self, Listener};
use crate::cli::error::Error;
use crate::cli::no_match::ScopedName;
use crate::cli::table::table;

/// The name that stands for standard input.
const STANDARD_INPUT: &str = "-";

impl ConfigsCommand {
    /// The addresses of the nodes to contact.
    fn http(&self) -> &[String] {
        match self {
            Self::Get { entry, .. }
            | Self::Delete { entry }
            | Self::Purge { entry }
            | Self::Listeners { entry, .. } => &entry.admin.http,
            Self::Set(args) => &args.entry.admin.http,
            Self::List(args) => &args.admin.http,
            Self::Import(args) => &args.admin.http,
            Self::Sync(args) => &args.admin.http,
            Self::Export(args) => &args.admin.http,
            Self::History(args) => &args.admin.http,
            Self::Diff(args) => &args.entry.admin.http,
            Self::Rollback(args) => &args.entry.admin.http,
            Self::Gray(command) => command.http(),
            Self::Draft(command) => command.http(),
        }
    }

    /// Runs the command, and returns its result or confirmation.
    pub fn run(&self, flags: Flags) -> Result<Output, Error> {
        let open = || connect::open(flags.clone(), self.http(), Listener::Meta);
        match self {
            Self::Get { entry, json } => {
                let client = &open()?;
                let body = request(client, "GET", "/api/config", &entry.key()?, "")?;
                let content = take_content(client, &mut client.parse(&body)?)?;
                Ok(match json {
                    true => Output::json(&body),
                    false => Output::document(content),
                })
            }
            Self::Set(args) => set(&open()?, args, None),
            Self::Delete { entry } => {
                let (client, key) = (&open()?, entry.key()?);
                client.confirmed(&request(client, "POST", "/api/config/delete", &key, "")?)?;
                Ok(Output::line(format!("Deleted {key}")))
            }
            Self::Purge { entry } => {
                let (client, key) = (&open()?, entry.key()?);
                client.confirmed(&request(client, "POST", "/api/config/purge", &key, "")?)?;
                Ok(Output::line(format!("Purged the history of {key}")))
            }
            Self::List(args) => Ok(list(&open()?, args)?),
            Self::Import(args) => import::run(&open()?, args),
            Self::Sync(args) => sync::run(flags.clone(), args).map(|()| Output::default()),
            Self::Export(args) => export::run(&open()?, args),
            Self::History(args) => history::list(&open()?, args),
            Self::Diff(args) => history::diff(&open()?, args),
            Self::Rollback(args) => history::roll_back(&open()?, args),
            Self::Listeners { entry, json } => listeners::list(&open()?, &entry.key()?, *json),
            Self::Gray(command) => command.run(&open()?),
            Self::Draft(command) => command.run(&open()?, &flags),
        }
    }
}

impl EntryArgs {
    fn key(&self) -> Result<ConfigKey, Error> {
        record::key(&self.namespace, &self.group, &self.data_id).map_err(Error::input)
    }
}

/// Sends a request about one entry, and returns the body of the response. `route` may have parameters.
fn request(
    client: &CommandClient,
    method: &str,
    route: &str,
    key: &ConfigKey,
    body: &str,
) -> Result<String, StatusError> {
    let [namespace, group, data_id] = [key.namespace(), key.group(), key.data_id()].map(escaped);
    let separator = if route.contains('?') { '&' } else { '?' };
    let path = format!("{route}{separator}namespace={namespace}&group={group}&dataId={data_id}");
    let response = client.send(method, &path, body)?;
    match response.message() {
        Some(why)
            if response.has_code(&["no_entry", "no_version", "no_versions", "version_purged"]) =>
        {
            let wanted = ScopedName::entry(key.data_id(), key.namespace(), key.group());
            Err(StatusError::Missing(why + &client.near_entries(&wanted)))
        }
        Some(why) if response.lacks_object() => Err(StatusError::Missing(why)),
        _ => response.accept(client, &path),
    }
}

/// Takes the content from an entry that is no item of a list, and decrypts that of the AES plugin.
fn take_content(
    client: &CommandClient,
    entry: &mut EntryDescription,
) -> Result<String, StatusError> {
    let content =
        entry.content.take().ok_or_else(|| client.unexpected("missing field `content`"))?;
    Ok(plain_text(&entry.data_id, &entry.encrypted_data_key, content))
}

fn plain_text(data_id: &str, data_key: &str, content: String) -> String {
    aes::decrypt(data_id, data_key, &content).unwrap_or(content)
}

/// Stores the gray version with this rule, or the ordinary version if there is no rule.
fn set(client: &CommandClient, args: &SetArgs, rule: Option<&GrayRule>) -> Result<Output, Error> {
    let key = args.entry.key()?;
    let advice = match rule {
        Some(_) => "to end a gray release, use `rollcall config gray stop`",
        None => "to remove an entry, use `rollcall config delete`",
    };
    let fields = json!({
        "ifMd5": args.if_md5, "ifAbsent": args.if_absent,
        "betaIps": rule.and_then(GrayRule::beta_addresses), "grayTag": rule.and_then(GrayRule::selected_tag),
        "grayPercent": rule.and_then(GrayRule::percent),
    });
    let body = content_request(&key, &args.value, fields, advice)?;
    let response = request(client, "POST", "/api/config/set", &key, &body)?;
    let EntryWrite { md5, changed, warnings } = client.data(client.confirmed(&response)?)?;
    warnings.iter().for_each(|it| warn(it));
    let name = version_name(&key, rule.map_or("", GrayRule::name));
    Ok(Output::line(match changed {
        true => format!("Stored {name} with MD5 {md5}"),
        false => format!("{name} is unchanged, with MD5 {md5}"),
    }))
}

/// The JSON object `fields` with the content and its attributes. `advice` is for an empty content.
fn content_request(
    key: &ConfigKey,
    args: &ContentArgs,
    mut fields: Value,
    advice: &str,
) -> Result<String, Error> {
    let kind = args.kind.as_deref().map(known_kind).transpose().map_err(Error::input)?;
    let content = content(args).map_err(Error::input)?;
    if content.trim_ascii().is_empty() {
        return Err(Error::input(format!("the content is empty; {advice}")));
    }

    if args.content.as_deref().is_some_and(looks_like_file_name) {
        warn(
            "the content looks like the name of a file, and is stored as it is; to store a file's content, use --file",
        );
    }

    fields["content"] = content.into();
    fields["type"] = kind.into();
    fields["app"] = args.app.as_deref().into();
    fields["description"] = args.description.as_deref().into();
    fields["tags"] = args.tags.as_deref().into();
    fields["encryptedDataKey"] = args.encrypted_data_key.as_deref().into();
    fields["encrypt"] = aes::is_aes_name(key.data_id()).then_some(true).into();
    // A node refuses the fields that its release does not know, even if they are null.
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    Ok(request_json(&fields))
}

/// How output names an entry, or one of its gray versions.
fn version_name(key: &impl std::fmt::Display, gray_name: &str) -> String {
    match gray_name {
        "" => key.to_string(),
        name => format!("{key} (gray version {name})"),
    }
}

/// Whether an argument names a file that exists, or has the form of a path to a configuration file.
fn looks_like_file_name(text: &str) -> bool {
    // curl reads a file for `@NAME`.
    let path = Path::new(text.strip_prefix('@').unwrap_or(text));
    let extension = path.extension().and_then(|it| it.to_str()).unwrap_or_default();
    let is_known =
        known_kind(extension).is_ok() || ["conf", "cfg", "ini", "env"].contains(&extension);
    let is_word = !text.contains(|it: char| it.is_whitespace() || "=:,{<\"".contains(it));
    path.is_file()
        || is_word && (is_known || ["./", "../", "~/"].iter().any(|it| text.starts_with(it)))
}

fn warn_if_stale(is_stale: bool) {
    if is_stale {
        warn(
            "this node may lack recent changes: a majority of the meta nodes has not confirmed its state",
        );
    }
}

/// The content from the argument, the file or standard input.
fn content(args: &ContentArgs) -> Result<String, String> {
    match (args.content.as_deref(), args.file.as_deref()) {
        (Some(content), _) if content != STANDARD_INPUT => Ok(content.to_owned()),
        (_, Some(path)) => read_file(path),
        (None, None) if io::stdin().is_terminal() => {
            Err("give the content as an argument, with --file, or on standard input".to_owned())
        }
        _ => read_content(io::stdin(), "standard input"),
    }
}

fn read_file(path: &Path) -> Result<String, String> {
    if path == Path::new(STANDARD_INPUT) {
        return read_content(io::stdin(), "standard input");
    }
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| format!("cannot read {name}: {error}"))?;
    read_content(file, &name)
}

fn read_content(source: impl Read, name: &str) -> Result<String, String> {
    let limit = limits::CONFIG_CONTENT_BYTES_MAX;
    let mut bytes = Vec::new();
    let read = source.take(limit as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| format!("cannot read {name}: {error}"))?;
    if bytes.len() > limit {
        return Err(format!("{name} is too large: limit is {limit} bytes"));
    }
    saved_text::exact_utf8(bytes).map_err(|why| format!("{name} {why}; convert it to UTF-8"))
}

fn list(client: &CommandClient, args: &ListArgs) -> Result<Output, StatusError> {
    let namespace = match args.namespace.as_deref() {
        Some("") => Some(DEFAULT_NAMESPACE),
        other => other,
    };
    let filters =
        [namespace, args.group.as_deref(), args.named.as_deref()].map(Option::unwrap_or_default);
    let configs = fetch_all(client, filters)?;
    if configs.is_empty() {
        let [namespace, group, named] = filters;
        let wanted = ScopedName::entry(named, namespace, group);
        let (scope, near) = (wanted.scope(), client.near_entries(&wanted));
        warn(&format!("no config entry matches{scope}{near}"));
    }
    if args.json {
        let list = Value::Object([("configs".to_owned(), configs.into())].into_iter().collect());
        return Ok(Output::json(&list.to_string()));
    }
    let entries: Vec<EntryDescription> = client.data(Some(configs.into()))?;
    let now_ms = Clock::now().wall_ms;
    let rows = entries.into_iter().map(|it| {
        let [kind, app] = [it.kind, it.app].map(|it| if it.is_empty() { "-".into() } else { it });
        let (size, mut changed) = (it.bytes.to_string(), figures::ago(now_ms, it.modified_ms));
        if !it.gray.is_empty() {
            changed += &format!(" (gray version {}; no ordinary content)", it.gray);
        }
        [it.namespace, it.group, it.data_id, kind, size, app, changed]
    });
    let head = ["NAMESPACE", "GROUP", "DATA_ID", "TYPE", "BYTES", "APP", "CHANGED"];
    Ok(table(head, rows))
}

/// The first page of the dataIds that contain `named`, for shell completion.
pub(super) fn data_ids(
    client: &CommandClient,
    namespace: &str,
    group: &str,
    named: &str,
) -> Result<Vec<String>, StatusError> {
    let page = fetch_page(client, [namespace, group, named], "")?;
    let entries: Vec<EntryDescription> = client.data(Some(page.configs.into()))?;
    Ok(entries.into_iter().map(|it| it.data_id).collect())
}

fn fetch_all(client: &CommandClient, filters: [&str; 3]) -> Result<Vec<Value>, StatusError> {
    let (mut configs, mut after) = (Vec::new(), Some(String::new()));
    while let Some(previous) = after {
        let page = fetch_page(client, filters, &previous)?;
        configs.extend(page.configs);
        if page.next.as_ref() == Some(&previous) {
            return Err(
                client.unexpected("the next page of the list does not follow the previous one")
            );
        }
        after = page.next;
    }
    Ok(configs)
}

fn fetch_page(
    client: &CommandClient,
    filters: [&str; 3],
    after: &str,
) -> Result<EntryPage<Value>, StatusError> {
    let ([namespace, group, named], after) = (filters.map(escaped), escaped(after));
    let query = format!("namespace={namespace}&group={group}&named={named}&after={after}");
    client.request_json("GET", &format!("/api/configs?{query}"), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_told_from_a_short_value() {
        for text in ["orders.YML", "@a.json", "/etc/absent.conf", "./absent"] {
            assert!(looks_like_file_name(text), "{text}");
        }
        for text in
            ["1.5", "-", "json", "example.com", "log=a.xml", "file: a.yml", "http://a/b.json", "/"]
        {
            assert!(!looks_like_file_name(text), "{text}");
        }
    }
}

//! `rollcall config gray`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use rollcall_admin::config_store::gray::REPOLL_WAIT;
use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_base::admin_api::config_store::{GrayList, GrayStatus};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{Output, warn};
use rollcall_console::figures;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_meta_core::config_store::{BETA, ConfigKey, GrayRule, PERCENTAGE};

use super::listeners::warn_of_unanswered;
use super::{history, request, set, take_content};
use crate::cli::admin_commands::escaped;
use crate::cli::args::{ContentArgs, GrayArgs, GrayCommand, GrayStartArgs, SetArgs};
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::table::table;

const STATUS: &str = "/api/config/gray";
const LIST: &str = "/api/configs/gray";

impl GrayCommand {
    pub(super) fn http(&self) -> &[String] {
        let entry = match self {
            Self::List { admin, .. } => return &admin.http,
            Self::Start(args) => &args.entry,
            Self::Status { entry, .. } | Self::Widen { entry, .. } => entry,
            Self::Get(version)
            | Self::Diff(version)
            | Self::Stop(version)
            | Self::Promote { version, .. } => &version.entry,
        };
        &entry.admin.http
    }

    pub(super) fn run(&self, client: &CommandClient) -> Result<Output, Error> {
        let change = |key: &ConfigKey, action: &str| -> Result<_, StatusError> {
            client.confirmed(&request(client, "POST", &format!("{STATUS}/{action}"), key, "")?)
        };
        match self {
            Self::Start(args) => start(client, args),
            Self::Status { entry, json } => status(client, &entry.key()?, *json),
            Self::List { json, .. } => list(client, *json),
            Self::Get(version) => {
                let (key, name) = version.select(client)?;
                let route = format!("/api/config?gray={}", escaped(&name));
                let body = request(client, "GET", &route, &key, "")?;
                Ok(Output::document(take_content(client, &mut client.parse(&body)?)?))
            }
            Self::Diff(version) => {
                let (key, name) = version.select(client)?;
                Ok(history::diff_gray(client, &key, &name)?)
            }
            Self::Widen { entry, percent: Some(percent), .. } => {
                let key = entry.key()?;
                change(&key, &format!("widen?grayPercent={}", u8::from(*percent)))?;
                Ok(Output::line(format!("The gray release of {key} selects {}", share(percent)))
                    .then(reach(client, &key, PERCENTAGE)))
            }
            Self::Widen { entry, ips, percent: None } => {
                let (key, ips) = (entry.key()?, ips.as_deref().unwrap_or_default());
                change(&key, &format!("widen?betaIps={}", escaped(ips)))?;
                Ok(Output::line(format!("The beta of {key} includes {ips}"))
                    .then(reach(client, &key, BETA)))
            }
            Self::Promote { version, if_md5, force } => {
                let (key, name) = version.select(client)?;
                let mut action = format!("promote?gray={}&force={force}", escaped(&name));
                action.extend(if_md5.iter().map(|md5| format!("&ifMd5={md5}")));
                change(&key, &action)?;
                Ok(Output::line(format!("Promoted the gray version {name} of {key}")))
            }
            Self::Stop(version) => {
                let (key, name) = version.select(client)?;
                change(&key, &format!("stop?gray={}", escaped(&name)))?;
                Ok(Output::line(format!("Stopped the gray version {name} of {key}")))
            }
        }
    }
}

impl GrayArgs {
    /// The entry, and the name of its gray version.
    fn select(&self, client: &CommandClient) -> Result<(ConfigKey, String), Error> {
        let key = self.entry.key()?;
        if self.beta {
            return Ok((key, BETA.to_owned()));
        } else if self.percentage {
            return Ok((key, PERCENTAGE.to_owned()));
        } else if let Some(tag) = &self.tag {
            let rule = GrayRule::tag(tag).map_err(|it| Error::input(it.to_string()))?;
            return Ok((key, rule.name().to_owned()));
        }
        let versions = fetch_status(client, &key)?.versions;
        let names: Vec<_> = versions.into_iter().map(|it| it.name).collect();
        match names.as_slice() {
            [name] => Ok((key, name.clone())),
            [] => Err(StatusError::Refused(format!("{key} has no gray version")).into()),
            _ => Err(Error::input(format!(
                "{key} has the gray versions {}; select one with --beta, --tag or --percentage",
                names.join(", ")
            ))),
        }
    }
}

fn fetch_status(client: &CommandClient, key: &ConfigKey) -> Result<GrayStatus, StatusError> {
    client.parse(&request(client, "GET", STATUS, key, "")?)
}

fn start(client: &CommandClient, args: &GrayStartArgs) -> Result<Output, Error> {
    let rule = record::gray_rule(args.ips.as_deref(), args.tag.as_deref(), args.percent)
        .map_err(Error::input)?;
    let rule = rule.ok_or_else(|| Error::input("pass --ips, --tag or --percent".to_owned()))?;
    let GrayStartArgs { entry, content, file, encrypted_data_key, if_md5, if_absent, .. } =
        args.clone();
    let key = entry.key()?;
    let value = ContentArgs { content, file, encrypted_data_key, ..ContentArgs::default() };
    let args = SetArgs { entry, value, if_md5, if_absent };
    Ok(set(client, &args, Some(&rule))?.then(reach(client, &key, rule.name())))
}

/// How output names the clients of a percentage.
pub(super) fn share(percent: impl Display) -> String {
    format!("{percent} of the clients")
}

/// How many listeners get a gray version. The change is stored, so a failure here is only a warning.
pub(super) fn reach(client: &CommandClient, key: &ConfigKey, name: &str) -> Output {
    std::thread::sleep(REPOLL_WAIT);
    let status = fetch_status(client, key)
        .inspect_err(|error| warn(&format!("cannot count the listeners: {error}")));
    let line = status.ok().and_then(|status| {
        warn_of_unanswered(&status.unanswered);
        let total = status.versions.iter().map(|it| it.listeners).sum::<usize>()
            + status.ordinary_listeners;
        let version = status.versions.into_iter().find(|it| it.name == name)?;
        version.warnings.iter().for_each(|it| warn(it));
        Some(format!("Listeners that get it: {} of {total}", version.listeners))
    });
    Output::lines(Vec::from_iter(line))
}

fn status(client: &CommandClient, key: &ConfigKey, json: bool) -> Result<Output, Error> {
    let body = request(client, "GET", STATUS, key, "")?;
    let status: GrayStatus = client.parse(&body)?;
    warn_of_unanswered(&status.unanswered);
    status.versions.iter().flat_map(|it| &it.warnings).for_each(|it| warn(it));
    if json {
        return Ok(Output::json(&body));
    }
    let now_ms = Clock::now().wall_ms;
    let rows = status.versions.into_iter().map(|it| {
        let rule = if it.name == PERCENTAGE { share(it.rule) } else { it.rule };
        [it.name, it.listeners.to_string(), figures::ago(now_ms, it.modified_ms), rule]
    });
    let count = status.ordinary_listeners.to_string();
    let ordinary = ["ordinary", &count, "-", "all other clients"].map(str::to_owned);
    Ok(table(["VERSION", "LISTENERS", "PUBLISHED", "FOR"], rows.chain([ordinary])))
}

fn list(client: &CommandClient, json: bool) -> Result<Output, Error> {
    let body = client.request("GET", LIST, "")?;
    let GrayList { configs } = client.parse(&body)?;
    if json {
        return Ok(Output::json(&body));
    }
    if configs.is_empty() {
        return Ok(Output::line("No gray release is in progress"));
    }
    let now_ms = Clock::now().wall_ms;
    let rows = configs.into_iter().map(|it| {
        let rule = it.beta_ips.or(it.gray_tag).or(it.gray_percent.map(share)).unwrap_or_default();
        [it.namespace, it.group, it.data_id, it.gray, figures::ago(now_ms, it.modified_ms), rule]
    });
    Ok(table(["NAMESPACE", "GROUP", "DATA_ID", "VERSION", "PUBLISHED", "FOR"], rows))
}

/// Fails if storing these records would give an entry too many gray versions, which would stop a restore midway.
pub(in crate::cli) fn check_room(
    client: &CommandClient,
    records: &[ConfigRecord],
) -> Result<(), StatusError> {
    let mut names = BTreeMap::<ConfigKey, BTreeSet<String>>::new();
    for it in records {
        if let Ok(Some(rule)) =
            record::gray_rule(it.beta_ips.as_deref(), it.gray_tag.as_deref(), it.gray_percent)
            && let Ok(key) = record::key(&it.namespace, &it.group, &it.data_id)
        {
            names.entry(key).or_default().insert(rule.name().to_owned());
        }
    }
    if names.is_empty() {
        return Ok(());
    }
    for it in client.request_json::<GrayList>("GET", LIST, "")?.configs {
        let key = record::key(&it.namespace, &it.group, &it.data_id);
        if let Some(all) = key.ok().and_then(|key| names.get_mut(&key)) {
            all.insert(it.gray);
        }
    }
    let limit = limits::CONFIG_GRAY_VERSIONS_MAX;
    match names.iter().find(|(_, all)| all.len() > limit) {
        None => Ok(()),
        Some((key, all)) => Err(StatusError::Refused(format!(
            "{key} would have {} gray versions: limit is {limit}; nothing was changed; end some with `rollcall config gray stop`",
            all.len()
        ))),
    }
}

//! A backup of generated contents restores into an empty node, whose own backup is then the same.

use std::collections::BTreeMap;
use std::fs;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed};
use rollcall_tests::config_store::encode;
use rollcall_tests::{Cli, Options, Rollcall, http};
use serde_json::{Value as Json, json};

const TOKEN: &str = "the-token-of-the-operator";
const NAME: &str = "[a-zA-Z0-9][a-zA-Z0-9_.:-]{0,9}";
const NAMESPACES: [&str; 3] = ["public", "dev", "a_b-1"];
/// Text that has a meaning in JSON, in a URL or in the stored form of an entry.
const AWKWARD: [&str; 18] = [
    "\"",
    "\\",
    "\\u0000",
    "\0",
    "\r\n",
    "\n",
    "\t",
    " ",
    "\u{feff}",
    "\u{2028}",
    "%2",
    "&+=",
    "#1",
    "#@#",
    ",rollcall-base=",
    ":3:",
    "配置",
    "😀",
];

/// Up to eight pieces of awkward or random text.
fn text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        2 => select(&AWKWARD[..]).prop_map(String::from),
        1 => any::<char>().prop_map(String::from),
    ];
    vec(piece, 0..=8).prop_map(|pieces| pieces.concat())
}

/// Text that is not blank.
fn content() -> impl Strategy<Value = String> {
    (text(), text()).prop_map(|(start, end)| format!("{start}x{end}"))
}

/// The permissions of a key or a role, as a query.
fn rights() -> impl Strategy<Value = String> {
    let kinds = select(&["publish", "subscribe", "readConfig", "writeConfig", "proposeConfig"][..]);
    let pattern = "[a-z配*][a-z.*]{0,4}(#@#(dev|public|\\*)(#@#[A-Z*]{1,3})?)?";
    let roles = select(&["nothing", "read", "operate", "administer"][..]);
    (btree_map(kinds, pattern, 1..4), roles).prop_map(|(patterns, role)| {
        let patterns = patterns.iter().map(|(kind, it)| format!("{kind}={}&", encode(it)));
        format!("{}may={role}", patterns.collect::<String>())
    })
}

#[derive(Clone, Debug)]
struct Entry {
    /// The bodies of `/api/config/set`, by the field of their gray rule.
    versions: BTreeMap<&'static str, Json>,
    /// The body of a proposal, the decision on it, and the comment.
    draft: Option<(Json, Option<&'static str>, String)>,
}

fn entry() -> impl Strategy<Value = Entry> {
    let types = select(&["text", "yaml", "json", "properties"][..]);
    let body = (content(), types, [text(), text(), text(), text()]).prop_map(
        |(content, kind, [app, description, tags, key])| {
            json!({"content": content, "type": kind, "app": app, "description": description, "tags": tags, "encryptedDataKey": key})
        },
    );
    let rule = prop_oneof![
        2 => Just(("", Json::Null)),
        1 => "10\\.0\\.0\\.[1-9](,::[1-9])?".prop_map(|it| ("betaIps", json!(it))),
        1 => NAME.prop_map(|it| ("grayTag", json!(it))),
        1 => (1..=100_u8).prop_map(|it| ("grayPercent", json!(it))),
    ];
    let version = (rule, body).prop_map(|((field, rule), mut body)| {
        if !field.is_empty() {
            body[field] = rule;
        }
        (field, body)
    });
    let proposal = (content(), text()).prop_map(|(it, note)| json!({"content": it, "note": note}));
    let decision = select(&[None, Some("approve"), Some("reject")][..]);
    (vec(version, 0..4), proptest::option::of((proposal, decision, content())))
        .prop_map(|(versions, draft)| Entry { versions: versions.into_iter().collect(), draft })
}

#[derive(Clone, Debug)]
struct Contents {
    /// The permissions and the password of each key.
    keys: BTreeMap<String, (String, Option<String>)>,
    /// The permissions of each role, and whether every key has it.
    roles: BTreeMap<String, (String, bool)>,
    /// The name and the description of each created namespace.
    namespaces: BTreeMap<&'static str, (String, String)>,
    /// By namespace, group and dataId.
    entries: BTreeMap<(&'static str, String, String), Entry>,
    /// The edits, by service and port.
    overrides: BTreeMap<(String, u16), Json>,
}

fn contents() -> impl Strategy<Value = Contents> {
    let password = proptest::option::weighted(0.2, "password[!-~é]{4,12}");
    let edits = (any::<bool>(), 0.01..1_000.0_f64, btree_map(NAME, "\\PC{1,8}", 0..3)).prop_map(
        |(enabled, weight, metadata)| json!({"enabled": enabled, "weight": weight, "metadata": metadata, "pinned": true}),
    );
    (
        btree_map("key-[a-z0-9_.]{1,6}", (rights(), password), 0..4),
        btree_map("[A-Za-z][A-Za-z_-]{0,6}", (rights(), any::<bool>()), 0..3),
        btree_map(select(&NAMESPACES[1..]), ("[a-z环境][a-z 环境]{0,5}[a-z]", "\\PC{0,12}"), 0..=2),
        btree_map((select(&NAMESPACES[..]), NAME, NAME), entry(), 0..8),
        btree_map((NAME, 1..=u16::MAX), edits, 0..4),
    )
        .prop_map(|(keys, roles, namespaces, entries, overrides)| Contents {
            keys,
            roles,
            namespaces,
            entries,
            overrides,
        })
}

/// Sends a request to the admin API that must succeed.
fn call(node: &Rollcall, token: &str, method: &str, path: &str, body: &Json) -> Json {
    let headers = format!("Authorization: Bearer {token}\r\nContent-Type: application/json\r\n");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let reply = http::send(node.addresses.meta, method, &format!("/api/{path}"), &headers, &body);
    assert!(reply.status == 200 && reply.json()["success"] != false, "{path} {body}: {reply:?}");
    reply.json()
}

fn post(node: &Rollcall, path: &str, body: &Json) -> Json {
    call(node, TOKEN, "POST", path, body)
}

fn admin(node: &Rollcall, line: &str) -> Cli {
    Cli::line(line).at(node.addresses.meta).token(Some(TOKEN))
}

impl Entry {
    /// Returns the contents that a backup must have for this entry.
    fn store(&self, node: &Rollcall, name: &str, author: &str) -> Vec<Json> {
        let mut contents = BTreeMap::new();
        for (&rule, body) in &self.versions {
            post(node, &format!("config/set?{name}"), body);
            contents.insert(rule, body["content"].clone());
        }
        if let Some((body, decision, comment)) = &self.draft {
            let proposed =
                call(node, author, "POST", &format!("config/draft/propose?{name}"), body);
            if let Some(decision) = decision {
                let revision = proposed["data"]["revision"].as_str().expect("a revision");
                let review =
                    format!("author=author&revision={revision}&comment={}", encode(comment));
                post(node, &format!("config/draft/{decision}?{name}&{review}"), &Json::Null);
            }
            let place = if *decision == Some("approve") { "" } else { "draft" };
            contents.insert(place, body["content"].clone());
        }
        contents.into_values().collect()
    }
}

impl Contents {
    /// Returns the contents of all entries, gray versions and drafts.
    fn store(&self, node: &Rollcall) -> Vec<Json> {
        for ((service, port), edits) in &self.overrides {
            post(
                node,
                &format!("instances/override?service={service}&address=127.0.0.1:{port}"),
                edits,
            );
        }
        for (id, (name, description)) in &self.namespaces {
            let namespaces = json!({*id: {"name": name, "description": description}});
            post(node, "configs/import", &json!({"configs": [], "namespaces": namespaces}));
        }
        let added = admin(node, "access add-key author --read-config * --propose-config *").ok();
        let author = format!("author:{}", added.split_whitespace().last().expect("a secret"));
        for (name, (rights, password)) in &self.keys {
            let body = password.as_ref().map_or(Json::Null, |it| json!({"password": it}));
            post(node, &format!("access/add?name={name}&{rights}"), &body);
        }
        for (role, (rights, is_bound)) in &self.roles {
            post(node, &format!("access/roles/add?name={role}&{rights}"), &Json::Null);
            for key in self.keys.keys().filter(|_| *is_bound) {
                post(node, &format!("access/roles/bind?user={key}&role={role}"), &Json::Null);
            }
        }
        let entries = self.entries.iter().flat_map(|((namespace, group, data_id), entry)| {
            entry.store(
                node,
                &format!("namespace={namespace}&group={group}&dataId={data_id}"),
                &author,
            )
        });
        entries.collect()
    }

    fn count_values(&self) -> usize {
        1 + self.keys.len() + self.roles.len() + self.namespaces.len() + self.overrides.len()
    }
}

/// The items of a list in a backup, sorted.
fn items<'a>(list: impl IntoIterator<Item = &'a Json>) -> Vec<String> {
    let mut items = Vec::from_iter(list.into_iter().map(Json::to_string));
    items.sort();
    items
}

/// The settings, and the entries.
fn parse(backup: &str) -> [Vec<Json>; 2] {
    let backup: Json = serde_json::from_str(backup).expect("JSON");
    ["values", "configs"].map(|name| backup[name].as_array().cloned().unwrap_or_default())
}

proptest! {
    #![proptest_config(Config {
        cases: 24,
        max_shrink_iters: 100,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    })]

    #[test]
    fn a_restored_node_has_the_same_backup(contents in contents()) {
        let options = || Options::cores(1).set("admin.token", TOKEN);
        let (original, folder) = (Rollcall::with(options()), tempfile::tempdir()?);
        let written = contents.store(&original);
        let (file, backup) = (tempfile::NamedTempFile::new()?, admin(&original, "backup").ok());
        fs::write(&file, &backup)?;
        // The ids of passwords are derived from this secret.
        fs::copy(original.data_dir().join("access.root"), folder.path().join("access.root"))?;
        let restored = Rollcall::on(options(), folder.path());

        admin(&restored, "restore").arg(file.path()).ok();

        let [values, entries] = parse(&backup);
        prop_assert_eq!(values.len(), contents.count_values(), "{:?}", values);
        prop_assert_eq!(items(entries.iter().map(|it| &it["content"])), items(&written));
        let mut again = parse(&admin(&restored, "backup").ok());
        // A restore removes its temporary key `anonymous`, and a node records that a key was removed.
        again[0].retain(|it| it["dataId"] != "access.closed");
        prop_assert_eq!(again.each_ref().map(items), [&values, &entries].map(items));
    }
}

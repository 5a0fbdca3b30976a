//! Roles, drafts and gray versions pass from the previous release to this one, and back in a backup.

use std::path::Path;

use rollcall_tests::access::Key;
use rollcall_tests::config_store::{GROUP, V1, address_selected_at};
use rollcall_tests::health::wait_until_healthy;
use rollcall_tests::{
    Cli, Cluster, Options, Rollcall, eventually, http, previous_release, program,
};
use serde_json::{Value as Json, json};

const TOKEN: &str = "the-token-of-the-operator";

fn admin(node: &Rollcall, line: &str) -> Cli {
    Cli::line(line).at(node.addresses.meta).token(Some(TOKEN))
}

fn get(node: &Rollcall, path: &str) -> Json {
    let header = format!("Authorization: Bearer {TOKEN}\r\n");
    let reply = http::request_with(node.addresses.meta, "GET", &format!("/api/{path}"), &header);
    assert_eq!(reply.status, 200, "{path}: {reply:?}");
    reply.json()
}

/// The entries, gray versions and drafts as a backup has them, and the roles.
fn contents(node: &Rollcall) -> [Json; 2] {
    [get(node, "operators")["configs"].take(), get(node, "access/roles")]
}

/// The versions in the history, with their contents.
fn history(node: &Rollcall) -> Vec<Json> {
    let version = |row: &Json| {
        let data_id = row["dataId"].as_str().expect("a name");
        get(node, &format!("config/version?dataId={data_id}&version={}", row["version"]))
    };
    get(node, "config/history")["versions"]
        .as_array()
        .expect("a list")
        .iter()
        .map(version)
        .collect()
}

/// A role, a key that has only that role, and an entry with each kind of gray version and a draft. All have one name.
struct Team(Key);

impl Team {
    fn create(node: &Rollcall, name: &str) -> Self {
        let rights = format!("--read-config {name} --propose-config {name}");
        admin(node, &format!("access add-role {name} {rights}")).ok();
        let output = admin(node, &format!("access add-key {name}")).ok();
        let secret = output.split_whitespace().last().expect("a secret").to_owned();
        let team = Self(Key { name: name.to_owned(), secret });
        for line in [
            format!("access bind {name} {name}"),
            format!("config set {name} first --tags shop --app shop --description 说明"),
            format!("config gray start {name} beta --ips 10.0.0.1"),
            format!("config gray widen {name} --ips 10.0.0.2"),
            format!("config gray start {name} tagged --tag canary --encrypted-data-key key"),
        ] {
            admin(node, &line).ok();
        }
        team.propose(node, "share");
        team.approve(node, " --percent 10");
        team.propose(node, "waiting");
        team
    }

    fn propose(&self, node: &Rollcall, content: &str) {
        let line = format!("config draft propose {} {content}", self.0.name);
        admin(node, &line).key(Some(&self.0)).ok();
    }

    fn approve(&self, node: &Rollcall, flags: &str) {
        let name = &self.0.name;
        let draft = get(node, &format!("config/draft?dataId={name}&author={name}"));
        let revision = draft["revision"].as_str().expect("a revision");
        admin(node, &format!("config draft approve {name} --revision {revision}{flags}")).ok();
    }

    /// Waits until these are the contents for a client in the beta, with the tag, in the percentage, and in none of them.
    fn assert_reads(&self, node: &Rollcall, contents: [&str; 4]) {
        let [selected, other] = [1..=10, 11..=100].map(|it| address_selected_at(&self.0.name, it));
        let read = |data_id: &str, (ip, tag)| {
            let headers = format!("X-Real-IP: {ip}\r\nVipserver-Tag: {tag}\r\n{}", self.0.bearer());
            let path = format!("{V1}?dataId={data_id}&group={GROUP}");
            http::request_with(node.nacos(), "GET", &path, &headers)
        };
        let clients = [([10, 0, 0, 2].into(), ""), (other, "canary"), (selected, ""), (other, "")];
        eventually(&format!("{} reads {contents:?}", self.0.name), || {
            clients.map(|client| read(&self.0.name, client).body) == contents
        });
        assert_eq!(read("of-another-team", (other, "")).status, 403);
    }

    fn assert_is_unchanged(&self, node: &Rollcall) {
        self.assert_reads(node, ["beta", "tagged", "share", "first"]);
    }

    /// Without `--force`, the promotion and the approval need the stored bases.
    fn finish(&self, nodes: &[Rollcall]) {
        let name = &self.0.name;
        admin(&nodes[0], &format!("config set {name} second")).ok();
        let promote = || admin(&nodes[0], &format!("config gray promote {name} --beta")).result();
        assert!(promote().is_err_and(|it| it.contains("--force")));
        admin(&nodes[0], &format!("config set {name} first")).ok();
        self.approve(&nodes[0], "");
        admin(&nodes[0], &format!("config set {name} first")).ok();
        promote().expect("a promotion");
        nodes.iter().for_each(|it| self.assert_reads(it, ["beta", "tagged", "share", "beta"]));
    }
}

/// Asserts that another server restores a backup of this node.
fn assert_backup_is_restored(node: &Rollcall, binary: &Path) {
    let other = Rollcall::with(Options::cores(1).set("admin.token", TOKEN).with_binary(binary));
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    admin(node, "backup").arg(file.path()).ok();

    admin(&other, "restore").arg(file.path()).ok();

    assert_eq!(contents(&other), contents(node));
}

#[test]
fn roles_drafts_and_gray_versions_survive_an_upgrade_and_return_in_a_backup() {
    let (previous, current) = (previous_release::binary(), program::binary());
    let cluster = Cluster::new().full_size().set("admin.token", TOKEN);
    let mut nodes = cluster.start_all_with(|_, options| options.with_nacos().with_binary(previous));
    let mut teams = Vec::from(["old", "older"].map(|name| Team::create(&nodes[0], name)));
    assert_backup_is_restored(&nodes[0], current);

    let before = (contents(&nodes[0]), history(&nodes[0]));

    previous_release::upgrade(&mut nodes);
    wait_until_healthy(&nodes);

    for node in &nodes {
        assert_eq!((contents(node), history(node)), before, "{}", node.options.name());
        teams.iter().for_each(|it| it.assert_is_unchanged(node));
    }
    teams.push(Team::create(&nodes[0], "new"));
    assert_backup_is_restored(&nodes[0], previous);
    teams.iter().for_each(|it| it.finish(&nodes));
    assert_eq!(get(&nodes[0], "configs/drafts")["drafts"], json!([]));
}

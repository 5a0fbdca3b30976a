//! Config entries as operators manage them: `rollcall config`, backups and the admin API.

mod advice;
mod backup;
mod console;
mod drafts;
mod gray;
mod history;
mod import;
mod losses;
mod percentages;
mod permissions;
mod reviewed_backup;
mod sync;

use std::io::{Cursor, Write};
use std::process::{Output, Stdio};

use rollcall_core::limits;
use rollcall_tests::{Cli, Options, Rollcall, config_store, eventually, http};
use serde_json::{Value, json};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

/// Text that is easily changed on its way.
const AWKWARD: &str = "\n\u{feff}a: \"服务 🙂\"\r\n\tb: \\n\0\x1b[2J\u{202e} ";

/// A zip file with these names and contents.
pub(crate) fn zipped(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in files {
        let started = zip.start_file(*name, SimpleFileOptions::default());
        started.expect("a new name");
        zip.write_all(content).expect("memory");
    }
    zip.finish().expect("memory").into_inner()
}

/// Runs the commands of `rollcall` against one node.
#[derive(Clone, Copy)]
struct Operator<'a> {
    node: &'a Rollcall,
    token: Option<&'a str>,
}

impl<'a> Operator<'a> {
    fn of(node: &'a Rollcall) -> Self {
        Self { node, token: None }
    }

    fn with(self, token: &'a str) -> Self {
        let token = Some(token);
        Self { token, ..self }
    }

    /// Runs a command line in which `input` is both standard input and the file `INPUT`.
    fn run(self, line: &str, input: &[u8]) -> Output {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("INPUT");
        std::fs::write(&file, input).expect("a writable file");
        let cli = Cli::line(line).at(self.node.addresses.meta);
        let mut command = cli.token(self.token).command();
        command.current_dir(directory.path());
        command.stdin(Stdio::from(std::fs::File::open(file).expect("it exists")));
        command.output().expect("the binary runs")
    }

    #[track_caller]
    fn succeeds(self, line: &str, input: &[u8]) -> String {
        let output = self.run(line, input);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {stderr}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Asserts that the command succeeds with this warning, and returns its standard output.
    #[track_caller]
    fn warns(self, line: &str, input: &[u8], warning: &str) -> String {
        let output = self.run(line, input);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && stderr.contains(warning), "{line}: {stderr}");
        String::from_utf8(output.stdout).expect("text")
    }

    #[track_caller]
    fn json(self, line: &str) -> Value {
        serde_json::from_str(&self.succeeds(line, b"")).expect("JSON")
    }

    /// Asserts that the command prints nothing but an error with each of these texts.
    #[track_caller]
    fn fails(self, line: &str, input: &[u8], code: i32, texts: &[&str]) {
        let output = self.run(line, input);
        let stderr = String::from_utf8_lossy(&output.stderr);
        let outcome = (output.status.code(), output.stdout.len());
        assert_eq!(outcome, (Some(code), 0), "{line}: {stderr}");
        for text in texts {
            assert!(stderr.contains(text), "{line}: {text:?} in {stderr}");
        }
    }

    /// The entries that `rollcall config list` shows with these arguments, as `group/dataId`.
    #[track_caller]
    fn names(self, arguments: &str) -> Vec<String> {
        let list = self.json(format!("config list --json {arguments}").trim_end());
        let text = |value: &Value| value.as_str().expect("a name").to_owned();
        let entries = list["configs"].as_array().expect("a list").iter();
        let names = entries.map(|it| text(&it["group"]) + "/" + &text(&it["dataId"]));
        names.collect()
    }
}

#[test]
fn an_entry_is_set_read_compared_and_deleted() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let operator = Operator::of(&node);

    operator.succeeds("config set a.yml --app shop", AWKWARD.as_bytes());
    operator.succeeds("config set b --file INPUT --type JSON", b"{}\n");
    let stored = operator.succeeds("config set a.yml hello --namespace dev --group G", b"");

    let hello = "5d41402abc4b2a76b9719d911017c592";
    assert_eq!(stored, format!("Stored dev/G/a.yml with MD5 {hello}\n"));
    assert_eq!(operator.succeeds("config get a.yml", b""), AWKWARD);
    let of_client = "/nacos/v1/cs/configs?dataId=a.yml&group=G&tenant=dev";
    assert_eq!(http::get(node.nacos(), of_client).body, "hello");
    assert_eq!(operator.json("config get b --json")["type"], "json");
    operator.succeeds("config set a.yml -", b"replaced");
    let entry = operator.json("config get a.yml --json");
    let fields = ["content", "type", "app"].map(|name| entry[name].as_str());
    assert_eq!(fields, ["replaced", "yaml", "shop"].map(Some));

    let compared = format!("config set a.yml --namespace dev --group G --if-md5 {hello}");
    assert!(operator.succeeds(&compared, b"hello").contains("unchanged"));
    operator.succeeds(&compared, b"first");
    operator.fails(&compared, b"second", 1, &["expected MD5"]);
    operator.fails("config set b --if-absent", b"x", 1, &["already exists"]);
    assert_eq!(http::get(node.nacos(), of_client).body, "first");

    let all = ["G/a.yml", "DEFAULT_GROUP/a.yml", "DEFAULT_GROUP/b"];
    assert_eq!(operator.names(""), all);
    assert_eq!(operator.names("A.Y --namespace public"), all[1..2]);
    let table = operator.succeeds("config list --group G", b"");
    let row: Vec<_> = table.split_whitespace().skip(7).take(5).collect();
    assert_eq!(row, ["dev", "G", "a.yml", "yaml", "5"], "{table}");

    let deleted = operator.succeeds("config delete b", b"");
    assert_eq!(deleted, "Deleted public/DEFAULT_GROUP/b\n");
    for line in ["config get b", "config delete b"] {
        operator.fails(line, b"", 1, &["no config entry b in group"]);
    }
}

#[test]
fn an_entry_beyond_the_message_size_of_the_sdks_is_refused_unless_it_is_restored() {
    const WARNING: &str = "Nacos SDKs accept gRPC messages of up to 10485760 bytes";
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let operator = Operator::of(&node);
    // A control character takes six bytes in JSON.
    let [plain, escaped] = ["a", "\u{1}"].map(|it| it.repeat(1_800_000));

    let quiet = operator.run("config set plain", plain.as_bytes());
    operator.fails("config set escaped", escaped.as_bytes(), 1, &[WARNING]);
    let archive = zipped(&[("DEFAULT_GROUP/escaped", escaped.as_bytes())]);
    operator.fails("config import INPUT", &archive, 1, &[WARNING]);
    let mut client = rollcall_tests::grpc::NacosGrpcClient::connect(node.nacos_grpc());
    let entry = json!({"group": "DEFAULT_GROUP", "dataId": "escaped", "content": escaped});
    let imported = config_store::import(node.nacos(), "policy=OVERWRITE", "", &archive);
    assert!(imported.body.contains(WARNING), "{imported:?}");
    let published = client.call(
        "ConfigPublishRequest",
        &json!({"group": "G", "dataId": "a", "content": "\"".repeat(5 << 20)}),
    );
    assert!(published.to_string().contains(WARNING), "{published}");
    assert_eq!(operator.names(""), ["DEFAULT_GROUP/plain"]);
    let backup = json!({"values": [], "clientsOff": [], "configs": [entry]});
    operator.warns("restore INPUT", backup.to_string().as_bytes(), WARNING);

    assert!(quiet.status.success() && quiet.stderr.is_empty(), "{quiet:?}");
    assert!(config_store::get(&node, "escaped").body == escaped);
    let logged = || node.logged("config entry is too large for SDKs");
    eventually("the node logs the warning", || !logged().is_empty());
    assert!(logged()[0].to_string().contains("DEFAULT_GROUP/escaped"), "{:?}", logged());
}

#[test]
fn bad_input_is_refused_with_its_cause_and_changes_nothing() {
    let node = Rollcall::start(1);
    let operator = Operator::of(&node);
    let too_large = vec![b'a'; limits::CONFIG_CONTENT_BYTES_MAX + 1];
    let cases: [(&str, &[u8], i32, &str); 11] = [
        ("config set a", b" \n", 64, "the content is empty"),
        ("config set a", b"a\n\xff", 64, "not UTF-8 (line 2)"),
        ("config set a", &too_large, 64, "limit is 8388608 bytes"),
        ("config set a --file absent", b"", 64, "cannot read absent"),
        ("config set a/b", b"1", 64, "invalid dataId"),
        ("config set a --type ini", b"1", 64, "must be one of text"),
        ("config set a --if-md5 0", b"1", 64, "32 hexadecimal"),
        ("config get a --namespace a/b", b"", 64, "invalid namespace"),
        ("config gray start a --ips 10.0.0.0/8", b"1", 64, "is not an IP address"),
        ("config gray start a --tag a/b", b"1", 64, "invalid tag"),
        ("config export .", b"", 64, "not a regular file"),
    ];
    for (line, input, code, why) in cases {
        operator.fails(line, input, code, &[why]);
    }
    let entry = json!({"dataId": "a", "content": "1"});
    for (path, body) in [
        ("config/set", json!({"content": "1"})),
        ("config/set?dataId=a&tenant=dev", json!({"content": "1"})),
        ("config/set?dataId=a", json!({"content": "1", "casMd5": "0"})),
        ("config/set?dataId=a", json!({"content": "1", "betaIps": ""})),
        ("config/gray/stop?dataId=a&gray=beta", json!({"ifMd5": "0"})),
        ("configs/import", json!({"configs": [entry, entry]})),
        ("configs/import", json!({"configs": [entry, {"dataId": ""}]})),
        ("configs/import?onConflict=x", json!({"configs": [entry]})),
    ] {
        let path = format!("/api/{path}");
        let reply = http::post(node.addresses.meta, &path, &body.to_string());
        assert_eq!(reply.status, 400, "{path}: {reply:?}");
    }

    assert_eq!(operator.names(""), [""; 0]);
}

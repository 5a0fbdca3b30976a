//! Runs the commands of the README and the getting-started pages as written, against a node on the default ports.
//!
//! Each `sh` block of a page is one step. The `text` block that follows it is the output that the step must print.

use std::fs::{self, File};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rollcall_tests::program::{binary, example, signal, wait};
use rollcall_tests::{Network, eventually, http};
use tempfile::TempDir;

const README: &str = include_str!("../../README.md");
const CHINESE: &str = include_str!("../../docs/README.zh-CN.md");
const CURL: &str = include_str!("../../docs/getting-started/curl.md");
const DNS: &str = include_str!("../../docs/getting-started/dns.md");
const SHELL: &str = include_str!("../../docs/getting-started/shell.md");
const RUST: &str = include_str!("../../docs/getting-started/rust.md");
const NODE: &str = "127.0.0.1:9603";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Commands that run until the reader presses Ctrl-C.
const LONG_RUNNING: [&str; 5] = [
    "cargo run --release",
    "cargo run --profile quick -- demo",
    "curl -N ",
    "rollcall publish ",
    "rollcall subscribe com",
];

/// The expected output of commands for which the page shows none. Later steps check the effect of those that print nothing.
const UNSHOWN_OUTPUT: [(&str, &str); 8] = [
    ("cargo run --release", "\"ready\""),
    (
        "cargo run --profile quick -- demo",
        "subscribers receive + 127.",
    ),
    (
        "cargo run -p rollcall-client --example echo",
        "10.0.0.7:12200 ... DEFAULT_ZONE",
    ),
    ("curl -X PUT ", "\"success\":true"),
    ("rollcall publish ", ""),
    (
        "rollcall clients",
        "127.0.0.1 ... com.example.Echo ... 10.0.0.7:12200",
    ),
    ("rollcall top", "com.example.Echo"),
    (
        "source <(rollcall completions bash)",
        "complete ... rollcall",
    ),
];

/// One `sh` block and the output that it must print.
pub(crate) struct Step {
    pub(crate) script: &'static str,
    pub(crate) shown: Option<&'static str>,
}

impl Step {
    pub(crate) fn all_of(page: &'static str) -> Vec<Self> {
        let mut steps: Vec<Self> = Vec::new();
        for block in page.split("```").skip(1).step_by(2) {
            match block.split_once('\n').expect("a fenced block") {
                ("sh", script) => steps.push(Self {
                    script: script.trim(),
                    shown: None,
                }),
                ("text", output) => {
                    let step = steps.last_mut().expect("output follows a command");
                    assert!(step.shown.replace(output).is_none(), "{}", step.script);
                }
                _ => (),
            }
        }
        steps
    }

    fn starting_with(page: &'static str, prefix: &str) -> Self {
        let mut steps = Self::all_of(page).into_iter();
        let step = steps.find(|step| step.script.starts_with(prefix));
        step.unwrap_or_else(|| panic!("the page has no command {prefix:?}"))
    }

    fn expected(&self) -> &'static str {
        let mut unshown = UNSHOWN_OUTPUT.iter();
        let unshown = unshown.find(|(prefix, _)| self.script.starts_with(prefix));
        let expected = self.shown.or(unshown.map(|(_, output)| *output));
        expected.unwrap_or_else(|| panic!("no expected output for `{}`", self.script))
    }

    fn is_long_running(&self) -> bool {
        LONG_RUNNING.iter().any(|it| self.script.starts_with(it))
    }
}

/// Whether `printed` contains `expected`, in which `...` stands for any text.
pub(crate) fn is_match(printed: &str, expected: &str) -> bool {
    let printed = normalized(printed);
    let mut rest = printed.as_str();
    normalized(expected).split("...").all(|part| {
        let after = rest.split_once(part).map(|(_, after)| after);
        after.inspect(|after| rest = after).is_some()
    })
}

/// Removes what differs between runs: white space, versions, and the source ports of local clients.
fn normalized(text: &str) -> String {
    let mut result = String::new();
    for piece in text.split_inclusive(|c: char| !c.is_ascii_digit()) {
        let rest = piece.trim_start_matches(|c: char| c.is_ascii_digit());
        let varies = piece.len() - rest.len() > 12 || result.ends_with("127.0.0.1:");
        result.push_str(if varies { rest } else { piece });
    }
    result.split_whitespace().collect()
}

/// A reader's host: a network namespace with free default ports, and a directory with the programs.
struct Reader {
    running: Vec<Child>,
    directory: TempDir,
    _network: Network,
}

impl Reader {
    fn new() -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        symlink(binary(), directory.path().join("rollcall")).expect("a symlink");
        Self {
            running: Vec::new(),
            directory,
            _network: Network::of(0),
        }
    }

    /// A reader who has started a node with the README's command.
    fn with_node() -> Self {
        Self::with_node_from(&Step::starting_with(README, "cargo run --release"))
    }

    fn with_node_from(start: &Step) -> Self {
        let mut reader = Self::new();
        reader.follow(start);
        eventually("the node is ready", || {
            let node = NODE.parse().expect("an address");
            TcpStream::connect(node).is_ok() && http::get(node, "/readyz").status == 200
        });
        reader
    }

    /// Starts a step, and returns its process and the file that receives its output.
    fn spawn(&self, step: &Step) -> (Child, PathBuf) {
        // The programs that cargo would build exist already.
        let script = step
            .script
            .replace("cargo run -p rollcall-client --example ", "example-")
            .replace("cargo run --profile quick -- ", "rollcall ")
            .replace("cargo run --release", "rollcall");
        let script = match script {
            _ if step.is_long_running() => format!("exec {script}"),
            _ if script.starts_with("source ") => format!("{script}; complete -p rollcall"),
            _ => script,
        };
        let here = self.directory.path();
        let output = here.join(format!("output-{}", self.running.len()));
        let file = File::create(&output).expect("a file for the output");
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("bash");
        command.args(["-e", "-o", "pipefail", "-c", &script]);
        command.env("PATH", format!("{}:{path}", here.display()));
        // curl prints a progress meter when its output is not a terminal.
        fs::write(here.join(".curlrc"), "no-progress-meter\n").expect("a file for curl");
        command.env("CURL_HOME", here).current_dir(here);
        command.stdin(Stdio::null());
        command.stderr(file.try_clone().expect("a second descriptor"));
        (command.stdout(file).spawn().expect("bash starts"), output)
    }

    /// Runs a step until it prints what the page shows. A short command is repeated, because no reader types as fast as this test.
    fn follow(&mut self, step: &Step) {
        let (script, expected) = (step.script, step.expected());
        let deadline = Instant::now() + TIMEOUT;
        let lasting = step.is_long_running().then(|| {
            let (process, output) = self.spawn(step);
            self.running.push(process);
            output
        });
        loop {
            let (output, status) = match &lasting {
                Some(output) => (output.clone(), None),
                None => {
                    let (mut process, output) = self.spawn(step);
                    (output, Some(wait(&mut process, TIMEOUT)))
                }
            };
            let printed = fs::read_to_string(output).expect("the output is text");
            let has_failed = status.is_some_and(|status| !status.success());
            assert!(!has_failed, "`{script}` failed:\n{printed}");
            if is_match(&printed, expected) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "`{script}` printed:\n{printed}\nexpected:\n{expected}"
            );
            std::thread::park_timeout(Duration::from_millis(100));
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        for mut process in self.running.drain(..).rev() {
            signal(process.id(), "TERM");
            wait(&mut process, TIMEOUT);
        }
    }
}

fn providers_of_echo() -> String {
    let node = NODE.parse().expect("an address");
    http::get(node, "/v1/services/com.example.Echo").body
}

#[test]
fn the_readme_works_as_written() {
    let mut reader = Reader::with_node();
    let steps = Step::all_of(README).into_iter();
    // The `cargo` commands are the node above, the demo below, and the test suite itself.
    for step in steps.filter(|step| !step.script.starts_with("cargo ")) {
        reader.follow(&step);
    }
    assert!(providers_of_echo().contains("10.0.0.7:12200"));
    assert!(README.contains("<http://localhost:9603/console>"));
    let page = http::get(NODE.parse().expect("an address"), "/console");
    assert!(
        page.status == 200 && page.body.contains("<html"),
        "{page:?}"
    );
    drop(reader);

    Reader::new().follow(&Step::starting_with(README, "cargo run --profile quick"));
}

#[test]
fn the_chinese_quick_start_works_as_written() {
    // `tests/compat/nacos/migration/guides.rs` runs the commands below this heading.
    let (quick_start, _) = CHINESE.split_once("## 从 Nacos 迁移").expect("the heading");
    let steps = Step::all_of(quick_start);
    let mut reader = Reader::with_node_from(&steps[0]);

    for step in &steps[1..] {
        reader.follow(step);
    }

    assert!(providers_of_echo().contains("10.0.0.7:12200"));
}

#[test]
fn the_curl_page_works_as_written() {
    let mut reader = Reader::with_node();

    for step in Step::all_of(CURL) {
        reader.follow(&step);
    }

    eventually("only the deregistered provider is gone", || {
        let providers = providers_of_echo();
        providers.contains("10.0.0.7:12200") && !providers.contains("10.0.0.8")
    });
}

#[test]
fn the_dns_page_works_as_written() {
    let mut reader = Reader::with_node();

    for step in Step::all_of(DNS) {
        reader.follow(&step);
    }
}

#[test]
fn the_shell_page_works_as_written() {
    let mut reader = Reader::with_node();

    for step in Step::all_of(SHELL) {
        reader.follow(&step);
    }

    assert!(providers_of_echo().contains("10.0.0.7:12200"));
}

#[test]
fn the_echo_example_of_the_rust_page_works_as_written() {
    let echo = Step::starting_with(RUST, "cargo run -p rollcall-client --example echo");
    let program = example("echo");
    let mut reader = Reader::with_node();
    symlink(program, reader.directory.path().join("example-echo")).expect("a symlink");

    reader.follow(&echo);
}

#[test]
fn sample_output_may_differ_only_in_versions_source_ports_and_omissions() {
    let shown = "id: 8257535023546368\n127.0.0.1:54410 ... 10.0.0.7:12200";

    for (printed, is_same) in [
        (
            "id: 9000000000000001 127.0.0.1:40000 x 10.0.0.7:12200",
            true,
        ),
        ("id: 9000000000000001 127.0.0.1:40000 10.0.0.7:12201", false),
        ("10.0.0.7:12200 id: 9000000000000001 127.0.0.1:40000", false),
        ("", false),
    ] {
        assert_eq!(is_match(printed, shown), is_same, "{printed}");
    }
}

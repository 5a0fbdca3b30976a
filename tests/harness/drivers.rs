//! Builds the drivers of the third-party clients, once, from their lock files.
//!
//! Test processes share the build output. A file lock serializes the builds, and a stamp records
//! the hash of the sources. A missing toolchain fails the test that needs it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// A third-party client library, as published in its package registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClientKind {
    /// `com.alipay.sofa:registry-client-all` of this version.
    Java(&'static str),
    /// `com.alipay.sofa:sofa-rpc-all`, which calls services that it discovers through a
    /// SOFARegistry client.
    Rpc,
    /// `org.apache.dubbo:dubbo`, which calls services that it discovers through a Nacos client.
    Dubbo,
    /// Spring Cloud Alibaba, with its Nacos starters for discovery and configuration.
    Spring,
    /// Spring Cloud Gateway with the discovery locator. Only drills use it.
    Gateway,
    /// Spring AI Alibaba, as an MCP server and an A2A agent. Only drills use it.
    SpringAi,
    /// `com.alibaba.nacos:nacos-client` of this version.
    Nacos(&'static str),
    /// The latest Nacos Java client, configured to use gRPC on the HTTP port.
    NacosOnePort,
    /// The AI registry and the fuzzy watch of `nacos-client` 3.2.1.
    NacosAi,
    /// `nacos`, for Node.
    NacosNode,
    /// `nacos-sdk-python` 3.2.0, which uses gRPC.
    NacosPython,
    /// The AI registry of `nacos-sdk-python` 3.2.0.
    NacosPythonAi,
    /// `nacos-mcp-wrapper-python` and `nacos-mcp-router`. Only drills use it.
    NacosMcp,
    /// `nacos-sdk-python` 2.0.11, which polls over HTTP.
    NacosPythonHttp,
    /// The gRPC client of `nacos-sdk-python` 2.0.11.
    NacosPython2,
    /// `nacos-sdk-go` 2.3.2.
    NacosGo,
    /// `nacos-sdk-go` 1.1.6, which uses HTTP. Only drills use it.
    NacosGo1,
    /// `nacos-sdk-go` 2.2.5. Only drills use it.
    NacosGo225,
    /// `nacos-sdk-go` 2.3.5. Only drills use it.
    NacosGo235,
    /// `nacos-sdk`, for Rust.
    NacosRust,
    /// `nacos-sdk` for Rust, built with TLS support.
    NacosRustTls,
    /// `sofa-registry-node`.
    Node,
}

/// All supported SOFARegistry clients.
pub const EVERY_CLIENT: [ClientKind; 5] = [
    ClientKind::Java("5.4.2"),
    ClientKind::Java("5.4.3"),
    ClientKind::Java("6.3.0"),
    ClientKind::Java("6.5.6"),
    ClientKind::Node,
];

const JAVA_MODULES: [&str; 11] = [
    "client-5.4.2",
    "client-5.4.3",
    "client-6.3.0",
    "client-6.5.6",
    "rpc-5.13.2",
    "dubbo-3.3.7",
    "spring-2023.0.3",
    "nacos-1.4.8",
    "nacos-2.2.4",
    "nacos-2.5.1",
    "nacos-3.2.1",
];

/// All supported Nacos clients: first those that use gRPC, then those that use HTTP.
pub const EVERY_NACOS_CLIENT: [ClientKind; 9] = [
    ClientKind::Nacos("2.2.4"),
    ClientKind::Nacos("2.5.1"),
    ClientKind::Nacos("3.2.1"),
    ClientKind::NacosPython,
    ClientKind::NacosGo,
    ClientKind::NacosRust,
    ClientKind::Nacos("1.4.8"),
    ClientKind::NacosNode,
    ClientKind::NacosPythonHttp,
];

/// The oldest and newest Java clients and the Node client, for tests that gain nothing from running
/// all five.
pub const ONE_OF_EACH: [ClientKind; 3] =
    [ClientKind::Java("5.4.2"), ClientKind::Java("6.5.6"), ClientKind::Node];

impl ClientKind {
    /// Whether this is a Nacos client.
    pub fn is_nacos(self) -> bool {
        !matches!(self, Self::Java(_) | Self::Rpc | Self::Node)
    }

    /// The command that runs its driver, which is built first if necessary.
    pub fn command(self) -> Command {
        match self {
            Self::Java(version) => java(&format!("client-{version}"), "rollcall.Driver"),
            Self::Rpc => java("rpc-5.13.2", "rollcall.RpcDriver"),
            Self::Dubbo => java("dubbo-3.3.7", "rollcall.DubboDriver"),
            Self::Spring => java("spring-2023.0.3", "rollcall.SpringDriver"),
            Self::Gateway => gateway(),
            Self::SpringAi => spring_ai(),
            Self::Nacos(version @ "1.4.8") => {
                java(&format!("nacos-{version}"), "rollcall.NacosDriver")
            }
            Self::Nacos(version) => java(&format!("nacos-{version}"), "rollcall.NacosBatchDriver"),
            Self::NacosOnePort => {
                let mut command = Self::Nacos("3.2.1").command();
                command.env("JAVA_TOOL_OPTIONS", "-Dnacos.server.grpc.port.offset=0");
                command
            }
            Self::NacosAi => java("nacos-3.2.1", "rollcall.NacosAiDriver"),
            Self::NacosNode => node("nacos.js"),
            Self::NacosPython => python("grpc_driver.py"),
            Self::NacosPythonAi => python("ai_driver.py"),
            Self::NacosMcp => mcp(),
            Self::NacosPythonHttp => older_python("http_driver.py"),
            Self::NacosPython2 => older_python("grpc_driver.py"),
            Self::NacosGo => program(&NACOS_GO),
            Self::NacosGo1 => program(&NACOS_GO_1),
            Self::NacosGo225 => program(&NACOS_GO_2_2_5),
            Self::NacosGo235 => program(&NACOS_GO_2_3_5),
            Self::NacosRust => program(&NACOS_RUST),
            Self::NacosRustTls => program(&NACOS_RUST_TLS),
            Self::Node => node("driver.js"),
        }
    }
}

/// The command that runs a source file in the folder of the Nacos 3 SDK, for calls that the older SDKs lack.
pub fn nacos_3_program(file: &str) -> Command {
    const MODULE: &str = "nacos-3.2.1";
    java(MODULE, &clients().join("java").join(MODULE).join(file).to_string_lossy())
}

fn java(module: &str, program: &str) -> Command {
    static BUILT: OnceLock<()> = OnceLock::new();
    BUILT.get_or_init(|| build_java(".", &JAVA_MODULES));
    java_command(module, program)
}

fn gateway() -> Command {
    const MODULE: &str = "gateway-2023.0.3";
    static BUILT: OnceLock<()> = OnceLock::new();
    BUILT.get_or_init(|| build_java(MODULE, &[MODULE]));
    java_command(MODULE, "rollcall.GatewayDriver")
}

fn spring_ai() -> Command {
    const MODULE: &str = "spring-ai-1.1";
    static BUILT: OnceLock<()> = OnceLock::new();
    BUILT.get_or_init(|| build_java(MODULE, &[MODULE]));
    java_command(MODULE, "rollcall.SpringAiDriver")
}

fn java_command(module: &str, program: &str) -> Command {
    let target = clients().join(format!("java/{module}/target"));
    let mut command = Command::new("java");
    // Many drivers share a few cores, so use a small heap, the serial collector and only the C1
    // compiler.
    command.args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m", "-cp"]);
    command.arg(format!("{0}/classes:{0}/lib/*", target.display())).arg(program);
    command
}

/// Builds the Maven project in the folder `project`, which consists of these modules.
fn build_java(project: &str, modules: &[&str]) {
    require("the Java clients", &["java", "javac", "mvn"]);
    let outputs: Vec<_> = modules.iter().map(|module| format!("{module}/target/classes")).collect();
    let sources = ["pom.xml", "src"].iter().chain(modules);
    let sources: Vec<_> = sources.map(|&it| it.to_owned()).collect();
    build(&clients().join("java"), &outputs, &sources, |folder| {
        run_maven(folder, project, modules)
    });
}

fn run_maven(folder: &Path, project: &str, modules: &[&str]) {
    for module in modules {
        // Maven keeps the classes and jars of former settings. The first build has no such directory.
        let _ = fs::remove_dir_all(folder.join(module).join("target"));
    }
    run(Command::new("mvn")
        .args(["--quiet", "--batch-mode", "package"])
        .current_dir(folder.join(project)));
    for module in modules {
        let module = folder.join(module);
        let jars = module.join("target/lib");
        // Maven has no lock file, so compare the downloaded jars with the recorded checksums.
        let lock = ["--check", "--quiet", "--strict", "../../libs.sha256"];
        run(Command::new("sha256sum").args(lock).current_dir(&jars));
        let locked = fs::read_to_string(module.join("libs.sha256"))
            .expect("the lock of the module")
            .lines()
            .count();
        let fetched = fs::read_dir(jars).expect("the build copied jars").count();
        assert_eq!(fetched, locked, "{} holds jars that are not in its lock", module.display());
    }
}

fn node(program: &str) -> Command {
    static BUILT: OnceLock<()> = OnceLock::new();
    let folder = clients().join("node");
    BUILT.get_or_init(|| {
        require("the Node clients", &["node", "npm"]);
        let sources = ["package.json", "package-lock.json"].map(str::to_owned);
        let outputs = ["sofa-registry-node", "nacos", "playwright-core"]
            .map(|package| format!("node_modules/{package}"));
        build(&folder, &outputs, &sources, |folder| {
            run(Command::new("npm")
                .args(["ci", "--no-progress", "--loglevel=error"])
                .current_dir(folder));
        });
    });
    let mut command = Command::new("node");
    command.arg(folder.join(program));
    command
}

/// The command that runs the browser driver.
pub(crate) fn browser() -> Command {
    require("the browser", &["chromium"]);
    node("browser.js")
}

/// The separate install directory of the older Python client.
const OLDER_PYTHON: &str = "target/nacos-2.0.11";
/// The separate install directory of the TLS scanner.
const SCANNER: &str = "target/sslyze";

/// The command that runs the TLS scanner.
pub(crate) fn scanner() -> Command {
    let mut command = python("-m");
    command.arg("sslyze").env("PYTHONPATH", SCANNER);
    command
}

/// The command that runs a program in the Python drivers' directory and virtual environment.
fn python(program: &str) -> Command {
    static BUILT: OnceLock<()> = OnceLock::new();
    let folder = clients().join("python");
    BUILT.get_or_init(|| {
        require("the Python clients", &["python3"]);
        let sources = ["requirements.txt", "nacos-2.0.11.txt", "sslyze.txt"].map(str::to_owned);
        let outputs = ["target/venv/bin/pip", OLDER_PYTHON, SCANNER].map(str::to_owned);
        build(&folder, &outputs, &sources, build_python);
    });
    let mut command = Command::new(folder.join("target/venv/bin/python"));
    command.arg(program).current_dir(folder);
    command
}

/// Like [`python`], with the older SDK ahead of the one in the virtual environment.
fn older_python(program: &str) -> Command {
    let mut command = python(program);
    command.env("PYTHONPATH", OLDER_PYTHON);
    command
}

fn build_python(folder: &Path) {
    let new = ["-m", "venv", "--clear", "target/venv"];
    run(Command::new("python3").args(new).current_dir(folder));
    let install = |what: &[&str]| {
        let locked = ["install", "--quiet", "--require-hashes", "--requirement"];
        let mut pip = Command::new(folder.join("target/venv/bin/pip"));
        run(pip.args(locked).args(what).current_dir(folder));
    };
    install(&["requirements.txt"]);
    for (what, directory) in [("nacos-2.0.11.txt", OLDER_PYTHON), ("sslyze.txt", SCANNER)] {
        install(&[what, "--no-deps", "--upgrade", "--target", directory]);
    }
}

/// The MCP driver has its own virtual environment, because the router needs Python 3.12.
fn mcp() -> Command {
    const PYTHON: &str = "target/mcp/bin/python";
    static BUILT: OnceLock<()> = OnceLock::new();
    let folder = clients().join("python");
    BUILT.get_or_init(|| {
        require("the MCP router", &["python3.12"]);
        let sources = ["mcp.txt", "model.sha256", "fetch_model.py"].map(str::to_owned);
        let outputs = [PYTHON, "target/model"].map(str::to_owned);
        build(&folder, &outputs, &sources, |folder| {
            let new = ["-m", "venv", "--clear", "target/mcp"];
            run(Command::new("python3.12").args(new).current_dir(folder));
            let install =
                ["-m", "pip", "install", "-q", "--require-hashes", "--no-deps", "-r", "mcp.txt"];
            run(Command::new(folder.join(PYTHON)).args(install).current_dir(folder));
            run(Command::new(folder.join(PYTHON)).arg("fetch_model.py").current_dir(folder));
        });
    });
    let mut command = Command::new(folder.join(PYTHON));
    command.arg("mcp_driver.py").current_dir(folder);
    command
}

/// A driver that is compiled to a native executable.
struct NativeDriver {
    what: &'static str,
    /// The required tools. The first one runs the build.
    tools: &'static [&'static str],
    folder: &'static str,
    sources: &'static [&'static str],
    build: &'static [&'static str],
    output: &'static str,
    built: OnceLock<()>,
}

static NACOS_GO: NativeDriver = NativeDriver {
    what: "the Go client",
    tools: &["go"],
    folder: "go",
    sources: &["go.mod", "go.sum", "main.go", "config.go", "lookups.go", "protocol.go"],
    build: &["build", "-o", "target/driver", "."],
    output: "target/driver",
    built: OnceLock::new(),
};

static NACOS_GO_1: NativeDriver = NativeDriver {
    folder: "go1",
    sources: &["go.mod", "go.sum", "main.go", "protocol.go"],
    built: OnceLock::new(),
    ..NACOS_GO
};

static NACOS_GO_2_2_5: NativeDriver = NativeDriver {
    sources: &["."],
    build: &["build", "-modfile=nacos-2.2.5.mod", "-o=target/driver-2.2.5"],
    output: "target/driver-2.2.5",
    built: OnceLock::new(),
    ..NACOS_GO
};

static NACOS_GO_2_3_5: NativeDriver = NativeDriver {
    sources: &["."],
    build: &["build", "-modfile=nacos-2.3.5.mod", "-o=target/driver-2.3.5"],
    output: "target/driver-2.3.5",
    built: OnceLock::new(),
    ..NACOS_GO
};

static NACOS_RUST: NativeDriver = NativeDriver {
    what: "the Rust client",
    tools: &["cargo"],
    folder: "rust",
    sources: &["Cargo.toml", "Cargo.lock", "src"],
    build: &["build", "--quiet", "--locked", "--target-dir", "target"],
    output: "target/debug/driver",
    built: OnceLock::new(),
};

static NACOS_RUST_TLS: NativeDriver = NativeDriver {
    what: "the Rust client with TLS",
    tools: &["cargo", "pkg-config"],
    build: &[
        "build",
        "--quiet",
        "--locked",
        "--features",
        "tls",
        "--target-dir",
        "target/tls",
        // Reuses the dependencies that the build without TLS has compiled.
        "--config=build.build-dir='target'",
    ],
    output: "target/tls/debug/driver",
    built: OnceLock::new(),
    ..NACOS_RUST
};

static H2SPEC: NativeDriver = NativeDriver {
    what: "HTTP/2 conformance",
    tools: &["go"],
    folder: "h2spec",
    sources: &["go.mod", "go.sum", "tools.go"],
    build: &["build", "-o", "target/h2spec", "github.com/summerwind/h2spec/cmd/h2spec"],
    output: "target/h2spec",
    built: OnceLock::new(),
};

/// The command that runs h2spec, the conformance suite for HTTP/2.
pub fn h2spec() -> Command {
    program(&H2SPEC)
}

fn program(program: &'static NativeDriver) -> Command {
    let folder = clients().join(program.folder);
    program.built.get_or_init(|| {
        require(program.what, program.tools);
        let sources: Vec<_> = program.sources.iter().map(|&it| it.to_owned()).collect();
        build(&folder, &[program.output.to_owned()], &sources, |folder| {
            run(Command::new(program.tools[0]).args(program.build).current_dir(folder));
        });
    });
    Command::new(folder.join(program.output))
}

fn clients() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients")
}

/// Fails the test unless all of these tools are installed.
pub fn require(what: &str, tools: &[&str]) {
    let missing: Vec<_> = tools.iter().filter(|tool| !is_installed(tool)).collect();
    assert!(
        missing.is_empty(),
        "cannot test {what}: {missing:?} is not installed; `.ci/run compat` and `.ci/run system` install what they need"
    );
}

/// Fails the test unless it runs as root.
pub fn require_root(what: &str) {
    assert!(
        rustix::process::geteuid().is_root(),
        "cannot test {what} without root: run `.ci/run system` as root"
    );
}

fn is_installed(tool: &str) -> bool {
    let args: &[&str] = match tool {
        "go" | "helm" => &["version"],
        "stunnel" => &["-version"],
        // `pkg-config` is needed only to find OpenSSL.
        "pkg-config" => &["--exists", "openssl"],
        _ => &["--version"],
    };
    let result = Command::new(tool)
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    result.is_ok_and(|status| status.success())
}

/// Runs `make` unless all outputs exist and were built from the current sources.
fn build(folder: &Path, outputs: &[String], sources: &[String], make: impl FnOnce(&Path)) {
    let lock = File::create(folder.join(".lock")).expect("the folder of a driver is writable");
    lock.lock().expect("a file can be locked");
    // One directory can have several builds, so the stamp is named after the output.
    let stamp_file = folder.join(format!("{}.built", outputs[0]));
    let stamp = stamp(folder, sources);
    let same = fs::read_to_string(&stamp_file).is_ok_and(|made| made == stamp);
    if !same || outputs.iter().any(|output| !folder.join(output).exists()) {
        make(folder);
        fs::write(&stamp_file, stamp).expect("the folder of a driver is writable");
    }
}

fn stamp(folder: &Path, sources: &[String]) -> String {
    let mut files = BTreeSet::new();
    sources.iter().for_each(|source| collect(&folder.join(source), &mut files));
    let mut hasher = DefaultHasher::new();
    for file in files {
        file.hash(&mut hasher);
        fs::read(&file).expect("a source of a driver").hash(&mut hasher);
    }
    format!("{:016x}", hasher.finish())
}

fn collect(path: &Path, files: &mut BTreeSet<PathBuf>) {
    if path.is_file() {
        files.insert(path.to_owned());
    } else if path.file_name().is_some_and(|name| name != "target") {
        let entries =
            fs::read_dir(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        entries.filter_map(Result::ok).for_each(|entry| collect(&entry.path(), files));
    }
}

/// Runs a build command, and fails the test with its output unless it succeeds.
pub fn run(command: &mut Command) {
    let output = command
        .stdin(Stdio::null())
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{command:?}: {}\n{}\n{}",
        output.status,
        text(&output.stdout),
        text(&output.stderr)
    );
}

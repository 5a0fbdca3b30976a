//! Builds the container image from its Dockerfile with the binary under test, and runs it with the
//! documented flags.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::drivers::{require, require_root, run};
use crate::network::enter_namespace;
use crate::program::binary;
use crate::{WAIT_TIMEOUT, eventually};

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// The container documentation explains each flag. The ulimits are explicit because some hosts
/// cannot grant the engine's defaults.
const FLAGS: &str = "--network none --cap-drop ALL --read-only --read-only-tmpfs=false --security-opt no-new-privileges \
    --ulimit nofile=16384:16384 --ulimit nproc=4096:4096 --volume data:/var/lib/rollcall --env ROLLCALL__ACCESS__OPEN=bolt,nacos";
const BOLT_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9600);

/// An image and a volume for its containers, in a private Podman store.
#[derive(Debug)]
pub struct Image(TempDir);

impl Image {
    pub fn build() -> Self {
        // `runc` supports every cgroup version.
        require("the container image", &["podman", "runc"]);
        require_root("the container image");
        let image = Self(tempfile::tempdir().expect("a temporary folder"));
        // Stand in for the output of the Dockerfile's build stage.
        let made = image.0.path().join("made");
        let files = Path::new(PROJECT).join("tuning/container/files");
        run(Command::new(files).args([binary(), made.as_path()]));
        let file = format!("{PROJECT}/tuning/container/Dockerfile");
        image.podman(&format!(
            "build --format docker --build-context build={} --file {file} --tag rollcall {PROJECT}",
            made.display()
        ));
        image
    }

    /// Starts a container with the seccomp profile that allows io_uring. The calling thread joins
    /// its network namespace until it is dropped.
    pub fn run(&self) -> Container<'_> {
        self.run_with(&format!("--security-opt seccomp={PROJECT}/tuning/container/seccomp.json"))
    }

    /// Like [`Self::run`], with the engine's default profile, which refuses io_uring.
    pub fn run_with_default_profile(&self) -> Container<'_> {
        self.run_with("")
    }

    fn run_with(&self, flags: &str) -> Container<'_> {
        self.podman(&format!("run --detach --name rollcall {FLAGS} {flags} rollcall"));
        let process = self.podman("inspect --format {{.State.Pid}} rollcall");
        let original_namespace =
            File::open("/proc/thread-self/ns/net").expect("a network namespace");
        let network = File::open(format!("/proc/{process}/ns/net"));
        enter_namespace(&network.unwrap_or_else(|_| panic!("{}", self.podman("logs rollcall"))));
        let container = Container { image: self, process, original_namespace };
        eventually("the node serves", || TcpStream::connect(BOLT_ADDRESS).is_ok());
        container
    }

    /// Runs the engine, which must succeed, and returns its output.
    pub fn podman(&self, args: &str) -> String {
        self.try_podman(args).unwrap_or_else(|why| panic!("podman {args}: {why}"))
    }

    /// The last lines that a container has logged.
    pub fn logs(&self, container: &str) -> String {
        let logs = self.engine().args(["logs", "--tail", "40", container]).output();
        logs.map_or_else(|error| error.to_string(), |it| String::from_utf8_lossy(&it.stderr).into())
    }

    fn engine(&self) -> Command {
        let mut podman = Command::new("podman");
        podman.args(["--runtime", "runc", "--cgroup-manager", "cgroupfs"]);
        for (flag, folder) in [("--root", "store"), ("--runroot", "state")] {
            podman.arg(flag).arg(self.0.path().join(folder));
        }
        podman
    }

    /// Runs the engine, and returns its output or its error message.
    pub fn try_podman(&self, args: &str) -> Result<String, String> {
        let output = self.engine().args(args.split_whitespace()).output();
        let output = output.map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(text(&output.stderr)),
        }
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        let _ = self.try_podman("rm --all --force --time 0");
        // The overlay storage driver leaves its directory mounted.
        let store = self.0.path().join("store/overlay");
        let _ = Command::new("umount").arg(store).output();
    }
}

/// A running container. It is removed when dropped.
#[derive(Debug)]
pub struct Container<'a> {
    image: &'a Image,
    /// The server's process ID on the host.
    process: String,
    /// The thread's original network namespace.
    original_namespace: File,
}

impl Container<'_> {
    /// Returns a field of the server's `/proc/<pid>/status`.
    pub fn status(&self, name: &str) -> String {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process));
        let status = status.expect("it runs");
        let mut lines = status.lines().filter_map(|line| line.split_once(":\t"));
        let line = lines.find(|(key, _)| *key == name);
        line.expect("a process status field").1.to_owned()
    }

    /// Whether the root file system is mounted read-only.
    pub fn is_read_only(&self) -> bool {
        let mounts = fs::read_to_string(format!("/proc/{}/mounts", self.process));
        let mounts = mounts.expect("it runs");
        let root = mounts.lines().find(|line| line.split(' ').nth(1) == Some("/"));
        root.is_some_and(|line| line.contains(" ro,"))
    }

    /// Stops the container through the engine and returns its exit code.
    pub fn stop(self) -> String {
        let timeout_secs = WAIT_TIMEOUT.as_secs();
        self.image.podman(&format!("stop --time {timeout_secs} rollcall"));
        self.image.podman("inspect --format {{.State.ExitCode}} rollcall")
    }
}

impl Drop for Container<'_> {
    fn drop(&mut self) {
        enter_namespace(&self.original_namespace);
        let _ = self.image.try_podman("rm --force rollcall");
    }
}

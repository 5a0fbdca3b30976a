//! The image for containers as its Dockerfile makes it, of what this test has built, and run with the flags that its page names.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::drivers::{require, require_root, run};
use crate::network::enter;
use crate::program::binary;
use crate::{PATIENCE, eventually};

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Its page says what each buys. The engine's own limits are more than every host lets it give.
const FLAGS: &str = "--network none --cap-drop ALL --read-only --read-only-tmpfs=false --security-opt no-new-privileges \
    --ulimit nofile=16384:16384 --ulimit nproc=4096:4096 --volume data:/var/lib/rollcall --env ROLLCALL__ACCESS__OPEN=bolt,nacos";
const CLIENTS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9600);

/// One image, with a volume for its containers, and an engine that knows nothing else.
#[derive(Debug)]
pub struct Image(TempDir);

impl Image {
    /// Builds the image.
    pub fn built() -> Self {
        // `runc` takes control groups of any version.
        require("the container image", &["podman", "runc"]);
        require_root("the container image");
        let image = Self(tempfile::tempdir().expect("a temporary folder"));
        // What the stage before makes of a build of its own.
        let made = image.0.path().join("made");
        let files = Path::new(PROJECT).join("tuning/container/files");
        run(Command::new(files).args([binary(), made.as_path()]));
        let file = format!("{PROJECT}/tuning/container/Dockerfile");
        image.podman(&format!(
            "build --build-context build={} --file {file} --tag rollcall {PROJECT}",
            made.display()
        ));
        image
    }

    /// A container with the seccomp profile that allows io_uring. The thread is in its network until it ends.
    pub fn run(&self) -> Container<'_> {
        self.run_with(&format!(
            "--security-opt seccomp={PROJECT}/tuning/container/seccomp.json"
        ))
    }

    /// The same with the engine's default profile, which refuses io_uring.
    pub fn run_with_default_profile(&self) -> Container<'_> {
        self.run_with("")
    }

    fn run_with(&self, flags: &str) -> Container<'_> {
        self.podman(&format!(
            "run --detach --name rollcall {FLAGS} {flags} rollcall"
        ));
        let process = self.podman("inspect --format {{.State.Pid}} rollcall");
        let home = File::open("/proc/thread-self/ns/net").expect("a thread is in a network");
        let network = File::open(format!("/proc/{process}/ns/net"));
        enter(&network.unwrap_or_else(|_| panic!("{}", self.podman("logs rollcall"))));
        let container = Container {
            image: self,
            process,
            home,
        };
        eventually("it serves", || TcpStream::connect(CLIENTS).is_ok());
        container
    }

    fn podman(&self, words: &str) -> String {
        self.ask(words)
            .unwrap_or_else(|why| panic!("podman {words}: {why}"))
    }

    fn ask(&self, words: &str) -> Result<String, String> {
        let mut podman = Command::new("podman");
        podman.args(["--runtime", "runc", "--cgroup-manager", "cgroupfs"]);
        for (flag, folder) in [("--root", "store"), ("--runroot", "state")] {
            podman.arg(flag).arg(self.0.path().join(folder));
        }
        let said = podman.args(words.split_whitespace()).output();
        let said = said.map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        match said.status.success() {
            true => Ok(text(&said.stdout)),
            false => Err(text(&said.stderr)),
        }
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        let _ = self.ask("rm --all --force");
        // Where a file system lies over others, its folder stays mounted.
        let store = self.0.path().join("store/overlay");
        let _ = Command::new("umount").arg(store).output();
    }
}

/// One container, which ends with the test.
#[derive(Debug)]
pub struct Container<'a> {
    image: &'a Image,
    /// The program, as the test's host knows it.
    process: String,
    /// Where the thread was before.
    home: File,
}

impl Container<'_> {
    /// What the kernel says of the program: a line of its status.
    pub fn status(&self, name: &str) -> String {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process));
        let status = status.expect("it runs");
        let mut lines = status.lines().filter_map(|line| line.split_once(":\t"));
        let line = lines.find(|(key, _)| *key == name);
        line.expect("every process has that").1.to_owned()
    }

    /// Whether anything can be written to beside its volume.
    pub fn is_read_only(&self) -> bool {
        let mounts = fs::read_to_string(format!("/proc/{}/mounts", self.process));
        let mounts = mounts.expect("it runs");
        let root = mounts
            .lines()
            .find(|line| line.split(' ').nth(1) == Some("/"));
        root.is_some_and(|line| line.contains(" ro,"))
    }

    /// Ends it as engines do, and tells its exit code.
    pub fn stop(self) -> String {
        let patience = PATIENCE.as_secs();
        self.image
            .podman(&format!("stop --time {patience} rollcall"));
        self.image
            .podman("inspect --format {{.State.ExitCode}} rollcall")
    }
}

impl Drop for Container<'_> {
    fn drop(&mut self) {
        enter(&self.home);
        let _ = self.image.ask("rm --force rollcall");
    }
}

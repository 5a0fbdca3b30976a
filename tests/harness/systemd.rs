//! A disposable container with its own systemd and network, which runs Rollcall's unit as
//! installed. All its writes are discarded with it.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::WAIT_TIMEOUT;
use crate::drivers::require_root;
use crate::network::enter_namespace;
use crate::overlay_root::OverlayRoot;
use crate::program::binary;

const TOOL: &str = "systemd-nspawn";
const UNIT: &str = include_str!("../../tuning/systemd/rollcall.service");
/// `/usr` is shared with the host and read-only, so this override runs the binary from another
/// path.
const EXEC_OVERRIDE: &str = "[Service]\nExecStart=\nExecStart=/opt/rollcall serve\n";

/// A booted container. The creating thread is in its network namespace.
#[derive(Debug)]
pub struct SystemdHost {
    container: Child,
    /// The host's process ID of the container's init process.
    init: u32,
    /// The thread's original network namespace.
    original_namespace: File,
    /// The writable root file system, if the container needs more than the host's `/usr`.
    _root: Option<OverlayRoot>,
}

impl SystemdHost {
    /// Boots a container with the unit `rollcall` installed but not started.
    pub fn boot() -> Self {
        let host = Self::booted(|| Self::try_to_boot(None));
        host.install();
        host
    }

    /// Boots a container without the unit, on a writable root in which packages can be installed.
    pub fn boot_on_overlay() -> Self {
        let host = Self::booted(|| Self::try_to_boot(Some(OverlayRoot::new()?)));
        // Container images have a policy that keeps installed services from starting.
        let _ = host.run("rm", &["-f", "/usr/sbin/policy-rc.d"]);
        host
    }

    fn booted(boot: impl FnOnce() -> Result<Self, String>) -> Self {
        require_root("the systemd unit");
        boot().unwrap_or_else(|why| panic!("cannot boot a systemd container: {why}"))
    }

    fn try_to_boot(root: Option<OverlayRoot>) -> Result<Self, String> {
        let name = format!("rollcall-test-{}", std::process::id());
        let program = format!("--bind-ro={}:/opt/rollcall", binary().display());
        let mut command = Command::new(TOOL);
        match &root {
            None => command.args(["--directory=/", "--volatile=yes"]),
            Some(root) => command.arg("--directory").arg(root.path()),
        };
        command.args(["--private-network", "--register=no"]);
        command.args(["--keep-unit", "--console=pipe"]);
        command.args([format!("--machine={name}"), program]);
        command.args(["--boot", "systemd.unit=basic.target"]);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let container = command.stderr(Stdio::null()).spawn();
        let container = container.map_err(|error| format!("{TOOL}: {error}"))?;
        let original_namespace =
            File::open("/proc/thread-self/ns/net").expect("a network namespace");
        let mut host = Self { container, init: 0, original_namespace, _root: root };
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !host.is_up() {
            if let Ok(Some(status)) = host.container.try_wait() {
                return Err(format!("{TOOL} ended with {status}"));
            }
            if Instant::now() > deadline {
                return Err(format!("{TOOL} has booted nothing after {WAIT_TIMEOUT:?}"));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        host.enter(format!("/proc/{}/ns/net", host.init));
        Ok(host)
    }

    fn is_up(&mut self) -> bool {
        let Some(init) = child_of(self.container.id()) else {
            return false;
        };
        self.init = init;
        self.systemctl("is-active basic.target").is_ok()
    }

    fn install(&self) {
        let units = "/etc/systemd/system";
        self.write(&format!("{units}/rollcall.service"), UNIT);
        self.write(&format!("{units}/rollcall.service.d/test.conf"), EXEC_OVERRIDE);
        // The network is provided from outside, so networkd would wait for it in vain.
        let online = self.path(&format!("{units}/systemd-networkd-wait-online.service"));
        symlink("/dev/null", online).expect("container setup");
        self.systemctl("daemon-reload").expect("systemd reloads");
    }

    /// Installs a Debian package, or upgrades to it. Needs [`Self::boot_on_overlay`].
    pub fn install_package(&self, package: &Path) {
        fs::copy(package, self.path("/tmp/package.deb")).expect("room for the package");
        let installed = self.run("dpkg", &["--install", "/tmp/package.deb"]);
        installed.expect("the package installs");
    }

    /// Runs commands from the documentation as root, for whom `sudo` is not needed.
    pub fn shell(&self, script: &str) -> Result<String, String> {
        let script = format!("sudo() {{ \"$@\"; }}\n{script}");
        // systemctl waits without a limit for a node that waits for its cluster.
        let limit = WAIT_TIMEOUT.as_secs().to_string();
        self.run("timeout", &[&limit, "bash", "-e", "-o", "pipefail", "-c", &script])
    }

    /// Writes a file in the container that only root can read.
    pub fn write(&self, path: &str, text: &str) {
        let path = self.path(path);
        let folder = path.parent().expect("a parent folder");
        fs::create_dir_all(folder).expect("container setup");
        let _ = fs::remove_file(&path);
        let mut options = OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o600).open(path);
        let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
        written.expect("container setup");
    }

    /// The host's path to a file in the container.
    pub fn path(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.init))
    }

    /// Runs `systemctl` in the container. Returns its standard output, or its standard error on
    /// failure.
    pub fn systemctl(&self, args: &str) -> Result<String, String> {
        let args: Vec<_> = args.split(' ').collect();
        self.run("systemctl", &args)
    }

    /// Runs a program in the container. Returns its standard output, or its standard error on
    /// failure.
    pub fn run(&self, program: &str, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.init.to_string()]);
        command.args(["--mount", "--uts", "--ipc", "--net", "--pid"]);
        let output = command.arg(program).args(args).output();
        let output = output.expect("util-linux is installed");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(text(&output.stderr)),
        }
    }

    /// A property of the unit `rollcall`.
    pub fn property(&self, name: &str) -> String {
        self.property_of("rollcall", name)
    }

    /// A property of any unit.
    pub fn property_of(&self, unit: &str, name: &str) -> String {
        let args = format!("show {unit} --value --property={name}");
        let value = self.systemctl(&args).expect("a property");
        value.trim().to_owned()
    }

    fn enter(&self, network: impl AsRef<Path>) {
        let network = File::open(network).expect("a network namespace");
        enter_namespace(&network);
    }
}

impl Drop for SystemdHost {
    fn drop(&mut self) {
        enter_namespace(&self.original_namespace);
        if self.init != 0 {
            // Killing init ends all processes in the container, and then the container itself.
            let _ = Command::new("kill").args(["-KILL", &self.init.to_string()]).status();
        } else {
            let _ = self.container.kill();
        }
        let _ = self.container.wait();
    }
}

/// Finds a child process of `parent`.
fn child_of(parent: u32) -> Option<u32> {
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let mut ids = processes.filter_map(|it| it.file_name().to_str()?.parse().ok());
    ids.find(|id: &u32| {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        // The command name may contain spaces. The state and the parent ID follow it.
        let behind = stat.rsplit(')').next().unwrap_or_default();
        behind.split_whitespace().nth(1) == Some(&parent.to_string())
    })
}

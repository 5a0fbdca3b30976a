//! The child processes of the demo, which get no settings that are meant for another registry.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use data_encoding::HEXLOWER;
use rollcall_io::host::random_bytes;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

/// The variables that describe this host, and not a registry.
const INHERITED: [&str; 3] =
    ["ROLLCALL__NODE__CORES", "ROLLCALL__NODE__RUNTIME", "ROLLCALL__NODE__TRANSPORT"];
/// The access policy, without which a node does not start on a network address.
const OPEN: &str = "ROLLCALL__ACCESS__OPEN";

/// A child process that is terminated when dropped.
pub(super) struct Process(pub(super) Child);

impl Drop for Process {
    fn drop(&mut self) {
        // The id of a process that has exited may belong to another.
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
            let _ = self.0.wait();
        }
    }
}

/// This program with these arguments, and without input or output.
pub(super) fn rollcall(words: &[&str]) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(words).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("ROLLCALL_") && !INHERITED.contains(&&*text) {
            command.env_remove(&name);
        }
    }
    Ok(command)
}

pub(super) struct DemoNodes {
    nodes: Vec<(Ipv4Addr, Process)>,
    /// The admin token. A browser needs it, and commands on this host do not.
    pub(super) token: String,
    folder: TempDir,
}

impl DemoNodes {
    pub(super) fn start(addresses: &[Ipv4Addr]) -> io::Result<Self> {
        let mut started =
            Self { nodes: Vec::new(), token: random_secret(), folder: tempfile::tempdir()? };
        let all = Vec::from_iter(addresses.iter().map(Ipv4Addr::to_string)).join(",");
        let secret = random_secret();
        for &address in addresses {
            let at = address.to_string();
            let mut node =
                rollcall(&["serve", "--bind", &at, "--drain-ms", "0", "--log-format", "json"])?;
            node.arg("--data-dir").arg(started.folder.path().join(&at));
            node.env("ROLLCALL__ADMIN__TOKEN", &started.token);
            node.env("ROLLCALL__ADMIN__TRUST_LOOPBACK", "true");
            if !address.is_loopback() {
                node.envs(std::env::var_os(OPEN).map(|it| (OPEN, it)));
            }
            if addresses.len() > 1 {
                // The nodes share one machine, so each gets one core.
                node.args([
                    "--cluster",
                    "demo",
                    "--meta",
                    &all,
                    "--node-name",
                    &at,
                    "--cores",
                    "1",
                ]);
                node.env("ROLLCALL__CLUSTER__SECRET", &secret);
            }
            node.stderr(File::create(started.log_file(address))?);
            started.nodes.push((address, Process(node.spawn()?)));
        }
        Ok(started)
    }

    /// Whether every node has logged that it is ready. Until then, another process may have its ports.
    pub(super) fn have_started(&self) -> bool {
        let is_ready = |line: &str| {
            serde_json::from_str::<Value>(line).is_ok_and(|it| it["message"] == "ready")
        };
        self.nodes.iter().all(|(address, _)| self.log(*address).lines().any(is_ready))
    }

    /// Fails if one of the first `count` nodes has exited.
    pub(super) fn check_running(&mut self, count: usize) -> Result<(), String> {
        let mut nodes = self.nodes.iter_mut().take(count);
        let exited = nodes.find_map(|(address, node)| Some((*address, node.0.try_wait().ok()??)));
        let Some((address, status)) = exited else {
            return Ok(());
        };
        let log = self.log(address);
        let error = log.lines().rev().find_map(|it| it.strip_prefix("rollcall: "));
        Err(format!("the node at {address} exited: {}", error.unwrap_or(&status.to_string())))
    }

    fn log_file(&self, address: Ipv4Addr) -> PathBuf {
        self.folder.path().join(format!("{address}.log"))
    }

    fn log(&self, address: Ipv4Addr) -> String {
        fs::read_to_string(self.log_file(address)).unwrap_or_default()
    }
}

fn random_secret() -> String {
    HEXLOWER.encode(&random_bytes::<16>())
}

//! Certificates as the product makes them, and the ways by which published clients speak TLS.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;

use crate::drivers::{require, scanner};
use crate::program::{Addresses, binary};
use crate::{Client, Options, Published, Rollcall};

/// Where tunnels listen: another host to whoever asks by it.
const TUNNEL: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// What `rollcall tls` has made for one node and its clients.
#[derive(Debug)]
pub struct Certificates {
    folder: TempDir,
}

impl Certificates {
    /// Those of a node alone.
    pub fn new() -> Self {
        Self::of("tests")
    }

    /// Those of the cluster of this name.
    pub fn of(cluster: &str) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let made = Self { folder };
        let hosts = ["--name", cluster, "--hosts", "localhost,127.0.0.1"];
        made.order("init", &hosts);
        made
    }

    /// Makes more of them, or has one count no more.
    pub fn order(&self, what: &str, more: &[&str]) {
        let mut command = Command::new(binary());
        command.args(["tls", what]).args(more);
        let done = command.arg("--folder").arg(self.folder.path()).output();
        let done = done.expect("the program runs");
        assert!(done.status.success(), "{done:?}");
    }

    /// One of the files.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        self.file(name).display().to_string()
    }

    /// A node that shows its own and wants those of its clients.
    pub fn on(&self, options: Options) -> Options {
        options
            .set("tls.certificate", self.text("node.pem"))
            .set("tls.key", self.text("node.key"))
            .set("tls.client_authority", self.text("clients-ca.pem"))
    }

    /// A node that shows others the certificate of this name.
    pub fn among_nodes(&self, name: &str, options: Options) -> Options {
        options
            .set("tls.certificate", self.text(&format!("{name}.pem")))
            .set("tls.key", self.text(&format!("{name}.key")))
            .set("tls.authority", self.text("nodes-ca.pem"))
    }

    /// What `rollcall` prints and ends with as an operator who has the certificate of this name.
    pub fn operate(&self, name: &str, command: &[&str], node: SocketAddr) -> Output {
        let variable = |key: &str| format!("ROLLCALL__TLS__{key}");
        let mut rollcall = Command::new(binary());
        rollcall
            .args(command)
            .args(["--http", &format!("https://{node}")])
            .env(variable("AUTHORITY"), self.text("nodes-ca.pem"))
            .env(variable("CERTIFICATE"), self.text(&format!("{name}.pem")))
            .env(variable("KEY"), self.text(&format!("{name}.key")));
        rollcall.output().expect("the program runs")
    }

    /// What a scanner says of the TLS that these ports speak with whoever has a certificate, measured by what Mozilla advises for servers.
    pub fn scan(&self, ports: &[SocketAddr]) -> Output {
        crate::cpu::claim();
        let mut scan = scanner();
        scan.args(["--mozilla_config", "intermediate", "--certinfo_ca_file"]);
        scan.arg(self.file("nodes-ca.pem"));
        scan.arg("--cert").arg(self.file("client.pem"));
        scan.arg("--key").arg(self.file("client.key"));
        scan.args(ports.iter().map(SocketAddr::to_string));
        scan.output().expect("the program runs")
    }

    /// Starts a client of Nacos that speaks TLS by itself, and connects it.
    pub fn client(&self, kind: Published, node: &Rollcall) -> Client {
        let settings = [
            ("enable", "true".to_owned()),
            ("mutualAuth", "true".to_owned()),
            ("trustAll", "false".to_owned()),
        ];
        let files = [
            ("trustCollectionChainPath", self.text("nodes-ca.pem")),
            ("certChainFile", self.text("client.pem")),
            ("certPrivateKey", self.text("client.key")),
        ];
        // To Java a path leads into its archives.
        let urls = files
            .clone()
            .map(|(key, file)| (key, format!("file:{file}")));
        let of_java = settings.iter().chain(&urls);
        let of_java = of_java
            .map(|(key, value)| format!("-Dnacos.remote.client.rpc.tls.{key}={value}"))
            .collect::<Vec<_>>();
        let others = settings.iter().chain(&files);
        let others = others
            .map(|(key, value)| (format!("nacos_remote_client_rpc_tls_{key}"), value.clone()));
        let java = ("JAVA_TOOL_OPTIONS".to_owned(), of_java.join(" "));
        let mut client = Client::told(kind, others.chain([java]));
        client.connect(node.nacos(), "DEFAULT_ZONE", None);
        client
    }
}

impl Default for Certificates {
    fn default() -> Self {
        Self::new()
    }
}

/// A `stunnel` that speaks TLS for the clients of SOFARegistry, as one on their own host does; ends with the test.
#[derive(Debug)]
pub struct Tunnel {
    process: Child,
    /// Where a client asks for servers.
    pub endpoint: SocketAddr,
}

impl Tunnel {
    /// One to a node. The ports are those of the node.
    pub fn to(node: &Addresses, certificates: &Certificates) -> Self {
        require("the TLS tunnel", &["stunnel"]);
        let services = [("discovery", node.session), ("clients", node.bolt)];
        let services = services.map(|(name, node)| {
            let here = SocketAddr::from((TUNNEL, node.port()));
            format!(
                "[{name}]\naccept = {here}\nconnect = {node}\ncheckIP = {}\n",
                node.ip()
            )
        });
        let settings = format!(
            "foreground = yes\npid =\nclient = yes\nverifyChain = yes\nCAfile = {}\ncert = {}\nkey = {}\n{}",
            certificates.text("nodes-ca.pem"),
            certificates.text("client.pem"),
            certificates.text("client.key"),
            services.concat(),
        );
        let file = certificates.file("stunnel.conf");
        fs::write(&file, settings).expect("a file of ours");
        let mut process = Command::new("stunnel")
            .arg(file)
            .stdin(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it was there a moment ago");
        let mut said = BufReader::new(process.stderr.take().expect("it was piped")).lines();
        let is_ready =
            said.any(|line| line.is_ok_and(|line| line.contains("Configuration successful")));
        assert!(is_ready, "the tunnel did not start");
        // It goes on to say what it does.
        std::thread::spawn(move || said.for_each(drop));
        let endpoint = SocketAddr::from((TUNNEL, node.session.port()));
        Self { process, endpoint }
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

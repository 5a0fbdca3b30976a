//! Follows the applications' Bolt and gRPC connections in the kernel's socket table, which does not depend on an overloaded node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::process::Command;

use rollcall_tests::releases::stdout;

use super::Violation;
use super::application::Application;

const SERVER_PORTS: [u16; 2] = [9600, 9848];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SdkSocket {
    client: SocketAddr,
    server: SocketAddr,
}

/// The connections of each application at the last check.
pub(crate) struct SdkSockets(BTreeMap<&'static str, BTreeSet<SdkSocket>>);

impl SdkSockets {
    pub(crate) fn of(applications: &[Application]) -> Self {
        let table = stdout(Command::new("ss").args(["-Htnp", "state", "established"]));
        let mut sockets = BTreeMap::new();
        for application in applications {
            let owner = format!("pid={},", application.pid());
            let rows = table.lines().filter(|it| it.contains(&owner));
            sockets.insert(application.sdk.name, rows.filter_map(parse_row).collect());
        }
        Self(sockets)
    }

    /// Whether an application has a connection to a node.
    pub(crate) fn is_connected(&self, name: &str, ip: IpAddr) -> bool {
        self.0.get(name).into_iter().flatten().any(|it| it.server.ip().to_canonical() == ip)
    }

    /// Lets the connections to a node end.
    pub(crate) fn excuse_node(&mut self, ip: IpAddr) {
        for (name, sockets) in &mut self.0 {
            let before = sockets.len();
            sockets.retain(|it| it.server.ip().to_canonical() != ip);
            if sockets.len() < before {
                println!("{name} keeps {} of its {before} connections", sockets.len());
            }
        }
    }

    /// Checks that each application is connected, and has kept the connections of the last check.
    pub(crate) fn check(&mut self, applications: &[Application]) -> Vec<Violation> {
        let previous = std::mem::replace(self, Self::of(applications));
        let mut violations = Vec::new();
        for sdk in applications.iter().map(|it| it.sdk).filter(|it| it.stays_connected()) {
            let current = &self.0[sdk.name];
            if current.is_empty() {
                violations.push(Violation::new(sdk, "is not connected", "no Bolt or gRPC socket"));
            }
            for SdkSocket { client, server } in previous.0[sdk.name].difference(current) {
                violations.push(Violation::new(
                    sdk,
                    "lost a connection to a living node",
                    format!("{client} to {server}"),
                ));
            }
        }
        violations
    }
}

fn parse_row(row: &str) -> Option<SdkSocket> {
    let mut addresses = row.split_whitespace().filter_map(|it| it.parse::<SocketAddr>().ok());
    let (client, server) = (addresses.next()?, addresses.next()?);
    SERVER_PORTS.contains(&server.port()).then_some(SdkSocket { client, server })
}

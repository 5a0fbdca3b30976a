//! The nodes of a cluster, as Nacos lists its members.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::ToolApi;

/// The states that a request may name.
pub const MEMBER_STATES: [&str; 5] = ["STARTING", "UP", "SUSPICIOUS", "DOWN", "ISOLATION"];

/// A node that serves Nacos clients, or that is down.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NacosMember {
    /// Its name, unless it is standalone.
    pub name: Option<String>,
    /// Its host, with brackets if it is an IPv6 address.
    pub host: String,
    /// Its Nacos HTTP port, if that is known.
    pub port: Option<u16>,
    /// One of [`MEMBER_STATES`].
    pub state: &'static str,
    /// Its zone, unless it is down.
    pub zone: Option<String>,
    /// Its Rollcall version, unless it is down.
    pub version: Option<String>,
    /// Whether it is the node that answers.
    pub is_self: bool,
}

impl NacosMember {
    /// `host:port`, or the host alone if the port is unknown.
    pub fn address(&self) -> String {
        match self.port {
            Some(port) => format!("{}:{port}", self.host),
            None => self.host.clone(),
        }
    }

    /// An entry of the list of members. Nacos writes an unknown port as -1.
    pub fn entry(&self, api: ToolApi) -> Value {
        json!({
            "ip": self.host,
            "port": self.port.map_or(-1, i32::from),
            "state": self.state,
            "address": self.address(),
            "extendInfo": {
                "name": self.name,
                "site": self.zone,
                "version": api.nacos_version(),
                "rollcallVersion": self.version,
            },
        })
    }
}

/// Gives the members that did not report a port the one that all others use, unless some share a
/// host and so cannot share a port.
pub fn infer_ports(members: &mut [NacosMember]) {
    let ports: BTreeSet<_> = members.iter().filter_map(|it| it.port).collect();
    let hosts: BTreeSet<_> = members.iter().map(|it| &it.host).collect();
    if ports.len() == 1 && hosts.len() == members.len() {
        for member in members {
            member.port = ports.first().copied();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_inferred_only_if_all_nodes_can_have_the_same() {
        let last_port = |nodes: [(&str, Option<u16>); 3]| {
            let mut members = nodes.map(|(host, port)| NacosMember {
                host: host.to_owned(),
                port,
                ..NacosMember::default()
            });
            infer_ports(&mut members);
            members[2].port
        };

        assert_eq!(last_port([("a", Some(1)), ("b", Some(1)), ("c", None)]), Some(1));
        assert_eq!(last_port([("a", Some(1)), ("b", Some(2)), ("c", None)]), None);
        assert_eq!(last_port([("a", Some(1)), ("b", Some(1)), ("a", None)]), None);
    }
}

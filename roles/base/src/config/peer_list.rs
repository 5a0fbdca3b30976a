//! Derives a node's place in its cluster from the list of meta nodes, so that all containers of a
//! cluster can have the same settings.
//!
//! Each rule applies only to settings that would otherwise be refused.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use rollcall_io::host::interfaces::all_addresses;
use rollcall_protocol::message;

use super::Config;
use super::advertise::Advertise;
use super::cluster::LINK_PORT;
use super::listen::Listen;
use super::settings::RawSettings;

impl Config {
    pub(super) fn derive_from_peer_list(&mut self, settings: &mut RawSettings) {
        let clients = self.session.listen.first().ip();
        let is_default = self.node.bind.is_none() && !settings.was_set("cluster", "listen");
        if is_default && clients.is_unspecified() && self.cluster.leaves_this_host() {
            self.cluster.listen = Listen::At(SocketAddr::new(clients, LINK_PORT));
            if self.access.open.is_none() && !settings.is_for_command {
                self.access.open = Some(Default::default());
                settings.warn(
                    message!("open_not_set", "[access] open is not set, so every client needs an access key: set open = [\"bolt\", \"nacos\"] (ROLLCALL__ACCESS__OPEN=bolt,nacos) to allow all clients, or open = [] to confirm"),
                );
            }
        }
        let is_wildcard = self.cluster.listen.first().ip().is_unspecified();
        if is_wildcard && self.cluster.advertise.is_none() && self.node.roles.meta {
            self.cluster.advertise = self.own_entry(settings);
        }
        let cluster = &self.cluster;
        let has_address = !is_wildcard || cluster.advertise.is_some();
        if self.node.has_auto_roles && cluster.is_enabled() && has_address {
            self.node.roles.meta = cluster.meta.iter().any(|it| cluster.is_this_node(it));
        }
    }

    /// The entry with this node's name, or else the one with an address of this host. The name
    /// comes first, because DNS may not know a new container yet.
    fn own_entry(&self, settings: &mut RawSettings) -> Option<Advertise> {
        let port = self.cluster.listen.port();
        let entries: Vec<_> =
            self.cluster.meta.iter().filter(|it| it.port() == port).map(|it| &it.0).collect();
        let name = self.node.name();
        let named = only(entries.iter().filter(|it| is_same_host(it.host(), &name)));
        if named.is_some() || settings.is_for_command {
            return named.copied().cloned();
        }
        let (local, mut unresolved) = (all_addresses(), Vec::new());
        let is_local = |entry: &&Advertise| {
            let addresses = (entry.host(), port)
                .to_socket_addrs()
                .map_err(|_| unresolved.push(entry.host().to_owned()));
            addresses.is_ok_and(|mut all| all.any(|it| local.contains(&it.ip())))
        };
        let found: Vec<_> = entries.into_iter().filter(is_local).collect();
        if found.is_empty() && !unresolved.is_empty() {
            settings.unresolved(format!(
                "no entry of [cluster] meta has this node's name ({name}) or one of its addresses, and these names do not resolve: {}; \
                 set [cluster] advertise (--cluster-advertise) to its entry",
                unresolved.join(", ")
            ));
        }
        only(found.into_iter()).cloned()
    }
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// Whether two host names are equal, or one is the other with a domain.
fn is_same_host(entry: &str, name: &str) -> bool {
    let mut labels = entry.split('.').zip(name.split('.'));
    entry.parse::<IpAddr>().is_err() && labels.all(|(one, other)| one.eq_ignore_ascii_case(other))
}

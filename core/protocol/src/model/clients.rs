//! Selects the clients that an admin command applies to.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::model::names::Name;

/// A set of clients, selected by address, application or connection. A client matches if any entry
/// matches it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSelector {
    /// Selects every client at these addresses.
    ips: BTreeSet<IpAddr>,
    /// Selects the clients of these applications at each address.
    apps: BTreeMap<IpAddr, BTreeSet<Name>>,
    /// Selects the connections with these remote addresses.
    peers: BTreeSet<SocketAddr>,
}

impl ClientSelector {
    /// Selects every client at these addresses. IPv4-mapped addresses are normalized.
    pub fn by_addresses(ips: impl IntoIterator<Item = IpAddr>) -> Self {
        ips.into_iter().map(|ip| (ip, None)).collect()
    }

    /// Selects the clients of each application at its address. Several applications may share an
    /// address.
    pub fn by_apps(apps: impl IntoIterator<Item = (IpAddr, Name)>) -> Self {
        let apps = apps.into_iter();
        apps.map(|(ip, app)| (ip, Some(app))).collect()
    }

    /// Selects the connections with these remote addresses. IPv4-mapped addresses are normalized.
    pub fn by_connections(peers: impl IntoIterator<Item = SocketAddr>) -> Self {
        Self { peers: peers.into_iter().map(canonical).collect(), ..Self::default() }
    }

    /// Adds the entries of another selector.
    pub fn add(&mut self, mut others: Self) {
        self.ips.append(&mut others.ips);
        self.peers.append(&mut others.peers);
        for (ip, mut apps) in others.apps {
            self.apps.entry(ip).or_default().append(&mut apps);
        }
    }

    /// Returns whether the client with this connection and application is selected.
    pub fn matches(&self, peer: SocketAddr, app: &str) -> bool {
        let peer = canonical(peer);
        let of_app = || {
            let apps = self.apps.get(&peer.ip());
            apps.is_some_and(|apps| apps.contains(app))
        };
        self.ips.contains(&peer.ip()) || of_app() || self.peers.contains(&peer)
    }

    /// Returns whether the client with this connection could be selected, for some application.
    pub fn may_match(&self, peer: SocketAddr) -> bool {
        let peer = canonical(peer);
        let ip = peer.ip();
        self.ips.contains(&ip) || self.apps.contains_key(&ip) || self.peers.contains(&peer)
    }

    /// Returns whether no client is selected.
    pub fn is_empty(&self) -> bool {
        self.ips.is_empty() && self.apps.is_empty() && self.peers.is_empty()
    }

    /// Returns the number of entries.
    pub fn count(&self) -> usize {
        let apps: usize = self.apps.values().map(BTreeSet::len).sum();
        self.ips.len() + apps + self.peers.len()
    }
}

/// Selects, for each address, all its clients or those of one application.
impl FromIterator<(IpAddr, Option<Name>)> for ClientSelector {
    fn from_iter<I: IntoIterator<Item = (IpAddr, Option<Name>)>>(entries: I) -> Self {
        let mut clients = Self::default();
        for (ip, app) in entries {
            let ip = ip.to_canonical();
            match app {
                None => clients.ips.insert(ip),
                Some(app) => clients.apps.entry(ip).or_default().insert(app),
            };
        }
        clients
    }
}

/// Identifies an IPv4 client of an IPv6 socket by its IPv4 address.
fn canonical(peer: SocketAddr) -> SocketAddr {
    SocketAddr::new(peer.ip().to_canonical(), peer.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn peer(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn an_address_is_the_same_however_it_is_written() {
        let at = ClientSelector::by_addresses([ip("::ffff:10.0.0.1")]);
        let with = ClientSelector::by_connections([peer("10.0.0.1:7")]);
        let of_app = ClientSelector::by_apps([(ip("::ffff:10.0.0.1"), "pay".into())]);

        assert!(at.matches(peer("10.0.0.1:1"), "") && !at.matches(peer("10.0.0.2:1"), ""));
        assert!(
            with.matches(peer("[::ffff:10.0.0.1]:7"), "") && !with.matches(peer("10.0.0.1:8"), "")
        );
        assert!(of_app.matches(peer("10.0.0.1:1"), "pay"));
    }

    #[test]
    fn an_application_matches_only_at_its_address() {
        let pay = ClientSelector::by_apps([(ip("10.0.0.1"), "pay".into())]);

        assert!(!pay.is_empty());
        assert!(pay.matches(peer("10.0.0.1:1"), "pay"));
        assert!(!pay.matches(peer("10.0.0.1:1"), "shop") && !pay.matches(peer("10.0.0.1:1"), ""));
        assert!(!pay.matches(peer("10.0.0.2:1"), "pay"));
    }

    #[test]
    fn a_client_matches_if_any_entry_does() {
        let mut clients = ClientSelector::by_addresses([ip("10.0.0.1")]);
        clients.add(ClientSelector::by_apps([(ip("10.0.0.2"), "pay".into())]));
        clients.add(ClientSelector::by_apps([(ip("10.0.0.2"), "shop".into())]));
        clients.add(ClientSelector::by_connections([peer("10.0.0.3:7")]));

        let fits =
            [("10.0.0.1:1", ""), ("10.0.0.2:1", "pay"), ("10.0.0.2:1", "shop"), ("10.0.0.3:7", "")];
        assert!(fits.iter().all(|(address, app)| clients.matches(peer(address), app)));
        assert!(
            !clients.matches(peer("10.0.0.2:1"), "") && !clients.matches(peer("10.0.0.3:8"), "")
        );
        assert_eq!(clients.count(), 4);
    }
}

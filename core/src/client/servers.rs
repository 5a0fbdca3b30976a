//! The list of known servers, and the choice of the next one.

use std::time::Duration;

use crate::cluster::link::Backoff;

/// The servers that a client may connect to.
#[derive(Clone, Debug, Default)]
pub struct ServerList {
    addresses: Vec<Box<str>>,
    /// The server that was tried last.
    last: Option<Box<str>>,
    backoff: Backoff,
}

impl ServerList {
    /// Replaces the servers, each given as `host:port`. An empty list is ignored.
    pub fn replace(&mut self, servers: impl IntoIterator<Item = Box<str>>) {
        let servers: Vec<_> = servers.into_iter().collect();
        if !servers.is_empty() {
            self.addresses = servers;
        }
    }

    /// Replaces the servers from a discovery response: `host:port;host:port`, where each entry may
    /// have a query string.
    pub fn replace_from_discovery(&mut self, response: &str) {
        let servers = response.split(';').filter_map(|server| {
            let address = server.trim().split('?').next()?;
            let (host, port) = address.rsplit_once(':')?;
            let is_valid = !host.is_empty() && port.parse::<u16>().is_ok();
            is_valid.then(|| address.into())
        });
        self.replace(servers);
    }

    /// Picks a server at random to spread clients, avoiding the last one if possible.
    pub fn next(&mut self, random: u64) -> Option<&str> {
        let addresses = self.addresses.iter().map(|server| &**server);
        let others = addresses.filter(|server| Some(*server) != self.last.as_deref());
        let others: Vec<_> = others.collect();
        let choice = if others.is_empty() {
            self.addresses.first()?
        } else {
            others[(random % others.len() as u64) as usize]
        };
        self.last = Some(choice.into());
        self.last.as_deref()
    }

    /// Returns the delay before the next attempt. It grows until a connection is healthy.
    pub fn retry_delay(&mut self, random: u64) -> Duration {
        self.backoff.next_delay(random)
    }

    /// Resets the backoff after a healthy connection.
    pub fn reset_backoff(&mut self) {
        self.backoff.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_discovery_response_is_parsed_and_garbage_is_ignored() {
        let mut servers = ServerList::default();
        assert_eq!(servers.next(0), None);

        servers.replace_from_discovery("10.0.0.1:9600?weight=3;[::1]:9600;nonsense;:1;host:port\n");
        assert_eq!(
            *servers.addresses,
            ["10.0.0.1:9600", "[::1]:9600"].map(Box::from)
        );

        servers.replace_from_discovery("<html>");
        servers.replace_from_discovery("");
        assert_eq!(servers.addresses.len(), 2);
    }

    #[test]
    fn another_server_is_next_unless_there_is_none() {
        let mut servers = ServerList::default();
        servers.replace_from_discovery("a:1;b:1;c:1");
        let mut last = servers.next(7).map(str::to_owned);
        for random in 0..20 {
            let next = servers.next(random).map(str::to_owned);
            assert_ne!(next, last);
            last = next;
        }
        servers.replace_from_discovery("a:1");
        assert_eq!(
            [0, 1].map(|random| servers.next(random) == Some("a:1")),
            [true; 2]
        );
    }
}

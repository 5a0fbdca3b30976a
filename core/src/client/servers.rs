//! The list of known servers, and the choice of the next one.

use std::time::Duration;

use crate::cluster::link::Backoff;

/// The servers that a client may connect to.
#[derive(Clone, Debug, Default)]
pub struct Servers {
    known: Vec<Box<str>>,
    /// The server that was tried last.
    last: Option<Box<str>>,
    backoff: Backoff,
}

impl Servers {
    /// Replaces the servers, each given as `host:port`. An empty list is ignored.
    pub fn be(&mut self, servers: impl IntoIterator<Item = Box<str>>) {
        let servers: Vec<_> = servers.into_iter().collect();
        if !servers.is_empty() {
            self.known = servers;
        }
    }

    /// Replaces the servers from a discovery response: `host:port;host:port`, where each entry may
    /// have a query string.
    pub fn read(&mut self, told: &str) {
        let servers = told.split(';').filter_map(|server| {
            let address = server.trim().split('?').next()?;
            let (host, port) = address.rsplit_once(':')?;
            let is_one = !host.is_empty() && port.parse::<u16>().is_ok();
            is_one.then(|| address.into())
        });
        self.be(servers);
    }

    /// Picks a server at random to spread clients, avoiding the last one if possible.
    pub fn next(&mut self, random: u64) -> Option<&str> {
        let known = self.known.iter().map(|server| &**server);
        let others = known.filter(|server| Some(*server) != self.last.as_deref());
        let others: Vec<_> = others.collect();
        let choice = if others.is_empty() {
            self.known.first()?
        } else {
            others[(random % others.len() as u64) as usize]
        };
        self.last = Some(choice.into());
        self.last.as_deref()
    }

    /// Returns the delay before the next attempt. It grows until a connection is healthy.
    pub fn pause(&mut self, random: u64) -> Duration {
        self.backoff.pause(random)
    }

    /// Resets the backoff after a healthy connection.
    pub fn be_sound(&mut self) {
        self.backoff.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_tells_is_read_and_nonsense_changes_nothing() {
        let mut servers = Servers::default();
        assert_eq!(servers.next(0), None);

        servers.read("10.0.0.1:9600?weight=3;[::1]:9600;nonsense;:1;host:port\n");
        assert_eq!(
            *servers.known,
            ["10.0.0.1:9600", "[::1]:9600"].map(Box::from)
        );

        servers.read("<html>");
        servers.read("");
        assert_eq!(servers.known.len(), 2);
    }

    #[test]
    fn another_server_is_next_unless_there_is_none() {
        let mut servers = Servers::default();
        servers.read("a:1;b:1;c:1");
        let mut last = servers.next(7).map(str::to_owned);
        for random in 0..20 {
            let next = servers.next(random).map(str::to_owned);
            assert_ne!(next, last);
            last = next;
        }
        servers.read("a:1");
        assert_eq!(
            [0, 1].map(|random| servers.next(random) == Some("a:1")),
            [true; 2]
        );
    }
}

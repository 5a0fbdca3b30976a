//! Stops dialing the addresses that meta nodes have left.
//!
//! `[cluster] meta` is only the way into the cluster. Meta nodes move and are replaced, and the list in a running node does not change.

use std::collections::BTreeSet;

use rollcall_io::links::Links;

/// The addresses of meta nodes that one executor dials.
pub struct MetaDialer {
    links: Links,
    /// The other meta nodes in this node's configuration.
    configured: Vec<String>,
    /// Every address that may be dialed.
    known: BTreeSet<String>,
}

impl MetaDialer {
    /// Starts to dial the configured addresses.
    pub fn start(links: Links, configured: Vec<String>) -> Self {
        let mut dialer = Self { links, configured, known: BTreeSet::new() };
        dialer.update(&BTreeSet::new(), false);
        dialer
    }

    /// Takes the current addresses of the meta nodes, which the caller dials as needed. If they are complete, any other address is released
    /// unless it leads to a node. Otherwise the configured addresses are dialed again.
    pub fn update(&mut self, current: &BTreeSet<String>, is_complete: bool) {
        self.known.extend(current.iter().cloned());
        if !is_complete {
            for address in &self.configured {
                self.links.maintain(address);
                self.known.insert(address.clone());
            }
            return;
        }
        self.known.retain(|address| {
            let is_used = current.contains(address) || self.links.node_at(address).is_some();
            if !is_used {
                self.links.release(address);
            }
            is_used
        });
    }
}

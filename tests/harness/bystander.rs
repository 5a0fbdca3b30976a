//! A well-behaved client that shows that another client's bad input does not affect it.

use crate::{RawClient, Registration, Rollcall};

/// A client that works before and after the bad input. On a single-core node it shares the core
/// with the offending client.
#[derive(Debug)]
pub struct Bystander {
    client: RawClient,
    service: Registration,
}

impl Bystander {
    /// Connects and subscribes.
    pub fn connect(node: &Rollcall) -> Self {
        let mut client = node.client();
        client.register_ok(&Registration::new("neighbour", "s").subscribe("zone"));
        client.list();
        Self { client, service: Registration::new("neighbour", "p").version(0) }
    }

    /// Asserts that it can still publish and receive pushes.
    pub fn assert_unaffected(&mut self) {
        self.service.version += 1;
        let value = format!("value {}", self.service.version);
        self.client.register_ok(&self.service.publish(Some(&[value.as_str().into()])));
        assert_eq!(self.client.list().strings(), [value.as_str()]);
        self.client.heartbeat();
    }
}

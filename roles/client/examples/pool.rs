//! Spreads the publishers of eight services over four connections.
//!
//! Run it with `cargo run -p rollcall-client --example pool -- 127.0.0.1:9603`.

use rollcall_client::{Balancer, Client, Error, Settings};

fn main() -> Result<(), Error> {
    let node = std::env::args().nth(1);
    run(node.as_deref().unwrap_or("127.0.0.1:9603"))
}

pub(crate) fn run(node: &str) -> Result<(), Error> {
    let settings = Settings::from(node).connections(4).balancer(Balancer::RoundRobin);
    let registry = Client::connect(settings)?;

    // Each connection opens when it gets its first service.
    let mut publishers = Vec::new();
    for number in 0..8 {
        let service = format!("com.example.Service{number}");
        publishers.push(registry.publish(service, ["10.0.0.7:12200"])?);
    }
    publishers.into_iter().try_for_each(|it| it.unregister())
}

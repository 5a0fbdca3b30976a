//! Publishes an address, then subscribes to the service and prints its providers.
//!
//! Run it with `cargo run -p rollcall-client --example echo -- 127.0.0.1:9603`.

use rollcall_client::{Client, Error};

fn main() -> Result<(), Error> {
    let nodes = std::env::args().nth(1);
    let nodes = nodes.unwrap_or_else(|| "127.0.0.1:9603".to_owned());
    let registry = Client::connect(nodes)?;
    let echo = registry.publish("com.example.Echo", ["10.0.0.7:12200?weight=50"])?;

    // The first push may not include the new provider yet.
    let mut lists = registry.subscribe("com.example.Echo")?;
    let change = lists.find(|change| !change.list.is_empty());
    for provider in &change.unwrap_or_default().list {
        println!("{} in zone {}", provider.address(), provider.zone());
    }

    echo.unregister()
}

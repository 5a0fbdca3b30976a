//! Receives a long list that the server compresses with Snappy.
//!
//! Run it with `cargo run -p rollcall-client --example snappy -- 127.0.0.1:9603`.

use rollcall_client::{Client, Compression, Error, Settings};

fn main() -> Result<(), Error> {
    let node = std::env::args().nth(1);
    run(node.as_deref().unwrap_or("127.0.0.1:9603"))
}

pub(crate) fn run(node: &str) -> Result<(), Error> {
    let registry = Client::connect(Settings::from(node).compression(Compression::Snappy))?;

    let addresses = (10_000..11_000).map(|port| format!("10.0.0.7:{port}?weight=50"));
    let many = registry.publish("com.example.Many", addresses)?;

    let mut changes = registry.subscribe("com.example.Many")?;
    let change = changes.find(|change| !change.list.is_empty());
    println!("{} providers", change.unwrap_or_default().list.len());
    many.unregister()
}

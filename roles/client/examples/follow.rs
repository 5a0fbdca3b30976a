//! Prints the providers of a service as they are added and removed.
//!
//! Run it with `cargo run -p rollcall-client --features tokio --example follow -- 127.0.0.1:9603 com.example.Echo`.

use rollcall_client::Error;
use rollcall_client::tokio::Client;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let mut arguments = std::env::args().skip(1);
    let mut next = |usual: &str| arguments.next().unwrap_or_else(|| usual.to_owned());
    let registry = Client::connect(next("127.0.0.1:9603"))?;
    let mut list = registry.subscribe(next("com.example.Echo"))?;

    while let Some(change) = list.next().await {
        change.went.iter().for_each(|provider| println!("- {provider}"));
        change.came.iter().for_each(|provider| println!("+ {provider}"));
    }
    Ok(())
}

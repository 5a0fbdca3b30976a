//! Sends a general Bolt request to the Bolt port of a node, and prints the class of the response.
//!
//! Run it with `cargo run -p rollcall-client --example bolt_request -- 127.0.0.1:9600`.

use rollcall_client::{Client, Error, Request, Settings};
use rollcall_protocol::sofa::{SyncConfigRequest, sync_config_request};

fn main() -> Result<(), Error> {
    let node = std::env::args().nth(1);
    run(node.as_deref().unwrap_or("127.0.0.1:9600"))
}

pub(crate) fn run(node: &str) -> Result<(), Error> {
    let client = Client::connect(Settings::servers([node]))?;

    // The caller serializes the body, here with a codec of `rollcall-core`.
    let mut body = Vec::new();
    SyncConfigRequest::default().encode(&mut body);

    let request = Request::new(sync_config_request::CLASS, body);
    let response = client.call(request).wait()?;
    println!("{}, {} bytes", response.class, response.body.len());
    Ok(())
}

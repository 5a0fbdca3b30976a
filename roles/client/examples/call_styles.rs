//! Sends requests in the four call styles.
//!
//! Run it with `cargo run -p rollcall-client --example call_styles -- 127.0.0.1:9603`.

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use rollcall_client::{Client, Error};

fn main() -> Result<(), Error> {
    let node = std::env::args().nth(1);
    run(node.as_deref().unwrap_or("127.0.0.1:9603"))
}

pub(crate) fn run(node: &str) -> Result<(), Error> {
    let registry = Client::connect(node)?;

    // Blocking: waits for the acknowledgement.
    let call = registry.publish_call("com.example.Echo", ["10.0.0.7:12200"]);
    let echo = call.wait()?;

    // Future: starts at once. Await it on any executor, or wait for it later.
    let update = echo.republish_call(["10.0.0.7:12201"]).future();
    update.wait()?;

    // Callback: gets the result or the timeout on another thread.
    let (sender, results) = sync_channel(1);
    echo.republish_call(["10.0.0.7:12202"])
        .timeout(Duration::from_secs(30))
        .callback(move |result| drop(sender.send(result)))?;
    results.recv().expect("the callback runs")?;

    // Oneway: the server sends no response.
    echo.unregister_call().oneway()
}

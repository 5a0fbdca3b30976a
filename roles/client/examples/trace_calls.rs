//! Prints the steps of each call with a hook, and logs its span.
//!
//! Run it with `cargo run -p rollcall-client --example trace_calls -- 127.0.0.1:9603`.

use rollcall_client::{CallStep, Client, Error, Settings};

fn main() -> Result<(), Error> {
    let log = tracing_subscriber::fmt().with_env_filter("rollcall_client=debug");
    log.init();
    let node = std::env::args().nth(1);
    run(node.as_deref().unwrap_or("127.0.0.1:9603"))
}

pub(crate) fn run(node: &str) -> Result<(), Error> {
    let settings = Settings::from(node).on_call(|call, step| match step {
        CallStep::Sent => println!("call {} is request {:?}", call.id, call.request_id),
        CallStep::Finished(result) => println!("call {}: {result:?}", call.id),
        _ => {}
    });
    let registry = Client::connect(settings)?;

    let echo = registry.publish("com.example.Echo", ["10.0.0.7:12200"])?;
    echo.unregister()
}

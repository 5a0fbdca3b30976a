//! Register services with Rollcall and discover their providers.
//!
//! Providers publish their addresses, and the registry pushes every change to the subscribers. The client uses the SOFARegistry client
//! protocol (Bolt), so it also works with a SOFARegistry cluster and shares services with SOFARegistry clients.
//! It uses only the codecs of `rollcall-protocol` and the state machine of `rollcall-client-core`, and no code of the server.
//!
//! ```no_run
//! use rollcall_client::Client;
//!
//! # fn main() -> Result<(), rollcall_client::Error> {
//! let registry = Client::connect("127.0.0.1:9603")?;
//!
//! // The provider stays registered until `echo` is dropped.
//! let echo = registry.publish("com.example.Echo", ["10.0.0.7:12200"])?;
//!
//! // The iterator blocks until the next change.
//! for change in registry.subscribe("com.example.Echo")? {
//!     println!("{} added, {} removed, {} in total", change.came.len(), change.went.len(), change.list.len());
//! }
//! # drop(echo);
//! # Ok(())
//! # }
//! ```
//!
//! To try it, start a node with `cargo run --release` in the Rollcall repository.
//!
//! # Behavior
//!
//! - **Failover.** The client fetches the server list from any node and connects to one server. If the connection is lost, it connects to
//!   another server and registers everything again. Retries use exponential backoff with jitter, up to 5 seconds.
//! - **Lists never go back in time.** While no server is reachable, the last list stays available ([`Subscriber::peek`]). A list with an
//!   older version is ignored.
//! - **Updates are coalesced.** Of a burst of updates to one publisher, only the last may be sent. A [`Change`] holds the difference from
//!   the list that you last read, however long ago that was.
//! - **Clean shutdown.** Dropping the last handle of the blocking client waits up to one second for the registry to acknowledge the
//!   removals, so that consumers stop calling a provider that is exiting.
//!
//! [`balance`] picks a provider from a list. [`Settings`] sets the application name, zone, access key, timeout and [`Event`] callback.
//!
//! | To | See |
//! |---|---|
//! | Send a request in the blocking, future, callback or oneway style | [`Call`] |
//! | Use a pool of connections with a load balancer | [`Settings::connections`] |
//! | Trace calls with a hook or with `tracing` spans | [`Settings::on_call`] |
//! | Receive lists that are compressed with Snappy | [`Settings::compression`] |
//! | Send other Bolt requests | [`Client::call`] |
//!
//! # Features
//!
//! - `tokio`: the async client, in the `tokio` module.
//! - `tls`: TLS connections and client certificates. Building it requires a C compiler.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod action;
pub mod balance;
mod call;
mod callbacks;
mod client;
mod clock;
mod connection;
mod dial;
mod driver;
mod error;
mod event;
mod handle;
mod progress;
mod registry;
mod service;
mod settings;
mod timer;
#[cfg(feature = "tls")]
mod tls;
mod tls_mode;
#[cfg(feature = "tokio")]
pub mod tokio;
mod trace;
mod tracked;
mod wait;

pub use call::{Call, CallFuture};
pub use client::{Calls, Client, Configurator, Publisher, Subscriber};
pub use error::Error;
pub use event::Event;
#[doc(inline)]
pub use rollcall_client_core::{Balancer, Change, List, Provider, Request, Response};
#[doc(inline)]
pub use rollcall_protocol::bolt::Status;
#[doc(inline)]
pub use rollcall_protocol::model::names::Scope;
#[doc(inline)]
pub use rollcall_protocol::sofa::packed::Compression;
pub use service::Service;
pub use settings::Settings;
#[cfg(feature = "tls")]
pub use tls::Tls;
pub use trace::{CallInfo, CallStep, CallStyle, Operation};

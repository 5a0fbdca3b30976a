//! A client's link to the cluster, in any protocol. A link sends each request once; the client repeats it.

mod bolt;
mod connection;
mod grpc;
pub(super) mod http;
mod message;
mod socket;

use std::rc::Rc;

use super::workload::Protocol;
use bolt::BoltLink;
use grpc::GrpcLink;
use http::HttpLink;
pub(super) use message::{APP, Driver, Failure, GROUP, Push, Reply, Request, TIMEOUT, within};
pub(super) use socket::Dialer;

pub(super) enum Link {
    Bolt(BoltLink),
    Grpc(GrpcLink),
    Http(HttpLink),
}

impl Link {
    /// Connects to a node. The link works while its driver is polled, and closes when that is dropped.
    pub(super) async fn open(
        dialer: &Rc<Dialer>,
        protocol: Protocol,
        node: usize,
        on_push: impl Fn(Push) + 'static,
    ) -> Result<(Self, Driver), Failure> {
        let dialer = Rc::clone(dialer);
        match protocol {
            Protocol::Bolt => within(dialer.timeout(), BoltLink::open(dialer, node, on_push))
                .await
                .map(|(it, driver)| (Self::Bolt(it), driver)),
            Protocol::Grpc => within(dialer.timeout(), GrpcLink::open(dialer, node, on_push))
                .await
                .map(|(it, driver)| (Self::Grpc(it), driver)),
            Protocol::Http => {
                Ok((Self::Http(HttpLink::new(dialer, node)), Box::pin(std::future::pending())))
            }
        }
    }

    /// Sends a request to one node, for a caller with its own deadline. Only an HTTP link can choose the node.
    pub(super) async fn attempt(
        &self,
        request: Request<'_>,
        node: usize,
    ) -> Result<Reply, Failure> {
        match self {
            Self::Bolt(link) => link.call(request).await,
            Self::Grpc(link) => link.call(request).await,
            Self::Http(link) => Box::pin(link.call_node(node, request)).await,
        }
    }

    pub(super) async fn call(&self, request: Request<'_>) -> Result<Reply, Failure> {
        match self {
            Self::Bolt(link) => within(link.dialer.timeout(), link.call(request)).await,
            Self::Grpc(link) => within(link.dialer.timeout(), link.call(request)).await,
            Self::Http(link) => Box::pin(link.call(request)).await,
        }
    }
}

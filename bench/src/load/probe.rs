//! Tries every node before a run, so that a wrong port, certificate or key is reported at once.

use std::rc::Rc;
use std::sync::Arc;

use tokio::task::spawn_local;

use super::context::Run;
use super::link::http::HttpLink;
use super::link::{Dialer, Failure, Link, Request};
use super::workload::Protocol;

/// How often a login is sent to an overloaded node.
const LOGIN_ATTEMPTS: usize = 8;

/// Fails if no node works. Otherwise returns a warning for each that does not.
pub(super) async fn probe_nodes(run: &Arc<Run>) -> Result<Vec<String>, String> {
    let probes = Vec::from_iter(
        (0..run.cluster.nodes.len())
            .map(|node| spawn_local(probe_node(Dialer::new(run, None), node))),
    );
    let mut failures = Vec::new();
    for probe in probes {
        failures.extend(probe.await.expect("it does not panic").err());
    }
    if failures.len() == run.cluster.nodes.len() { Err(failures.join("\n")) } else { Ok(failures) }
}

async fn probe_node(dialer: Rc<Dialer>, node: usize) -> Result<(), String> {
    let (http, cluster) = (HttpLink::new(Rc::clone(&dialer), node), &dialer.run.cluster);
    let explain = |what: &str, protocol, failure: Failure| {
        let Failure { reason, is_denial, .. } = failure;
        let advice = match (is_denial, &cluster.tls) {
            (true, _) => "check --key",
            _ if reason.contains("refused") => "check the address and the port",
            (_, Some(_)) => "check the port, --tls-ca and --tls-cert",
            (_, None) => "check the port, and whether it requires TLS (--tls-ca)",
        };
        format!("{what} at {} failed: {reason}; {advice}", cluster.nodes[node].address(protocol))
    };
    log_in(&http, node).await.map_err(|it| explain("login", Protocol::Http, it))?;
    for protocol in dialer.run.plan.workload.protocols.used() {
        let (what, result) = match protocol {
            Protocol::Bolt => ("Bolt", ping(&dialer, protocol, node).await),
            Protocol::Grpc => ("Nacos gRPC", ping(&dialer, protocol, node).await),
            Protocol::Http => {
                ("Nacos HTTP", http.call_node(node, Request::Query(0)).await.map(drop))
            }
        };
        // An overloaded node has understood the request.
        if let Some(failure) = result.err().filter(|it| !it.is_overload()) {
            return Err(explain(what, protocol, failure));
        }
    }
    Ok(())
}

async fn log_in(http: &HttpLink, node: usize) -> Result<(), Failure> {
    for _ in 1..LOGIN_ATTEMPTS {
        match http.log_in(node).await {
            Err(failure) if failure.is_overload() => {}
            result => return result,
        }
    }
    http.log_in(node).await
}

async fn ping(dialer: &Rc<Dialer>, protocol: Protocol, node: usize) -> Result<(), Failure> {
    let (link, driver) = Link::open(dialer, protocol, node, drop).await?;
    if protocol == Protocol::Grpc {
        // Its setup includes a call.
        return Ok(());
    }
    // One signed request finds a wrong key before the attempts of all clients have the address throttled.
    let calls = async {
        link.call(Request::Ping).await?;
        link.call(Request::Subscribe(0)).await.err().filter(|it| it.is_denial).map_or(Ok(()), Err)
    };
    tokio::select! {
        biased;
        ending = driver => ending.map(drop),
        result = calls => result,
    }
}

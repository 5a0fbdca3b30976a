//! Checks which cluster the addresses of a data center belong to, before they are stored.
//!
//! Only a cluster id proves a mistake. Whatever cannot be verified is accepted with a warning, because a
//! data center may be added before it runs, and SOFARegistry has no id.

use futures_channel::oneshot;
use rollcall_base::centers::identify;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::cluster::ClusterId;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::Name;

use crate::api::nodes::remote::LookupPermit;
use crate::node::AdminNode;
use crate::peer_query::OperatorQuery;
use crate::queries::peers::{ask, peer_queries};

peer_queries! {
    Identify(servers: Vec<Box<str>>) -> json(Vec<Identity>) = Operator(OperatorQuery::CenterIdentities(servers));
}

/// The name of a server's data center and the id of its cluster, or why they are not known.
type Identity = Result<(Name, Option<ClusterId>), Message>;

/// Returns the warnings about these addresses for the data center `name`, or the reason to refuse them.
pub(super) async fn check(
    node: &dyn AdminNode,
    name: &str,
    servers: &[Box<str>],
) -> Result<Vec<Message>, Message> {
    let centers = Center::in_use(&node.meta());
    let others = centers.iter().filter(|it| *it.name != *name).flat_map(|center| {
        let servers = center.servers.iter().take(limits::CENTER_COMPARED_SERVERS_MAX);
        servers.map(|server| (&*center.name, server.clone()))
    });
    let (other_names, other_servers): (Vec<_>, Vec<_>) = others.unzip();
    let all = [servers, &other_servers].concat();
    let Some(identities) = through_session_node(node, all).await else {
        return Ok(vec![message!(
            "center_unchecked",
            "the addresses were not checked, because no session node responded"
        )]);
    };
    let mut identities = identities.into_iter();
    let given = Vec::from_iter(servers.iter().map(|it| &**it).zip(&mut identities));
    let followed = other_names.into_iter().zip(identities);
    let followed = Vec::from_iter(followed.filter_map(|(name, it)| Some((name, it.ok()?.1?))));
    let cluster = check_clusters(&given, node.facts().cluster_id.get())?;
    let mut warnings = warnings(name, &given);
    // To rename a data center, an operator adds the second name and then removes the first.
    if let Some((other, _)) = followed.iter().find(|(_, id)| Some(*id) == cluster) {
        warnings.push(message!("center_followed", "this cluster is already followed as {other:?}, and only one of its names is served; remove the other", other));
    }
    Ok(warnings)
}

/// Returns the one cluster that the addresses belong to, if it is known.
fn check_clusters(
    given: &[(&str, Identity)],
    own: Option<ClusterId>,
) -> Result<Option<ClusterId>, Message> {
    let known = given.iter().filter_map(|(server, it)| Some((server, it.as_ref().ok()?.1?)));
    let mut first = None;
    for (server, cluster) in known {
        if own == Some(cluster) {
            return Err(message!(
                "center_own_server",
                "{server} belongs to this cluster; name the nodes of the remote data center",
                server
            ));
        }
        let (first_server, first_cluster) = *first.get_or_insert((server, cluster));
        if first_cluster != cluster {
            return Err(message!(
                "center_mixed",
                "{first_server} and {server} belong to different clusters; add each cluster under its own name",
                first_server,
                server
            ));
        }
    }
    Ok(first.map(|(_, cluster)| cluster))
}

fn warnings(name: &str, given: &[(&str, Identity)]) -> Vec<Message> {
    let mut warnings = Vec::new();
    for (server, identity) in given {
        match identity {
            Err(why) => warnings.push(message!(
                "center_check_failed",
                "cannot check {server}: {why}",
                server,
                why
            )),
            Ok((reported, cluster)) => {
                if **reported != *name {
                    let reported = &**reported;
                    warnings.push(message!("center_misnamed", "the data center at {server} is named {reported:?}, not {name:?}; check the address", server, reported, name));
                }
                if cluster.is_none() {
                    warnings.push(message!("center_unverified", "the identity of {server} cannot be verified, because it runs SOFARegistry or a release before 0.11.0", server));
                }
            }
        }
    }
    warnings
}

/// Only session nodes need a route to another data center.
async fn through_session_node(
    node: &dyn AdminNode,
    servers: Vec<Box<str>>,
) -> Option<Vec<Identity>> {
    if node.facts().roles.session {
        return Some(look_up(node, &servers).await);
    }
    let cluster = node.cluster()?;
    let mut others = cluster.nodes.iter().filter(|it| it.id != cluster.node);
    let session = others.find(|it| it.roles.session && !cluster.unready.contains(&it.id))?;
    ask(node, session.id, Identify(servers)).await.ok()
}

/// Connects to all addresses at once, and returns their identities in the same order.
pub(in crate::api) async fn look_up(node: &dyn AdminNode, servers: &[Box<str>]) -> Vec<Identity> {
    let trust = node.facts().trust;
    let pending = Vec::from_iter(servers.iter().map(|server| {
        let (responder, response) = oneshot::channel();
        let (server, trust) = (server.clone(), trust.clone());
        if let Some(permit) = LookupPermit::take() {
            rt::spawn(async move {
                let timeout = limits::CENTER_CHECK_TIMEOUT;
                let identity = rt::timeout(timeout, identify(&server, trust.as_deref())).await;
                let identity = identity.unwrap_or_else(|| {
                    Err(message!(
                        "no_response_within",
                        "no response within {seconds} s",
                        seconds = timeout.as_secs()
                    ))
                });
                drop(permit);
                // The request may have been cancelled.
                let _ = responder.send(identity.map(|it| (it.data_center, it.cluster)));
            });
        }
        response
    }));
    let mut identities = Vec::new();
    for response in pending {
        let busy = |_| Err(message!("center_checks_busy", "too many addresses are being checked"));
        identities.push(response.await.unwrap_or_else(busy));
    }
    identities
}

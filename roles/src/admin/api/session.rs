//! The handlers of the session port (9603), which show registrations and connections.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::limits;
use rollcall_core::meta::cluster::NodeRecord as Listed;
use rollcall_core::meta::overrides::effective_instances;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::query::{
    ConfiguratorRow, ConnectionRow, DataInfoIdRow, PublisherRow, Query, Selection, SharedPublisher,
    SubscriberRow,
};
use rollcall_io::http::HttpResponse;
use serde::Serialize;
use serde_json::Value;

use super::{ApiCall, discovery, json as shape};
use crate::admin::gather::{self, JsonStream};
use crate::admin::node::{AdminNode, QueryError, Roles, label};
use crate::admin::params;
use crate::admin::peer_query::{AdminPeerQuery, RegistrationKinds};
use crate::admin::reply::{ApiError, JSON, json, text, typed, wants_text};

impl RegistrationKinds {
    fn parse(text: &str) -> Result<Self, ApiError> {
        let (subscribers, watchers, publishers) = match text {
            "sub" => (true, false, false),
            "wat" => (false, true, false),
            "pub" => (false, false, true),
            "all" => (true, true, true),
            other => {
                let why = format!("must be pub, sub, wat or all, not {other:?}");
                return Err(ApiError::Parameter { name: "type", why });
            }
        };
        Ok(Self {
            subscribers,
            watchers,
            publishers,
        })
    }
}

/// `/digest/{type}/data/query?dataInfoId=`.
pub(in crate::admin) async fn by_data_info_id(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let kinds = RegistrationKinds::parse(&call.capture)?;
    let id = params::data_info_id("dataInfoId", call.params.required("dataInfoId")?)?;
    let mut remote = remote_registrations(&**node, kinds, &id).await?;
    if !call.may_see_ids() {
        remote.iter_mut().for_each(shape::redact_ids);
    }
    of_service(node, kinds, id, remote, call.may_see_ids()).await
}

/// Fetches a service's registrations from every other session node. Fails if one does not respond.
async fn remote_registrations(
    node: &dyn AdminNode,
    kinds: RegistrationKinds,
    id: &DataInfoId,
) -> Result<Vec<Value>, QueryError> {
    let Some(cluster) = node.cluster() else {
        return Ok(Vec::new());
    };
    let others = cluster.nodes.iter();
    let others = others.filter(|it| it.id != cluster.node && it.roles.session);
    // Send all queries before awaiting any.
    let pending = others.map(|other| {
        let query = AdminPeerQuery::Registrations(kinds, id.clone());
        (other, node.query_peer(other.id, query))
    });
    let pending: Vec<_> = pending.collect();
    let mut responses = Vec::with_capacity(pending.len());
    for (other, answer) in pending {
        let answer = answer.await;
        let answer = answer.and_then(|json| serde_json::from_slice(&json).ok());
        responses.push(answer.ok_or_else(|| no_response(other))?);
    }
    Ok(responses)
}

fn no_response(other: &Listed) -> QueryError {
    QueryError {
        core: None,
        why: format!("node {} did not respond; retry", label(other)),
    }
}

/// A service's registrations on this node, followed by those that other nodes returned.
pub(in crate::admin) async fn of_service(
    node: &Rc<dyn AdminNode>,
    kinds: RegistrationKinds,
    id: DataInfoId,
    remote: Vec<Value>,
    shows_ids: bool,
) -> Result<HttpResponse, ApiError> {
    let of = Selection::DataInfoId(id);
    registrations(node, kinds, of, remote, shows_ids).await
}

/// `/digest/{type}/connect/query` with `["ip:port"]`.
pub(in crate::admin) async fn by_connection(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let kinds = RegistrationKinds::parse(&call.capture)?;
    let body = params::json_body(call.headers(), &call.request.body)?;
    let texts = serde_json::from_value::<Vec<String>>(body);
    let texts = texts.map_err(|_| ApiError::Body {
        why: "must be a list of \"ip:port\" strings".into(),
    })?;
    let addresses = texts
        .iter()
        .map(|text| params::connection("connectId", text));
    let addresses = addresses.collect::<Result<Vec<_>, _>>()?;
    let addresses = params::bounded("connectId", addresses)?;
    let addresses = Arc::new(addresses.into_iter().collect());
    let of = Selection::Connections(addresses);
    registrations(node, kinds, of, Vec::new(), call.may_see_ids()).await
}

/// Writes `{"SUB":[…],"WAT":[…],"PUB":[…]}`, omitting empty lists. In each list, this node's rows
/// come before those of other nodes.
async fn registrations(
    node: &Rc<dyn AdminNode>,
    kinds: RegistrationKinds,
    of: Selection,
    remote: Vec<Value>,
    shows_ids: bool,
) -> Result<HttpResponse, ApiError> {
    JsonStream::respond(node, async move |out| {
        out.shows_ids = shows_ids;
        out.raw("{").await;
        let mut separator = "";
        let others = |kind: &str| {
            let lists = remote
                .iter()
                .filter_map(|response| response[kind].as_array());
            lists.flatten().collect::<Vec<_>>()
        };
        if kinds.subscribers {
            let query = |after| Query::Subscribers {
                selection: of.clone(),
                after,
            };
            let rows = out.rows("\"SUB\":[", query, async |out, mut row: SubscriberRow| {
                out.redact_id(&mut row.registration);
                out.value(&shape::subscriber(&row)).await;
            });
            separator = close_list(rows.await?, others("SUB"), "\"SUB\":[", out, separator).await;
        }
        if kinds.watchers {
            let query = |after| Query::Configurators {
                selection: of.clone(),
                after,
            };
            let before = format!("{separator}\"WAT\":[");
            let rows = out.rows(&before, query, async |out, mut row: ConfiguratorRow| {
                out.redact_id(&mut row.registration);
                out.value(&shape::configurator(&row)).await;
            });
            separator = close_list(rows.await?, others("WAT"), &before, out, separator).await;
        }
        if kinds.publishers {
            let query = |after| Query::Publishers {
                selection: of.clone(),
                after,
            };
            let before = format!("{separator}\"PUB\":[");
            let rows = out.rows(&before, query, write_publisher);
            close_list(rows.await?, others("PUB"), &before, out, separator).await;
        }
        out.raw("}").await;
        Ok(())
    })
    .await
}

/// Writes a publisher, with its instances if they are disabled, unhealthy or overridden.
async fn write_publisher(out: &mut JsonStream, shared: SharedPublisher) {
    let marked: Vec<_> = {
        let meta = out.node.meta();
        let all = effective_instances(&meta, &shared.data_info_id, &shared.publisher);
        all.filter(|it| it.is_overridden || !it.instance.enabled || !it.instance.healthy)
            .collect()
    };
    let mut row = PublisherRow::from(shared);
    out.redact_id(&mut row.registration);
    out.value(&shape::marked_publisher(&row, &marked)).await;
}

/// Appends the rows of other nodes to a list that has `rows` local rows, and closes it. Writes
/// `begin` first if no local row has. Returns the separator for the next list.
async fn close_list(
    rows: u64,
    others: Vec<&Value>,
    begin: &str,
    out: &mut JsonStream,
    separator: &'static str,
) -> &'static str {
    if rows == 0 && others.is_empty() {
        return separator;
    }
    let mut before = if rows == 0 { begin } else { "," };
    for other in others {
        out.raw(before).await;
        out.value(other).await;
        before = ",";
    }
    out.raw("]").await;
    ","
}

/// `/digest/data/count`.
pub(in crate::admin) async fn count(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let counts = gather::counts(node).await?;
    let line = format!(
        "Subscriber count: {}, Publisher count: {}, Watcher count: {}",
        counts.subscribers, counts.publishers, counts.configurators
    );
    Ok(text_line(call, line))
}

/// A line of text, labelled as JSON as in SOFARegistry 5.4.2 unless the client accepts only text.
pub(in crate::admin) fn text_line(call: &ApiCall, line: String) -> HttpResponse {
    if wants_text(call.headers()) {
        text(line)
    } else {
        typed(JSON, line)
    }
}

/// `/digest/pushSwitch`.
pub(in crate::admin) fn push_switch(node: &dyn AdminNode) -> HttpResponse {
    let push_switch = if node.meta().is_push_stopped() {
        "closed"
    } else {
        "open"
    };
    json(&serde_json::json!({ "pushSwitch": push_switch }))
}

/// `/digest/getDataInfoIdList`.
pub(in crate::admin) async fn data_info_ids(
    node: &Rc<dyn AdminNode>,
) -> Result<HttpResponse, ApiError> {
    JsonStream::respond(node, async |out| {
        let query = |after| Query::DataInfoIds { after };
        out.list(query, async |out, row: DataInfoIdRow| {
            out.value(&row.data_info_id.to_string()).await
        })
        .await
    })
    .await
}

/// `/digest/checkSumDataInfoIdList`: Java's `hashCode` of the set of ids, for comparing servers.
pub(in crate::admin) async fn data_info_ids_checksum(
    node: &dyn AdminNode,
) -> Result<HttpResponse, ApiError> {
    let mut sum = 0_i32;
    gather::for_each(
        node,
        gather::deadline(node),
        |after| Query::DataInfoIds { after },
        async |row: DataInfoIdRow| {
            sum = sum.wrapping_add(shape::java_hash(&row.data_info_id.to_string()));
            Ok(())
        },
    )
    .await?;
    Ok(json(&sum))
}

/// `/digest/{type}/getDataInfoIdListGroupByCount`: the number of registrations of each id, highest
/// first.
///
/// Sorting needs the whole response in memory, so only one such request runs at a time, and the
/// number of ids is limited.
pub(in crate::admin) async fn data_info_ids_by_count(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let kinds = RegistrationKinds::parse(&call.capture)?;
    let permit = node
        .large_response_permit()
        .ok_or_else(|| ApiError::Unavailable {
            why: "another large response is in progress; retry".into(),
        })?;
    let mut tally = RegistrationCounts::default();
    tally.count(&**node, kinds).await?;
    let counts = tally.into_sorted()?;
    JsonStream::respond(node, async move |out| {
        let _permit = permit;
        let mut before = "[";
        for (id, count) in counts {
            out.raw(before).await;
            out.value(&serde_json::json!({ id.to_string(): count }))
                .await;
            before = ",";
        }
        out.raw(if before == "[" { "[]" } else { "]" }).await;
        Ok(())
    })
    .await
}

/// The number of registrations of each id.
#[derive(Default)]
struct RegistrationCounts {
    counts: BTreeMap<DataInfoId, u64>,
    has_overflowed: bool,
}

impl RegistrationCounts {
    async fn count(
        &mut self,
        node: &dyn AdminNode,
        kinds: RegistrationKinds,
    ) -> Result<(), QueryError> {
        let until = gather::deadline(node);
        if kinds.publishers {
            let query = |after| Query::DataInfoIds { after };
            let each = async |row: DataInfoIdRow| {
                self.add(row.data_info_id, row.publishers);
                Ok(())
            };
            gather::for_each(node, until, query, each).await?;
        }
        let of = || Selection::All;
        if kinds.subscribers {
            let query = |after| Query::Subscribers {
                selection: of(),
                after,
            };
            let each = async |row: SubscriberRow| {
                self.add(row.registration.data_info_id, 1);
                Ok(())
            };
            gather::for_each(node, until, query, each).await?;
        }
        if kinds.watchers {
            let query = |after| Query::Configurators {
                selection: of(),
                after,
            };
            let each = async |row: ConfiguratorRow| {
                self.add(row.registration.data_info_id, 1);
                Ok(())
            };
            gather::for_each(node, until, query, each).await?;
        }
        Ok(())
    }

    fn add(&mut self, id: DataInfoId, count: u64) {
        if count == 0 {
            return;
        }
        if self.counts.len() < limits::HTTP_SORTED_IDS_MAX || self.counts.contains_key(&id) {
            *self.counts.entry(id).or_default() += count;
        } else {
            self.has_overflowed = true;
        }
    }

    fn into_sorted(self) -> Result<Vec<(DataInfoId, u64)>, ApiError> {
        if self.has_overflowed {
            let limit = limits::HTTP_SORTED_IDS_MAX;
            let why = format!("more than {limit} ids are in use, which is too many to sort");
            return Err(ApiError::Unavailable { why });
        }
        let mut counts: Vec<_> = self.counts.into_iter().collect();
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        Ok(counts)
    }
}

/// `/digest/data/queryPublisher?dataInfoId=`: a short entry for each publisher of a service.
pub(in crate::admin) async fn publishers_of(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct PublisherSummary<'a> {
        client_id: Option<&'static str>,
        source_address: String,
        app_name: &'a str,
    }
    let id = params::data_info_id("dataInfoId", call.params.required("dataInfoId")?)?;
    JsonStream::respond(node, async move |out| {
        let query = |after| Query::Publishers {
            selection: Selection::DataInfoId(id.clone()),
            after,
        };
        let write = async |out: &mut JsonStream, row: PublisherRow| {
            out.value(&PublisherSummary {
                client_id: None,
                source_address: params::canonical(row.registration.address).to_string(),
                app_name: row.registration.app.as_deref().unwrap_or_default(),
            })
            .await;
        };
        // The same format as `GenericResponse`.
        out.raw("{\"success\":true,\"message\":null,\"data\":")
            .await;
        out.list(query, write).await?;
        out.raw("}").await;
        Ok(())
    })
    .await
}

/// `/digest/{type}/serverList/query`: the hosts of a role.
pub(in crate::admin) fn server_list(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let facts = node.facts();
    let has_role = role_of(&call.capture)?;
    let own = has_role(&facts.roles).then(|| discovery::local_host(node, &facts, &call.request));
    let others = facts.peers.iter().filter(|other| has_role(&other.roles));
    let hosts: Vec<String> = own
        .into_iter()
        .chain(others.map(|other| other.host.clone()))
        .collect();
    Ok(json(&hosts))
}

/// Returns a predicate that tests for the role with this name.
pub(in crate::admin) fn role_of(name: &str) -> Result<fn(&Roles) -> bool, ApiError> {
    match name {
        "session" => Ok(|roles| roles.session),
        "data" => Ok(|roles| roles.data),
        "meta" => Ok(|roles| roles.meta),
        other => {
            let why = format!("must be session, data or meta, not {other:?}");
            Err(ApiError::Parameter { name: "type", why })
        }
    }
}

/// `/connections/query`: the addresses of all clients.
pub(in crate::admin) async fn connections(
    node: &Rc<dyn AdminNode>,
) -> Result<HttpResponse, ApiError> {
    JsonStream::respond(node, async |out| {
        let query = |after| Query::Connections {
            address: None,
            after,
        };
        let write = async |out: &mut JsonStream, row: ConnectionRow| {
            out.value(&params::canonical(row.address)).await;
        };
        out.list(query, write).await
    })
    .await
}

/// `/connections/details`: the details of all connections, or of the one with `address=ip:port`.
pub(in crate::admin) async fn connection_details(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let address = call.params.value("address");
    let address = address
        .map(|text| params::connection("address", text))
        .transpose()?;
    JsonStream::respond(node, async move |out| -> Result<(), QueryError> {
        let query = |after| Query::Connections { address, after };
        let write = async |out: &mut JsonStream, row: ConnectionRow| {
            out.value(&shape::connection(&row)).await;
        };
        out.list(query, write).await
    })
    .await
}

//! The handlers of the session port (9603), which show registrations and connections.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::config::SofaFormat;
use rollcall_base::http::params;
use rollcall_base::http::reply::{ApiError, JSON, json, text, typed, wants_text};
use rollcall_core::limits;
use rollcall_core::query::{
    ConfiguratorRow, ConnectionRow, DataInfoIdRow, PublisherRow, Query, Selection, SharedPublisher,
    SubscriberRow,
};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::overrides::{EffectiveInstance, effective_instances};
use rollcall_protocol::message;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Holder;
use rollcall_protocol::nacos::PersistentInstance;
use serde::Serialize;
use serde_json::Value;

use super::rows::RowResponse;
use super::session_nodes::Reach;
use super::{ApiCall, discovery, format, json as shape, nodes};
use crate::auth::member::check_addresses;
use crate::node::{AdminNode, QueryError, label};
use crate::operations::overrides;
use crate::peer_query::RegistrationKinds;
use crate::queries::copies::OwnPublishers;
use crate::queries::gather;
use crate::queries::peers::{ask_all, peer_queries};

peer_queries! {
    Registered(kinds: RegistrationKinds, id: DataInfoId) -> json(Value) = Registrations(kinds, id);
}

impl RegistrationKinds {
    fn parse(text: &str) -> Result<Self, ApiError> {
        let (subscribers, watchers, publishers) = match text.to_ascii_lowercase().as_str() {
            "sub" => (true, false, false),
            "wat" => (false, true, false),
            "pub" => (false, false, true),
            "all" => (true, true, true),
            _ => {
                let why = message!(
                    "parameter_registration_kind",
                    "must be pub, sub, wat or all, not {text:?}",
                    text
                );
                return Err(ApiError::Parameter { name: "type", why });
            }
        };
        Ok(Self { subscribers, watchers, publishers })
    }
}

/// How one response shows registrations.
struct DigestStyle {
    shows_ids: bool,
    format: SofaFormat,
    /// Whether the response goes to another node, which decides what its caller sees.
    is_for_peer: bool,
    /// This node's Bolt address in the format of 6.x.
    session: Value,
}

impl DigestStyle {
    fn of(node: &dyn AdminNode, call: &ApiCall) -> Self {
        let facts = node.facts();
        let host = discovery::local_host(node, &facts, &call.request);
        Self {
            shows_ids: call.may_see_ids(),
            format: facts.sofa_format,
            is_for_peer: false,
            session: format::v6_url(&host, facts.bolt.port()),
        }
    }

    fn shows_subscribers(&self, node: &dyn AdminNode, ip: IpAddr) -> bool {
        self.is_for_peer || !format::hides_subscribers(self.format, &node.meta(), ip)
    }

    /// Applies the style to the response of the session node at `address`.
    fn apply(&self, node: &dyn AdminNode, response: &mut Value, address: &str) {
        if let Some(Value::Array(subscribers)) = response.get_mut("SUB") {
            subscribers.retain(|row| {
                let ip = row["sourceAddress"]["ipAddress"].as_str();
                let ip = ip.and_then(|ip| ip.parse().ok());
                ip.is_none_or(|ip| self.shows_subscribers(node, ip))
            });
        }
        if !self.shows_ids {
            shape::redact_ids(response);
        }
        if self.format == SofaFormat::V6 {
            let port = address.rsplit(':').next().and_then(|it| it.parse().ok());
            let session = format::v6_url(nodes::host_of(address), port.unwrap_or(0));
            format::convert_to_v6(response, &session);
        }
    }
}

/// `/digest/{type}/data/query?dataInfoId=`.
pub async fn by_data_info_id(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let kinds = RegistrationKinds::parse(&call.capture)?;
    let id = params::data_info_id("dataInfoId", call.params.required("dataInfoId")?)?;
    // `rollcall show` also tries the default namespace, which must not count as a refused request.
    if node.scope().is_some_and(|it| !it.sees_service(&id)) {
        return Ok(typed(JSON, "{}"));
    }
    check_addresses(&**node, &id)?;
    let (style, mut remote) = (DigestStyle::of(&**node, call), Vec::new());
    if kinds.publishers {
        let listed = without_session(&**node, &id).await?.into_iter();
        let rows = Vec::from_iter(listed.map(|shared| {
            let marked = marked_instances(&**node, &shared);
            serde_json::json!(shape::marked_publisher(&PublisherRow::from(shared), &marked))
        }));
        let mut response = serde_json::json!({ "PUB": rows });
        style.apply(&**node, &mut response, &node.facts().bolt.to_string());
        remote.push(response);
    }
    for (address, mut response) in remote_registrations(&**node, Reach::Cluster, kinds, &id).await?
    {
        style.apply(&**node, &mut response, &address);
        remote.push(response);
    }
    registrations(node, kinds, Selection::DataInfoId(id), remote, style).await
}

/// The leases and persistent instances of a service. No session has them, so they are read from its list.
async fn without_session(
    node: &dyn AdminNode,
    id: &DataInfoId,
) -> Result<Vec<SharedPublisher>, ApiError> {
    let may_have_persistent = node
        .meta()
        .values_in(PersistentInstance::STORAGE_GROUP)
        .any(|(stored, _)| stored.data_id().ends_with(id.data_id()));
    let listed = match overrides::publishers(node, id, None).await {
        // The digest of any other service does not depend on the data nodes.
        Err(_) if !may_have_persistent => {
            let own = OwnPublishers::read(node, Selection::DataInfoId(id.clone())).await?;
            own.of(id).cloned().collect()
        }
        listed => listed?,
    };
    let selected = listed.into_iter().filter(|it| it.holder.is_owner());
    Ok(selected.map(|publisher| SharedPublisher { data_info_id: id.clone(), publisher }).collect())
}

/// An isolated node also reports the leases that it has accepted, which [`without_session`] has too.
fn has_session(row: &SharedPublisher) -> bool {
    row.publisher.holder != Holder::LEASE
}

/// Fetches a service's registrations from the other session nodes, each with that node's Bolt
/// address. Fails if one does not respond.
async fn remote_registrations(
    node: &dyn AdminNode,
    reach: Reach,
    kinds: RegistrationKinds,
    id: &DataInfoId,
) -> Result<Vec<(Box<str>, Value)>, QueryError> {
    let answers = ask_all(node, reach.of(node), Registered(kinds, id.clone())).await;
    let responses = answers.into_iter().map(|(other, answer)| match answer {
        Ok(response) => Ok((other.advertised.clients.unwrap_or_default(), response)),
        Err(_) => Err(QueryError {
            core: None,
            why: message!(
                "node_unanswered_retry",
                "node {node} did not respond; retry",
                node = label(&other)
            ),
        }),
    });
    responses.collect()
}

/// A service's registrations on this node, for another node.
pub(super) async fn of_service(
    node: &Rc<dyn AdminNode>,
    kinds: RegistrationKinds,
    id: DataInfoId,
) -> Result<HttpResponse, ApiError> {
    let style = DigestStyle {
        shows_ids: true,
        format: SofaFormat::V5,
        is_for_peer: true,
        session: Value::Null,
    };
    registrations(node, kinds, Selection::DataInfoId(id), Vec::new(), style).await
}

/// `/digest/{type}/connect/query` with `["ip:port"]`.
pub async fn by_connection(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let kinds = RegistrationKinds::parse(&call.capture)?;
    let body = params::json_body(call.headers(), &call.request.body)?;
    let texts = serde_json::from_value::<Vec<String>>(body);
    let texts = texts.map_err(|_| ApiError::Body {
        why: message!("connections_body", "must be a list of \"ip:port\" strings"),
    })?;
    let addresses = texts.iter().map(|text| params::connection("connectId", text));
    let addresses = addresses.collect::<Result<Vec<_>, _>>()?;
    let addresses = params::bounded("connectId", addresses)?;
    let addresses = Arc::new(addresses.into_iter().collect());
    let of = Selection::Connections(addresses);
    registrations(node, kinds, of, Vec::new(), DigestStyle::of(&**node, call)).await
}

/// Writes `{"SUB":[…],"WAT":[…],"PUB":[…]}`, omitting empty lists. In each list, this node's rows
/// come before those of other nodes.
async fn registrations(
    node: &Rc<dyn AdminNode>,
    kinds: RegistrationKinds,
    of: Selection,
    remote: Vec<Value>,
    style: DigestStyle,
) -> Result<HttpResponse, ApiError> {
    RowResponse::respond(node, async move |out| {
        let _reserved =
            gather::reserve_rows(&*out.node, remote.iter().map(gather::json_memory_bytes).sum())?;
        (out.shows_ids, out.format) = (style.shows_ids, style.format);
        let (node, session) = (Rc::clone(&out.node), &style.session);
        out.raw("{").await;
        let mut separator = "";
        let others = |kind: &str| {
            let lists = remote.iter().filter_map(|response| response[kind].as_array());
            lists.flatten().collect::<Vec<_>>()
        };
        if kinds.subscribers {
            let query = |after| Query::Subscribers { selection: of.clone(), after };
            let is_shown = |row: &SubscriberRow| {
                style.shows_subscribers(&*node, row.registration.address.ip())
            };
            let write = async |out: &mut RowResponse, mut row: SubscriberRow| {
                out.redact_id(&mut row.registration);
                format::write(out, &shape::subscriber(&row), session).await;
            };
            let rows = out.filtered_rows("\"SUB\":[", query, is_shown, write);
            separator = close_list(rows.await?, others("SUB"), "\"SUB\":[", out, separator).await;
        }
        if kinds.watchers {
            let query = |after| Query::Configurators { selection: of.clone(), after };
            let before = format!("{separator}\"WAT\":[");
            let rows = out.rows(&before, query, async |out, mut row: ConfiguratorRow| {
                out.redact_id(&mut row.registration);
                format::write(out, &shape::configurator(&row), session).await;
            });
            separator = close_list(rows.await?, others("WAT"), &before, out, separator).await;
        }
        if kinds.publishers {
            let query = |after| Query::Publishers { selection: of.clone(), after };
            let before = format!("{separator}\"PUB\":[");
            let write = async |out: &mut RowResponse, row| write_publisher(out, row, session).await;
            let rows = out.filtered_rows(&before, query, has_session, write);
            close_list(rows.await?, others("PUB"), &before, out, separator).await;
        }
        out.raw("}").await;
        Ok(())
    })
    .await
}

/// The instances of a publisher that are disabled, unhealthy or overridden.
fn marked_instances(node: &dyn AdminNode, shared: &SharedPublisher) -> Vec<EffectiveInstance> {
    let meta = node.meta();
    let all = effective_instances(&meta, &shared.data_info_id, &shared.publisher);
    all.filter(|it| it.is_overridden || !it.instance.enabled || !it.instance.healthy).collect()
}

/// Writes a publisher with its marked instances.
async fn write_publisher(out: &mut RowResponse, shared: SharedPublisher, session: &Value) {
    let marked = marked_instances(&*out.node, &shared);
    let mut row = PublisherRow::from(shared);
    out.redact_id(&mut row.registration);
    format::write(out, &shape::marked_publisher(&row, &marked), session).await;
}

/// Appends the rows of other nodes to a list that has `rows` local rows, and closes it. Writes
/// `begin` first if no local row has. Returns the separator for the next list.
async fn close_list(
    rows: u64,
    others: Vec<&Value>,
    begin: &str,
    out: &mut RowResponse,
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
pub async fn count(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let counts = gather::counts(node).await?;
    let hidden = hidden_subscribers(node).await?;
    let line = format!(
        "Subscriber count: {}, Publisher count: {}, Watcher count: {}",
        counts.subscribers.saturating_sub(hidden),
        counts.publishers,
        counts.configurators
    );
    Ok(text_line(call, line))
}

/// The number of this node's subscribers that the digests omit.
async fn hidden_subscribers(node: &dyn AdminNode) -> Result<u64, QueryError> {
    let (format, mut hidden) = (node.facts().sofa_format, 0);
    if node.meta().blacklist().subscribers.is_empty() {
        return Ok(0);
    }
    let query = |after| Query::Connections { address: None, after };
    let each = async |row: ConnectionRow| {
        if format::hides_subscribers(format, &node.meta(), row.address.ip()) {
            hidden += row.subscribers;
        }
        Ok(())
    };
    gather::for_each(node, gather::deadline(node), query, each).await?;
    Ok(hidden)
}

/// A line of text, labelled as JSON as in SOFARegistry 5.4.2 unless the client accepts only text.
pub(crate) fn text_line(call: &ApiCall, line: String) -> HttpResponse {
    if wants_text(call.headers()) { text(line) } else { typed(JSON, line) }
}

/// `/digest/pushSwitch`.
pub async fn push_switch(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let push_switch = if node.meta().is_push_stopped() { "closed" } else { "open" };
    json(&serde_json::json!({ "pushSwitch": push_switch }))
}

/// `/digest/getDataInfoIdList`.
pub async fn data_info_ids(
    node: &Rc<dyn AdminNode>,
    _: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    RowResponse::respond(node, async |out| {
        let query = |after| Query::DataInfoIds { after };
        out.list(query, async |out, row: DataInfoIdRow| {
            out.value(&row.data_info_id.to_string()).await
        })
        .await
    })
    .await
}

/// `/digest/checkSumDataInfoIdList`: Java's `hashCode` of the set of ids, for comparing servers.
pub async fn data_info_ids_checksum(
    node: &dyn AdminNode,
    _: &ApiCall,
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
pub async fn data_info_ids_by_count(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let kinds = RegistrationKinds::parse(&call.capture)?;
    let permit = node.large_response_permit().ok_or_else(|| ApiError::Unavailable {
        why: message!("large_response_busy", "another large response is in progress; retry"),
    })?;
    let mut tally = RegistrationCounts::default();
    tally.count(&**node, kinds).await?;
    let counts = tally.into_sorted()?;
    RowResponse::respond(node, async move |out| {
        let _permit = permit;
        let mut before = "[";
        for (id, count) in counts {
            out.raw(before).await;
            out.value(&serde_json::json!({ id.to_string(): count })).await;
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
            let query = |after| Query::Subscribers { selection: of(), after };
            let format = node.facts().sofa_format;
            let each = async |row: SubscriberRow| {
                let ip = row.registration.address.ip();
                if !format::hides_subscribers(format, &node.meta(), ip) {
                    self.add(row.registration.data_info_id, 1);
                }
                Ok(())
            };
            gather::for_each(node, until, query, each).await?;
        }
        if kinds.watchers {
            let query = |after| Query::Configurators { selection: of(), after };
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
            let why = message!(
                "too_many_ids",
                "more than {limit} ids are in use, which is too many to sort",
                limit
            );
            return Err(ApiError::Unavailable { why });
        }
        let mut counts: Vec<_> = self.counts.into_iter().collect();
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        Ok(counts)
    }
}

/// `/digest/data/queryPublisher?dataInfoId=`: a short entry for each publisher of a service.
/// `/digest/data/zone/queryPublisher` covers only the session nodes of this zone.
pub async fn publishers_of(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
    reach: Reach,
) -> Result<HttpResponse, ApiError> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct PublisherSummary<'a> {
        client_id: Option<&'static str>,
        source_address: String,
        app_name: &'a str,
    }
    let id = params::data_info_id("dataInfoId", call.params.required("dataInfoId")?)?;
    let remote =
        remote_registrations(&**node, reach, RegistrationKinds::parse("pub")?, &id).await?;
    let (mut leases, omitted) =
        (without_session(&**node, &id).await?, reach.omitted_zones(&**node));
    leases.retain(|it| {
        !has_session(it)
            && !omitted.iter().any(|zone| zone.eq_ignore_ascii_case(&it.publisher.zone))
    });
    RowResponse::respond(node, async move |out| {
        let sizes = remote.iter().map(|(_, it)| gather::json_memory_bytes(it));
        let _reserved = gather::reserve_rows(&*out.node, sizes.sum())?;
        let query =
            |after| Query::Publishers { selection: Selection::DataInfoId(id.clone()), after };
        let write = async |out: &mut RowResponse, row: SharedPublisher| {
            let row = PublisherRow::from(row);
            out.value(&PublisherSummary {
                client_id: None,
                source_address: params::canonical(row.registration.address).to_string(),
                app_name: row.registration.app.as_deref().unwrap_or_default(),
            })
            .await;
        };
        // The same format as `GenericResponse`.
        out.raw("{\"success\":true,\"message\":null,\"data\":[").await;
        let mut rows = out.filtered_rows("", query, has_session, &write).await?;
        for lease in leases {
            out.raw(if rows == 0 { "" } else { "," }).await;
            write(out, lease).await;
            rows += 1;
        }
        let lists = remote.iter().filter_map(|(_, it)| it["PUB"].as_array());
        for row in lists.flatten() {
            let address = row["sourceAddress"]["addressString"].as_str();
            out.raw(if rows == 0 { "" } else { "," }).await;
            out.value(&PublisherSummary {
                client_id: None,
                source_address: address.unwrap_or_default().to_owned(),
                app_name: row["appName"].as_str().unwrap_or_default(),
            })
            .await;
            rows += 1;
        }
        out.raw("]}").await;
        Ok(())
    })
    .await
}

/// `/connections/query`: the addresses of all clients.
pub async fn connections(node: &Rc<dyn AdminNode>, _: &ApiCall) -> Result<HttpResponse, ApiError> {
    RowResponse::respond(node, async |out| {
        let query = |after| Query::Connections { address: None, after };
        let write = async |out: &mut RowResponse, row: ConnectionRow| {
            out.value(&params::canonical(row.address)).await;
        };
        out.list(query, write).await
    })
    .await
}

/// `/connections/details`: the details of all connections, or of the one with `address=ip:port`.
pub async fn connection_details(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let address = call.params.value("address");
    let address = address.map(|text| params::connection("address", text)).transpose()?;
    RowResponse::respond(node, async move |out| -> Result<(), QueryError> {
        let query = |after| Query::Connections { address, after };
        let write = async |out: &mut RowResponse, row: ConnectionRow| {
            out.value(&shape::connection(&row)).await;
        };
        out.list(query, write).await
    })
    .await
}

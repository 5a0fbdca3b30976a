//! The handlers of the data port (9622), which show the stored datums.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::config::SofaFormat;
use rollcall_base::http::params;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_cluster::slots::SlotRow;
use rollcall_core::limits;
use rollcall_core::query::{DatumRow, PageCursor, PublisherRow, Query, Selection, SharedPublisher};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::message;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;
use serde_json::{Value, json};

use super::rows::RowResponse;
use super::session::text_line;
use super::{ApiCall, format, json as shape};
use crate::node::{AdminNode, QueryError, label};
use crate::queries::gather;
use crate::queries::peers::{ask, peer_queries};

peer_queries! {
    DatumJson(id: DataInfoId) -> json(Value) = Datum(id);
}

/// `/digest/datum/query?dataId=&group=&instanceId=&dataCenter=`: the datum with all its publishers.
pub async fn datum(node: &Rc<dyn AdminNode>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let facts = node.facts();
    let (own, format) = (facts.data_center, facts.sofa_format);
    let name = |name| call.params.required(name);
    // SOFARegistry 6.x has defaults for the instance id and the data center.
    let is_v6 = format == SofaFormat::V6;
    let data_id = name("dataId")?;
    let instance_id = match call.params.value("instanceId") {
        None if is_v6 => "",
        _ => name("instanceId")?,
    };
    let id = DataInfoId::new(data_id, instance_id, name("group")?);
    let requested = call.params.value("dataCenter");
    let requested = requested.or(is_v6.then_some(own.as_str()));
    let absent = || reply::json(&requested.map_or(json!({}), |name| json!({ name: null })));
    if requested.is_some_and(|requested| requested != own) {
        return Ok(absent());
    }
    if let (Some((_, row)), Some(cluster)) = (node.slot_of(&id), node.cluster())
        && row.holders().all(|holder| holder != cluster.node)
    {
        let mut datum = remote_datum(&**node, &id, &row).await?;
        if !call.may_see_ids() {
            shape::redact_ids(&mut datum);
        }
        if is_v6 {
            format::convert_to_v6(&mut datum, &Value::Null);
        }
        let is_absent = datum == json!({});
        return Ok(if is_absent { absent() } else { reply::json(&datum) });
    }
    match gather::find_datum(&**node, &id).await?.filter(has_version) {
        Some(datum) => write_datum(node, datum, call.may_see_ids(), format).await,
        None => Ok(absent()),
    }
}

/// A lookup of an unknown service leaves a datum without a version.
fn has_version(datum: &DatumRow) -> bool {
    datum.publishers > 0 || datum.version > DatumVersion::UNKNOWN.wire()
}

/// Fetches a datum that other nodes store from the first of them that responds.
async fn remote_datum(
    node: &dyn AdminNode,
    id: &DataInfoId,
    row: &SlotRow,
) -> Result<Value, ApiError> {
    for holder in row.holders() {
        if let Ok(datum) = ask(node, holder, DatumJson(id.clone())).await {
            return Ok(datum);
        }
    }
    let nodes = node.cluster().map(|cluster| cluster.nodes);
    let nodes = nodes.into_iter().flatten();
    let holders = nodes.filter(|it| row.holders().any(|holder| holder == it.id));
    let holders: Vec<_> = holders.map(|it| label(&it)).collect();
    let why = message!(
        "datum_unavailable",
        "no node that stores {id} is responding: {holders}",
        id,
        holders = holders.join(", ")
    );
    Err(ApiError::Unavailable { why })
}

/// This node's replica of a datum, for another node.
pub(crate) async fn local_datum(
    node: &Rc<dyn AdminNode>,
    id: &DataInfoId,
) -> Result<HttpResponse, ApiError> {
    match gather::find_datum(&**node, id).await?.filter(has_version) {
        Some(datum) => write_datum(node, datum, true, SofaFormat::V5).await,
        None => Ok(reply::json(&json!({}))),
    }
}

/// Writes the fields in the order of SOFARegistry 5.4.2. The publishers are read after the version,
/// so they may be newer than it.
async fn write_datum(
    node: &Rc<dyn AdminNode>,
    datum: DatumRow,
    shows_ids: bool,
    format: SofaFormat,
) -> Result<HttpResponse, ApiError> {
    let (id, data_center) = (datum.data_info_id, node.facts().data_center);
    RowResponse::respond(node, async move |out| {
        (out.shows_ids, out.format) = (shows_ids, format);
        out.raw("{").await;
        out.value(&data_center).await;
        for (before, text) in [
            (":{\"dataInfoId\":", id.to_string().as_str()),
            (",\"dataCenter\":", &data_center),
            (",\"dataId\":", id.data_id()),
            (",\"instanceId\":", id.instance_id()),
            (",\"group\":", id.group()),
        ] {
            out.raw(before).await;
            out.value(&text).await;
        }
        out.raw(",\"pubMap\":{").await;
        out.rows("", stored(Selection::DataInfoId(id.clone())), write_entry).await?;
        let last = match format {
            SofaFormat::V5 => "\"containsUnPub\":false",
            SofaFormat::V6 => "\"recentVersions\":[]",
        };
        let version = datum.version;
        out.raw(&format!("}},\"version\":{version},{last}}}}}")).await;
        Ok(())
    })
    .await
}

fn stored(of: Selection) -> impl Fn(PageCursor) -> Query {
    move |after| Query::StoredPublishers { selection: of.clone(), after }
}

/// Writes a publisher, keyed by its registration id.
async fn write_entry(out: &mut RowResponse, mut row: PublisherRow) {
    out.redact_id(&mut row.registration);
    out.value(&row.registration.regist_id.to_string()).await;
    out.raw(":").await;
    format::write(out, &shape::publisher(&row), &Value::Null).await;
}

/// `/digest/connect/query` with `{"ip":"port"}` or, as in 6.x, `{"ip:port":"sessionIp:port"}`: the
/// publishers of these connections, grouped by connection.
pub async fn by_connection(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let body = params::json_body(call.headers(), &call.request.body)?;
    let invalid = || ApiError::Body {
        why: message!("body_of_strings", "must be an object of strings, such as {\"ip\":\"port\"}"),
    };
    let pairs = body.as_object().ok_or_else(invalid)?.iter();
    let connections = pairs.map(|(left, right)| {
        let right = right.as_str().ok_or_else(invalid)?;
        let (key, text) = match left.parse::<std::net::SocketAddr>() {
            Ok(_) => (format!("{left}_{right}"), left.clone()),
            Err(_) => (with_port(left, right), with_port(left, right)),
        };
        Ok((key, params::connection("connectId", &text)?))
    });
    let connections =
        params::bounded("connectId", connections.collect::<Result<Vec<_>, ApiError>>()?)?;
    let (shows_ids, format) = (call.may_see_ids(), node.facts().sofa_format);
    RowResponse::respond(node, async move |out| {
        (out.shows_ids, out.format) = (shows_ids, format);
        let mut rest = &connections[..];
        let mut before = "{";
        while !rest.is_empty() {
            let (written, left) = write_first(out, rest, &mut before).await?;
            debug_assert!(written > 0, "each pass must write at least one connection");
            rest = left;
        }
        out.raw(if before == "{" { "{}" } else { "}" }).await;
        Ok(())
    })
    .await
}

/// Writes the publishers of as many leading connections as fit in memory, and returns their number
/// and the remaining connections. One scan of the datums usually covers all of them.
async fn write_first<'a>(
    out: &mut RowResponse,
    connections: &'a [(String, SocketAddr)],
    before: &mut &'static str,
) -> Result<(usize, &'a [(String, SocketAddr)]), QueryError> {
    let grouped = GroupedPublishers::gather(out, connections).await?;
    if grouped.complete == 0 {
        let (key, address) = &connections[0];
        let head = format!("{before}{}:{{", Value::from(key.as_str()));
        let alone = Selection::Connections(Arc::new([*address].into()));
        if out.rows(&head, stored(alone), write_entry).await? > 0 {
            out.raw("}").await;
            *before = ",";
        }
        return Ok((1, &connections[1..]));
    }
    let _reserved = gather::reserve_rows(&*out.node, grouped.bytes)?;
    let (first, left) = connections.split_at(grouped.complete);
    for (key, address) in first {
        let mut comma = "";
        for held in grouped.of(address) {
            if comma.is_empty() {
                let head = format!("{before}{}:{{", Value::from(key.as_str()));
                out.raw(&head).await;
            }
            out.raw(comma).await;
            write_entry(out, held.clone().into()).await;
            comma = ",";
        }
        if !comma.is_empty() {
            out.raw("}").await;
            *before = ",";
        }
    }
    Ok((first.len(), left))
}

/// The memory limit for grouped publishers. It is lower in tests, which exceed it and serialize the
/// result.
pub const GROUPED_BYTES_MAX: usize =
    if cfg!(test) { 1 << 20 } else { limits::HTTP_GROUPED_BYTES_MAX };

/// Publishers grouped by their connection.
struct GroupedPublishers {
    /// The index at which each address first appears in the request.
    indexes: BTreeMap<SocketAddr, usize>,
    by_index: BTreeMap<usize, Vec<SharedPublisher>>,
    bytes: usize,
    /// The connections before this index are complete.
    complete: usize,
}

impl GroupedPublishers {
    async fn gather(
        out: &RowResponse,
        connections: &[(String, SocketAddr)],
    ) -> Result<Self, QueryError> {
        let addresses = connections.iter().map(|(_, address)| *address);
        let mut indexes = BTreeMap::new();
        for (index, address) in addresses.clone().enumerate() {
            indexes.entry(address).or_insert(index);
        }
        let mut grouped =
            Self { indexes, by_index: BTreeMap::new(), bytes: 0, complete: connections.len() };
        let of = Selection::Connections(Arc::new(addresses.collect()));
        let each = async |held: SharedPublisher| {
            grouped.add(held);
            Ok(())
        };
        gather::for_each(&*out.node, out.until, stored(of), each).await?;
        Ok(grouped)
    }

    /// Adds a publisher. Above the limit, the last connections are dropped and left for another
    /// scan.
    fn add(&mut self, held: SharedPublisher) {
        let indexes = self.indexes.get(&held.publisher.address.into()).copied();
        let Some(index) = indexes.filter(|&index| index < self.complete) else {
            return;
        };
        self.bytes += held_bytes(&held);
        self.by_index.entry(index).or_default().push(held);
        while self.bytes > GROUPED_BYTES_MAX
            && let Some((last, publishers)) = self.by_index.pop_last()
        {
            self.bytes -= publishers.iter().map(held_bytes).sum::<usize>();
            self.complete = last;
        }
    }

    fn of(&self, address: &SocketAddr) -> &[SharedPublisher] {
        let held = self.indexes.get(address);
        let held = held.and_then(|index| self.by_index.get(index));
        held.map_or(&[], Vec::as_slice)
    }
}

/// The memory that a publisher occupies here if its core drops it in the meantime.
fn held_bytes(held: &SharedPublisher) -> usize {
    size_of::<SharedPublisher>() + size_of::<Publisher>() + held.publisher.boxes.bytes().len()
}

fn with_port(ip: &str, port: &str) -> String {
    if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
}

/// `/digest/datum/count`. After a restart it also counts recovered publishers whose clients have
/// not reconnected.
pub async fn count(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let counts = gather::counts(node).await?;
    let facts = node.facts();
    let data_center = facts.data_center;
    let mut line = match counts.datums {
        0 if facts.sofa_format == SofaFormat::V5 => "CacheDigest datum cache is empty".to_owned(),
        datums => format!(
            "CacheDigest [Datum] size of datum in {data_center} is {datums},\
             [Publisher] size of publisher in {data_center} is {}",
            counts.stored_publishers
        ),
    };
    if counts.awaiting_publishers > 0 {
        let awaiting = counts.awaiting_publishers;
        line += &format!(",[Awaiting] size of publisher awaiting its client is {awaiting}");
    }
    Ok(text_line(call, line))
}

/// `/datum/api/getDatumSizes`: the number of datums in each data center.
pub async fn sizes(node: &dyn AdminNode, _: &ApiCall) -> Result<HttpResponse, ApiError> {
    let counts = gather::counts(node).await?;
    Ok(reply::json(&json!({ node.facts().data_center: counts.datums })))
}

/// `/datum/api/summary/query`: the number of publishers of each datum.
pub async fn summary(node: &Rc<dyn AdminNode>, _: &ApiCall) -> Result<HttpResponse, ApiError> {
    RowResponse::respond(node, async |out| {
        out.raw("{").await;
        let query = |after| Query::Services { after };
        let write = async |out: &mut RowResponse, row: DatumRow| {
            out.value(&row.data_info_id.to_string()).await;
            out.raw(&format!(":{}", row.publishers)).await;
        };
        out.rows("", query, write).await?;
        out.raw("}").await;
        Ok(())
    })
    .await
}

/// `/digest/datum/getDataInfoIdList`: each datum's data center, id and publisher count, separated
/// by commas.
pub async fn data_info_ids(
    node: &Rc<dyn AdminNode>,
    _: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let data_center = node.facts().data_center;
    RowResponse::respond(node, async move |out| {
        let query = |after| Query::Services { after };
        let write = async |out: &mut RowResponse, row: DatumRow| {
            out.value(&format!("{data_center},{},{}", row.data_info_id, row.publishers)).await;
        };
        out.list(query, write).await
    })
    .await
}

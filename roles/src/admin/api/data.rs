//! The handlers of the data port (9622), which show the stored datums.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::cluster::slots::Row;
use rollcall_core::limits;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::model::publisher::Publisher;
use rollcall_core::query::{Cursor, DatumRow, HeldPublisher, PublisherRow, Query, Selection};
use rollcall_io::http::Response;
use serde_json::{Value, json};

use super::session::{declared, role_of};
use super::{Asked, discovery, json as shape};
use crate::admin::gather::{self, Out};
use crate::admin::node::{Node, Unanswered, label};
use crate::admin::params;
use crate::admin::peer_query::Digest;
use crate::admin::reply::{self, Problem};

/// `/digest/datum/query?dataId=&group=&instanceId=&dataCenter=`: the datum with all its publishers.
pub(in crate::admin) async fn datum(
    node: &Rc<dyn Node>,
    asked: &Asked,
) -> Result<Response, Problem> {
    let name = |name| asked.params.required(name);
    let id = DataInfoId::new(name("dataId")?, name("instanceId")?, name("group")?);
    let own = node.facts().data_center;
    let wanted = asked.params.value("dataCenter");
    if let Some(other) = wanted.filter(|wanted| *wanted != own) {
        return Ok(reply::json(&json!({ other: null })));
    }
    if let (Some((_, row)), Some(cluster)) = (node.slot_of(&id), node.cluster())
        && row.holders().all(|holder| holder != cluster.node)
    {
        return datum_elsewhere(&**node, &id, &row, asked.sees_ids()).await;
    }
    match (gather::find_datum(&**node, &id).await?, wanted) {
        (Some(datum), _) => write_datum(node, own, datum, asked.sees_ids()).await,
        (None, Some(wanted)) => Ok(reply::json(&json!({ wanted: null }))),
        (None, None) => Ok(reply::json(&json!({}))),
    }
}

/// Fetches a datum that other nodes store from the first of them that responds.
async fn datum_elsewhere(
    node: &dyn Node,
    id: &DataInfoId,
    row: &Row,
    shows_ids: bool,
) -> Result<Response, Problem> {
    for holder in row.holders() {
        let Some(told) = node.digest_of(holder, Digest::Datum(id.clone())).await else {
            continue;
        };
        if shows_ids {
            return Ok(reply::typed(reply::JSON, told));
        }
        if let Ok(mut datum) = serde_json::from_slice(&told) {
            shape::veil(&mut datum);
            return Ok(reply::json(&datum));
        }
    }
    let nodes = node.cluster().map(|cluster| cluster.nodes);
    let nodes = nodes.into_iter().flatten();
    let has_it = nodes.filter(|it| row.holders().any(|holder| holder == it.id));
    let has_it: Vec<_> = has_it.map(|it| label(&it)).collect();
    let why = format!(
        "no node that stores {id} is responding: {}",
        has_it.join(", ")
    );
    Err(Problem::Unavailable { why })
}

/// This node's replica of a datum.
pub(in crate::admin) async fn own_datum(
    node: &Rc<dyn Node>,
    id: &DataInfoId,
    shows_ids: bool,
) -> Result<Response, Problem> {
    match gather::find_datum(&**node, id).await? {
        Some(datum) => write_datum(node, node.facts().data_center, datum, shows_ids).await,
        None => Ok(reply::json(&json!({}))),
    }
}

/// Writes the fields in the order of SOFARegistry 5.4.2. The publishers are read after the version,
/// so they may be newer than it.
async fn write_datum(
    node: &Rc<dyn Node>,
    data_center: String,
    datum: DatumRow,
    shows_ids: bool,
) -> Result<Response, Problem> {
    let id = datum.data_info_id;
    Out::answer(node, async move |out| {
        out.shows_ids = shows_ids;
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
        out.rows("", stored(Selection::DataInfoId(id.clone())), write_entry)
            .await?;
        out.raw(&format!(
            "}},\"version\":{},\"containsUnPub\":false}}}}",
            datum.version
        ))
        .await;
        Ok(())
    })
    .await
}

fn stored(of: Selection) -> impl Fn(Cursor) -> Query {
    move |after| Query::StoredPublishers {
        of: of.clone(),
        after,
    }
}

/// Writes a publisher, keyed by its registration id.
async fn write_entry(out: &mut Out, mut row: PublisherRow) {
    out.veil(&mut row.registration);
    out.value(&row.registration.regist_id.to_string()).await;
    out.raw(":").await;
    out.value(&shape::publisher(&row)).await;
}

/// `/digest/connect/query` with `{"ip":"port"}` or, as in 6.x, `{"ip:port":"sessionIp:port"}`: the
/// publishers of these connections, grouped by connection.
pub(in crate::admin) async fn by_connection(
    node: &Rc<dyn Node>,
    asked: &Asked,
) -> Result<Response, Problem> {
    let body = params::json_body(asked.headers(), &asked.request.body)?;
    let wrong = || Problem::Body {
        why: "must be an object of strings, such as {\"ip\":\"port\"}".into(),
    };
    let pairs = body.as_object().ok_or_else(wrong)?.iter();
    let connections = pairs.map(|(left, right)| {
        let right = right.as_str().ok_or_else(wrong)?;
        let (shown, text) = match left.parse::<std::net::SocketAddr>() {
            Ok(_) => (format!("{left}_{right}"), left.clone()),
            Err(_) => (with_port(left, right), with_port(left, right)),
        };
        Ok((shown, params::connection("connectId", &text)?))
    });
    let connections = params::bounded(
        "connectId",
        connections.collect::<Result<Vec<_>, Problem>>()?,
    )?;
    let shows_ids = asked.sees_ids();
    Out::answer(node, async move |out| {
        out.shows_ids = shows_ids;
        let mut rest = &connections[..];
        let mut before = "{";
        while !rest.is_empty() {
            let (told, left) = write_first(out, rest, &mut before).await?;
            debug_assert!(told > 0, "each walk gets further");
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
    out: &mut Out,
    connections: &'a [(String, SocketAddr)],
    before: &mut &'static str,
) -> Result<(usize, &'a [(String, SocketAddr)]), Unanswered> {
    let grouped = Grouped::gather(out, connections).await?;
    if grouped.whole == 0 {
        let (shown, address) = &connections[0];
        let head = format!("{before}{}:{{", Value::from(shown.as_str()));
        let alone = Selection::Connections(Arc::new([*address].into()));
        if out.rows(&head, stored(alone), write_entry).await? > 0 {
            out.raw("}").await;
            *before = ",";
        }
        return Ok((1, &connections[1..]));
    }
    let (first, left) = connections.split_at(grouped.whole);
    for (shown, address) in first {
        let mut comma = "";
        for held in grouped.of(address) {
            if comma.is_empty() {
                let head = format!("{before}{}:{{", Value::from(shown.as_str()));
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
pub(in crate::admin) const GROUPED_BYTES_MAX: usize = if cfg!(test) {
    1 << 20
} else {
    limits::HTTP_GROUPED_BYTES_MAX
};

/// Publishers grouped by their connection.
struct Grouped {
    /// The index at which each address first appears in the request.
    listed: BTreeMap<SocketAddr, usize>,
    by_place: BTreeMap<usize, Vec<HeldPublisher>>,
    bytes: usize,
    /// The connections before this index are complete.
    whole: usize,
}

impl Grouped {
    async fn gather(out: &Out, connections: &[(String, SocketAddr)]) -> Result<Self, Unanswered> {
        let addresses = connections.iter().map(|(_, address)| *address);
        let mut listed = BTreeMap::new();
        for (place, address) in addresses.clone().enumerate() {
            listed.entry(address).or_insert(place);
        }
        let mut grouped = Self {
            listed,
            by_place: BTreeMap::new(),
            bytes: 0,
            whole: connections.len(),
        };
        let of = Selection::Connections(Arc::new(addresses.collect()));
        let each = async |held: HeldPublisher| {
            grouped.add(held);
            Ok(())
        };
        gather::for_each(&*out.node, out.until, stored(of), each).await?;
        Ok(grouped)
    }

    /// Adds a publisher. Above the limit, the last connections are dropped and left for another
    /// scan.
    fn add(&mut self, held: HeldPublisher) {
        let listed = self.listed.get(&held.publisher.address.into()).copied();
        let Some(place) = listed.filter(|&place| place < self.whole) else {
            return;
        };
        self.bytes += weight(&held);
        self.by_place.entry(place).or_default().push(held);
        while self.bytes > GROUPED_BYTES_MAX
            && let Some((last, publishers)) = self.by_place.pop_last()
        {
            self.bytes -= publishers.iter().map(weight).sum::<usize>();
            self.whole = last;
        }
    }

    fn of(&self, address: &SocketAddr) -> &[HeldPublisher] {
        let held = self.listed.get(address);
        let held = held.and_then(|place| self.by_place.get(place));
        held.map_or(&[], Vec::as_slice)
    }
}

/// The memory that a publisher occupies here if its core drops it in the meantime.
fn weight(held: &HeldPublisher) -> usize {
    size_of::<HeldPublisher>() + size_of::<Publisher>() + held.publisher.boxes.bytes().len()
}

fn with_port(ip: &str, port: &str) -> String {
    if ip.contains(':') {
        format!("[{ip}]:{port}")
    } else {
        format!("{ip}:{port}")
    }
}

/// `/digest/datum/count`. After a restart it also counts recovered publishers whose clients have
/// not reconnected.
pub(in crate::admin) async fn count(node: &dyn Node, asked: &Asked) -> Result<Response, Problem> {
    let counts = gather::counts(node).await?;
    let data_center = node.facts().data_center;
    let mut line = match counts.datums {
        0 => "CacheDigest datum cache is empty".to_owned(),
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
    Ok(declared(asked, line))
}

/// `/datum/api/getDatumSizes`: the number of datums in each data center.
pub(in crate::admin) async fn sizes(node: &dyn Node) -> Result<Response, Problem> {
    let counts = gather::counts(node).await?;
    Ok(reply::json(
        &json!({ node.facts().data_center: counts.datums }),
    ))
}

/// `/datum/api/summary/query`: the number of publishers of each datum.
pub(in crate::admin) async fn summary(node: &Rc<dyn Node>) -> Result<Response, Problem> {
    Out::answer(node, async |out| {
        out.raw("{").await;
        let query = |after| Query::Datums { after };
        let write = async |out: &mut Out, row: DatumRow| {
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
pub(in crate::admin) async fn data_info_ids(node: &Rc<dyn Node>) -> Result<Response, Problem> {
    let data_center = node.facts().data_center;
    Out::answer(node, async move |out| {
        let query = |after| Query::Datums { after };
        let write = async |out: &mut Out, row: DatumRow| {
            out.value(&format!(
                "{data_center},{},{}",
                row.data_info_id, row.publishers
            ))
            .await;
        };
        out.list(query, write).await
    })
    .await
}

/// `/digest/{type}/serverList/query`: the hosts of a role by data center. As in SOFARegistry 5.4.2,
/// the list of data nodes excludes this node.
pub(in crate::admin) fn server_list(node: &dyn Node, asked: &Asked) -> Result<Response, Problem> {
    let facts = node.facts();
    let has_role = role_of(&asked.capture)?;
    let shows_itself = asked.capture != "data" && has_role(&facts.roles);
    let own = shows_itself.then(|| discovery::own_host(node, &facts, &asked.request));
    let others = facts.others.iter().filter(|other| has_role(&other.roles));
    let hosts: Vec<String> = own
        .into_iter()
        .chain(others.map(|other| other.host.clone()))
        .collect();
    Ok(reply::json(&json!({ facts.data_center: hosts })))
}

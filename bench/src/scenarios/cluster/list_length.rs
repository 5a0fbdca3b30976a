//! Measures how list length affects the cost of one change on nodes without a subscriber of the
//! list.

use std::io;
use std::time::Duration;

use rollcall_protocol::sofa::Boxes;
use serde_json::json;

use super::latency::data_ids;
use super::nodes::Nodes;
use super::traffic::TrafficMeter;
use crate::harness::clients::Clients;
use crate::harness::passive_clients::PassiveClients;
use crate::harness::wire::{self, Registration};
use crate::report::{Report, rounded};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: one change in a list of so many publishers";
/// The node indexes of the publishers, the service's owner and the subscriber.
const PUBLISHER_NODE: usize = 0;
const OWNER_NODE: usize = 1;
const SUBSCRIBER_NODE: usize = 2;
/// Enough services that the intended node owns at least one.
const CANDIDATES: usize = 64;
/// Registrations sent before the responses are awaited.
const BATCH: usize = 1_000;

/// Makes `changes` single-publisher changes to a list of each length. `lengths` must start with the
/// shortest.
pub(super) fn run(
    nodes: &Nodes,
    lengths: &[usize],
    changes: usize,
    report: &mut Report,
) -> io::Result<()> {
    let mut shortest = None;
    for &publishers in lengths {
        let mut list = PublishedList::publish(nodes, publishers)?;
        let (meter, cpu) = (TrafficMeter::start(nodes)?, cpu_time(nodes));
        for change in 0..changes {
            let version = 2 + i64::try_from(change / publishers).expect("few rounds");
            list.change(change % publishers..change % publishers + 1, version)?;
        }
        let each = |sum: f64| sum / changes as f64;
        let traffic = meter.read(nodes)?;
        let bytes = each(traffic.bytes);
        let cpu_us = each((cpu_time(nodes) - cpu).as_secs_f64() * 1e6);
        let (least_bytes, least_cpu_us) = *shortest.get_or_insert((bytes, cpu_us));
        report.row(
            TITLE,
            json!({
                "publishers": publishers,
                "link_bytes_each": bytes.round(),
                "link_messages_each": traffic.messages.map(|all| rounded(each(all))),
                "cpu_us_each": rounded(cpu_us),
                "bytes_by_shortest": rounded(bytes / least_bytes),
                "cpu_by_shortest": rounded(cpu_us / least_cpu_us),
            }),
        );
        let problem = list.passive.problem();
        problem.into_iter().for_each(|problem| report.problem(problem));
    }
    Ok(())
}

/// Returns the CPU time of the nodes that only publish, own and replicate.
fn cpu_time(nodes: &Nodes) -> Duration {
    let working = [PUBLISHER_NODE, OWNER_NODE].map(|number| nodes.up(number));
    let times = working.into_iter().flatten();
    times.filter_map(|node| node.cpu_time()).sum()
}

/// A service with its publishers and one subscriber.
struct PublishedList {
    data_id: String,
    clients: Clients,
    passive: PassiveClients,
    connection: usize,
}

impl PublishedList {
    fn publish(nodes: &Nodes, publishers: usize) -> io::Result<Self> {
        let candidates = data_ids(&format!("Length{publishers}x"), CANDIDATES);
        let owners = nodes.owners(&candidates)?;
        let mut owned = owners.into_iter().filter(|(_, owner)| *owner == OWNER_NODE);
        let (data_id, _) = owned.next().ok_or_else(|| io::Error::other("a node owns nothing"))?;
        let mut clients = Clients::new()?;
        let mut list = Self {
            data_id,
            connection: clients.connect(nodes.address(PUBLISHER_NODE), 1)?.start,
            passive: PassiveClients::default(),
            clients,
        };
        for first in (0..publishers).step_by(BATCH) {
            list.change(first..publishers.min(first + BATCH), 1)?;
        }
        let subscriber = list.clients.connect(nodes.address(SUBSCRIBER_NODE), 1)?;
        let registration = list.registration(2, 0, 1);
        list.passive.register(&mut list.clients, subscriber, 1, |_, out| {
            registration.subscribe(1, out);
            1
        })?;
        Ok(list)
    }

    /// Publishes `version` for each of these publishers and waits for all responses.
    fn change(&mut self, publishers: std::ops::Range<usize>, version: i64) -> io::Result<()> {
        let mut frames = Vec::new();
        for number in publishers.clone() {
            let text = format!("10.0.0.1:12200?publisher={number:08}&version={version:08}");
            let boxes: Boxes = [text.as_str()].into_iter().collect();
            let request_id = u32::try_from(number).expect("fewer than request ids");
            self.registration(1, number, version).publish(request_id, &boxes, &mut frames);
        }
        let at = self.connection..self.connection + 1;
        self.passive.register(&mut self.clients, at, 0, |_, out| {
            out.append(&mut frames);
            publishers.len()
        })
    }

    fn registration(&self, kind: u16, number: usize, version: i64) -> Registration {
        Registration {
            data_id: self.data_id.clone(),
            register_id: wire::register_id(kind, number),
            version,
        }
    }
}

//! Finds the instances in a received list. It scans for their marks, because parsing a long list would take longer
//! than the server needs to send it.

use std::sync::Mutex;
use std::time::Instant;

use memchr::memmem::Finder;
use rollcall_protocol::sofa::ReceivedData;
use rollcall_protocol::support::tables::Seed;
use serde_json::Value as Json;

use super::context::lock;
use super::plan::{Plan, address_checksum};
use super::workload::PeakOperation;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mark {
    pub(super) topic: usize,
    pub(super) index: usize,
    pub(super) revision: u32,
    /// That of the registered address.
    pub(super) checksum: u32,
}

/// How a list arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) node: usize,
    /// `None` for a push.
    pub(super) requested_at: Option<Instant>,
    pub(super) at: Instant,
}

#[derive(Clone, Debug, Default)]
pub(super) struct List {
    /// The instances that would get calls.
    pub(super) marks: Vec<Mark>,
    /// One of them has no mark of this run, or not the address that belongs to its mark.
    pub(super) has_unmarked: bool,
    pub(super) version: Option<i64>,
    /// Its protocol has the client discard a list whose version is lower.
    pub(super) is_discarded_if_older: bool,
}

#[derive(Debug)]
pub(super) struct Scanner {
    mark: Finder<'static>,
    name: Finder<'static>,
    ip: Finder<'static>,
    port: Finder<'static>,
    healthy: Finder<'static>,
    disabled: Finder<'static>,
    version: Finder<'static>,
    /// A config entry has these bytes, with its mark in place of the first ones.
    config_padding: Vec<u8>,
    /// One for each service in a closed loop of queries, and otherwise none.
    last_responses: Vec<Mutex<Option<ScannedResponse>>>,
    seed: Seed,
}

#[derive(Debug)]
struct ScannedResponse {
    /// Covers all of its bytes. Keeping them would take 3 KiB for a service of ten.
    hash: u64,
    list: List,
}

impl Scanner {
    pub(super) fn new(plan: &Plan) -> Self {
        let queries = plan.workload.closed_loop.filter(|it| it.operation == PeakOperation::Query);
        let services = queries.map_or(0, |_| plan.workload.services);
        Self {
            mark: Finder::new(&plan.mark_prefix).into_owned(),
            name: Finder::new(plan.name_prefix()).into_owned(),
            ip: Finder::new(r#""ip":"#),
            port: Finder::new(r#""port":"#),
            healthy: Finder::new(r#""healthy":true"#),
            disabled: Finder::new(r#""enabled":false"#),
            version: Finder::new(r#""lastRefTime":"#),
            config_padding: vec![b'x'; plan.workload.config_bytes],
            last_responses: (0..services).map(|_| Mutex::default()).collect(),
            seed: Seed(plan.run_id.into()),
        }
    }

    /// The first topic that a message names.
    pub(super) fn topic(&self, bytes: &[u8]) -> Option<usize> {
        number(&mut after(&self.name, bytes).next()?)
    }

    pub(super) fn marks<'a>(&'a self, bytes: &'a [u8]) -> impl Iterator<Item = Mark> {
        after(&self.mark, bytes).filter_map(|mut rest| {
            Some(Mark {
                topic: number(&mut rest)?,
                index: number(&mut rest)?,
                revision: number(&mut rest)?,
                checksum: number(&mut rest)?,
            })
        })
    }

    /// Reads a config entry, by itself or as a JSON string. Damaged content counts as unmarked.
    pub(super) fn config(&self, bytes: &[u8]) -> List {
        let content = &bytes[self.mark.find(bytes).unwrap_or(bytes.len())..];
        let is_in_mark = |it: u8| it.is_ascii_hexdigit() || matches!(it, b'z' | b'_');
        let (mark, rest) =
            content.split_at(content.iter().take_while(|&&it| is_in_mark(it)).count());
        let padding = self.config_padding.get(mark.len()..).unwrap_or_default();
        let is_whole = matches!(rest.strip_prefix(padding), Some([] | [b'"', ..]));
        let marks = Vec::from_iter(self.marks(mark));
        List { has_unmarked: marks.is_empty() || !is_whole, marks, ..List::default() }
    }

    /// Reads a Nacos list, by itself or inside a gRPC message.
    pub(super) fn nacos(&self, json: &[u8]) -> List {
        let version =
            after(&self.version, json).next().and_then(|it| number(&mut it.trim_ascii_start()));
        let mut list = List { marks: self.marks(json).collect(), version, ..List::default() };
        if self.has_addresses(json, &list.marks)
            && self.healthy.find_iter(json).count() == list.marks.len()
            && self.disabled.find(json).is_none()
        {
            return list;
        }
        let json: Json = serde_json::from_slice(json).unwrap_or_default();
        let hosts = json.get("serviceInfo").unwrap_or(&json)["hosts"].as_array();
        list.marks.clear();
        for host in hosts
            .into_iter()
            .flatten()
            .filter(|it| it["healthy"] != false && it["enabled"] != false)
        {
            let host = host.to_string().into_bytes();
            let mark = self.marks(&host).next().filter(|&it| self.has_addresses(&host, &[it]));
            list.has_unmarked |= mark.is_none();
            list.marks.extend(mark);
        }
        list
    }

    /// The same for the response to a query. One that repeats the last response for its service is not scanned again.
    pub(super) fn queried(&self, topic: usize, json: &[u8]) -> List {
        let Some(last) = self.last_responses.get(topic) else {
            return self.nacos(json);
        };
        let (hash, mut last) = (self.seed.hasher().hash_one(json), lock(last));
        last.take_if(|it| it.hash != hash);
        let scanned = last.get_or_insert_with(|| {
            let mut list = self.nacos(json);
            // Saves the check from sorting every copy.
            list.marks.sort_unstable_by_key(|it| it.index);
            ScannedResponse { hash, list }
        });
        scanned.list.clone()
    }

    /// Reads the values of a Bolt list, each of which starts with its address.
    pub(super) fn bolt(&self, push: &ReceivedData<'_>) -> List {
        let mut list =
            List { version: push.version, is_discarded_if_older: true, ..List::default() };
        for text in push.data.iter().flat_map(|(_, it)| it.texts()) {
            // A long text has several chunks, and no single payload.
            let joined = text.filter(|it| it.payload().is_empty()).map(|it| it.to_string_lossy());
            let mut rest = joined
                .as_deref()
                .map(str::as_bytes)
                .or(text.map(|it| it.payload()))
                .unwrap_or_default();
            let checksum = address_checksum(ip(&mut rest), port(rest));
            let mark = self.marks(rest).next().filter(|it| u64::from(it.checksum) == checksum);
            list.has_unmarked |= mark.is_none();
            list.marks.extend(mark);
        }
        list
    }

    fn has_addresses(&self, json: &[u8], marks: &[Mark]) -> bool {
        let ips = after(&self.ip, json).map(|it| ip(&mut it.get(1..).unwrap_or_default())).sum();
        address_checksum(ips, after(&self.port, json).map(port).sum())
            == address_checksum(marks.iter().map(|it| u64::from(it.checksum)).sum(), 0)
    }
}

fn ip(rest: &mut &[u8]) -> u64 {
    u32::from_be_bytes([(); 4].map(|()| number(rest).unwrap_or(u8::MAX))).into()
}

fn port(mut text: &[u8]) -> u64 {
    number::<u16>(&mut text).map_or(0, u64::from)
}

fn after<'a>(finder: &'a Finder<'static>, bytes: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    finder.find_iter(bytes).map(move |at| &bytes[at + finder.needle().len()..])
}

/// Takes a decimal number and the byte after it.
fn number<T: TryFrom<u64>>(rest: &mut &[u8]) -> Option<T> {
    let digits = rest.iter().take(19).take_while(|it| it.is_ascii_digit());
    let (len, value) =
        digits.fold((0, 0), |(len, value), digit| (len + 1, value * 10 + u64::from(digit - b'0')));
    *rest = rest.get(len + 1..).unwrap_or_default();
    T::try_from(value).ok().filter(|_| len > 0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::load::plan::Instance;
    use crate::load::workload::{ClosedLoop, Workload};

    #[test]
    fn a_response_that_differs_from_the_last_is_scanned_again() {
        let (operation, round) = (PeakOperation::Query, Duration::from_secs(1));
        let closed_loop = Some(ClosedLoop { operation, calls: 1, warm_up: round, round });
        let mut plan = Plan::new(Workload::default(), 0xabc, None).expect("valid");
        plan.workload.closed_loop = closed_loop;
        let scanner = Scanner::new(&plan);
        let read = |revision, port: u32| {
            let instance = Instance { topic: 0, index: 0, revision, generation: 0, variant: 0 };
            let (ip, metadata) = (plan.ip(0, 0), plan.metadata_json(instance));
            let host = format!(r#""ip":"{ip}","port":{port},"healthy":true,"metadata":{metadata}"#);
            let list = scanner.queried(0, format!(r#"{{"hosts":[{{{host}}}]}}"#).as_bytes());
            (list.marks.first().map(|it| it.revision), list.has_unmarked)
        };

        assert_eq!([read(1, 20_000), read(1, 20_000)], [(Some(1), false); 2]);
        assert_eq!(read(2, 20_000), (Some(2), false));
        assert_eq!([read(2, 20_001), read(2, 20_001)], [(None, true); 2]);
        assert!(lock(&scanner.last_responses[0]).is_some());
    }

    #[test]
    fn a_config_entry_must_have_its_whole_content() {
        let workload = Workload { services: 1, configs: 1, ..Workload::default() };
        let plan = Plan::new(workload, 0xabc, None).expect("valid");
        let content = plan.config_content(Instance {
            topic: 1,
            index: 0,
            revision: 2,
            generation: 0,
            variant: 3,
        });
        let is_right = |text: &str| !Scanner::new(&plan).config(text.as_bytes()).has_unmarked;

        assert!(is_right(&content) && is_right(&format!(r#"{{"content":"{content}"}}"#)));
        assert!(!is_right(&content[..content.len() - 1]));
        assert!(!is_right(&format!("{content}x")));
        assert!(!is_right(&content.replacen("xx", "xy", 1)));
        assert!(!is_right(""));
    }
}

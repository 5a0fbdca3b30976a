//! The `nacos3` scenario: the server's CPU time for a fuzzy watch and for an MCP query.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

use serde_json::{Value as Json, json};

use crate::args::Nacos3;
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::process::cpu_time;
use crate::harness::target::Target;
use crate::harness::wire::random_id;
use crate::peers::nacos::BlockingClient;
use crate::report::{Plot, Report, Series, median, rounded};

const TITLE: &str = "nacos3: CPU time of the server";
const TOOL_COUNT: usize = 20;

/// A server, and the prefix of the names in this run.
struct Bench<'a> {
    grpc: SocketAddr,
    pid: u32,
    prefix: String,
    options: &'a Nacos3,
}

pub(crate) fn run(
    common: &CommonOptions,
    options: &Nacos3,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    let node = Target::start(Kind::ForNacos, layout, common.cores)?;
    let own = ("Rollcall", node.address.socket, node.pid().expect("this program has started it"));
    let peer = options.peer.zip(options.peer_pid).map(|(grpc, pid)| ("Nacos", grpc, pid));
    let mut series = Vec::new();
    for (server, grpc, pid) in [own].into_iter().chain(peer) {
        let bench = Bench { grpc, pid, prefix: format!("bench{:08x}", random_id()), options };
        let mut measured = |operation: &str, rounds: Vec<f64>| {
            let points = (1..).map(f64::from).zip(rounds.iter().map(|it| it * 1e3)).collect();
            series.push(Series { name: format!("{server}: {operation}"), lines: vec![points] });
            median(rounds[options.samples..].iter().copied())
        };
        let first_sync = measured("first sync", bench.first_sync()?);
        let change = measured("change", bench.change()?);
        let mcp_query = measured("MCP queries", bench.mcp_queries()?) / options.queries as f64;
        let row = json!({
            "server": server,
            "names": options.names,
            "first_sync_ms": rounded(first_sync * 1e3),
            "watchers": options.watchers,
            "change_ms": rounded(change * 1e3),
            "mcp_query_us": rounded(mcp_query * 1e6),
        });
        report.row(TITLE, row);
    }
    let title = "Each round, of which the first half is the warm-up".to_owned();
    report.plot(TITLE, Plot::over("round", title, "ms", series));
    Ok(())
}

fn register(provider: &mut BlockingClient, service: &str) -> io::Result<()> {
    let request = json!({
        "namespace": "public", "groupName": "DEFAULT_GROUP", "serviceName": service, "type": "registerInstance",
        "instance": {"ip": "127.1.0.1", "port": 80},
    });
    provider.call("InstanceRequest", &request).map(drop)
}

impl Bench<'_> {
    /// The CPU seconds of each round. The first half warms the server up.
    fn cpu_seconds(&self, mut round: impl FnMut(usize) -> io::Result<()>) -> io::Result<Vec<f64>> {
        let times = (0..2 * self.options.samples).map(|number| {
            let before = cpu_time(self.pid);
            round(number).map(|()| cpu_time(self.pid).saturating_sub(before).as_secs_f64())
        });
        times.collect()
    }

    fn watch(&self, kind: &str) -> io::Result<BlockingClient> {
        let mut watcher = BlockingClient::connect(self.grpc)?;
        let request = json!({
            "namespace": "public", "groupKeyPattern": format!("public>>DEFAULT_GROUP>>{}-{kind}*", self.prefix),
            "watchType": "WATCH", "initializing": true, "receivedGroupKeys": [],
        });
        watcher.call("NamingFuzzyWatchRequest", &request)?;
        Ok(watcher)
    }

    /// The number of names in a new watcher's first sync.
    fn count_names(&self) -> io::Result<usize> {
        let (mut watcher, mut keys) = (self.watch("all")?, BTreeSet::new());
        loop {
            let push = watcher.next_push()?;
            keys.extend(
                push["contexts"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(|it| it["serviceKey"].to_string()),
            );
            if push["syncType"] == "FINISH_FUZZY_WATCH_INIT_NOTIFY" {
                return Ok(keys.len());
            }
        }
    }

    fn first_sync(&self) -> io::Result<Vec<f64>> {
        let (mut provider, names) = (BlockingClient::connect(self.grpc)?, self.options.names);
        (0..names)
            .try_for_each(|it| register(&mut provider, &format!("{}-all{it}", self.prefix)))?;
        self.cpu_seconds(|_| {
            // A provider that sends nothing is taken for dead.
            provider.call("HealthCheckRequest", &json!({}))?;
            match self.count_names()? {
                count if count == names => Ok(()),
                count => {
                    Err(io::Error::other(format!("a first sync has {count} of {names} names")))
                }
            }
        })
    }

    /// Includes what the server spends on its watchers until the change is sent.
    fn change(&self) -> io::Result<Vec<f64>> {
        // Nacos takes a second for a first sync, and closes silent connections, so the syncs end in the first round.
        let watchers = (0..self.options.watchers).map(|_| self.watch("new"));
        let mut watchers = watchers.collect::<io::Result<Vec<_>>>()?;
        let mut provider = BlockingClient::connect(self.grpc)?;
        self.cpu_seconds(|number| {
            let name = format!("{}-new{number}", self.prefix);
            register(&mut provider, &name)?;
            for watcher in &mut watchers {
                // A sync that is still due may have the name too.
                while !watcher.next_push()?.to_string().contains(&format!("{name}\"")) {}
            }
            Ok(())
        })
    }

    fn mcp_queries(&self) -> io::Result<Vec<f64>> {
        let (mut client, name) = (BlockingClient::connect(self.grpc)?, &self.prefix);
        let schema = json!({"type": "object", "properties": {"city": {"type": "string", "description": "The name of a city"}}});
        let tool = |it| json!({"name": format!("tool{it}"), "description": "Returns a forecast", "inputSchema": schema});
        let server = json!({
            "name": name, "protocol": "mcp-sse", "versionDetail": {"version": "1"}, "remoteServerConfig": {"exportPath": "/sse"},
        });
        let tools = json!({"tools": Json::from_iter((0..TOOL_COUNT).map(tool))});
        let release =
            json!({"mcpName": name, "serverSpecification": server, "toolSpecification": tools});
        client.call("ReleaseMcpServerRequest", &release)?;
        let endpoint = json!({"mcpName": name, "address": "127.1.0.1", "port": 80, "version": "1", "type": "registerEndpoint"});
        client.call("McpServerEndpointRequest", &endpoint)?;
        let (query, count) = (json!({"mcpName": name}), self.options.queries);
        let round =
            |_| (0..count).try_for_each(|_| client.call("QueryMcpServerRequest", &query).map(drop));
        self.cpu_seconds(round)
    }
}

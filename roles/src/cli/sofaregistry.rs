//! `rollcall export-sofaregistry`: reads the persistent data of a running SOFARegistry, for
//! `rollcall restore`.
//!
//! SOFARegistry cannot list its values, and 5.4.2 has no HTTP path that reads one. The ids therefore
//! come from the configurators in its digests, and the values from configurators of our own.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::config::Advertise;
use rollcall_base::http::params;
use rollcall_base::output::{Output, report, warn};
use rollcall_client_core::{
    ClientIdentity, ClientMachine, PUSH_BYTES_MAX, RegistrationKey, ServerEvent,
};
use rollcall_io::clock::Clock;
use rollcall_io::host::random;
use rollcall_meta_core::Blacklist;
use rollcall_protocol::bolt::{self, Decoded};
use rollcall_protocol::model::names::{DEFAULT_ZONE, DataInfoId};
use rollcall_protocol::sofa::Boxes;
use serde_json::{Value, json};

use crate::cli::admin_commands::escaped;
use crate::cli::client::CommandClient;

/// The HTTP port of a session server.
const HTTP_PORT: u16 = 9603;
/// How long the server may take to connect, or to push the next value.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The interval at which registrations that were not accepted are looked at again.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The version and the value of each id.
type Values = BTreeMap<DataInfoId, (i64, Option<String>)>;

/// Returns the blacklist, the values that clients watch and the values with these ids, one per
/// line, in the form of SOFARegistry 6.x's `/persistentData/query`.
pub fn export(servers: &[String], ids: &[String]) -> Result<Output, StatusError> {
    let named = ids.iter().map(|text| parse_id(text)).collect::<Result<BTreeSet<_>, _>>()?;
    let servers =
        servers.iter().map(|text| SessionServer::new(text)).collect::<Result<Vec<_>, _>>()?;
    let mut wanted = named.clone();
    wanted.insert(Blacklist::data_info_id());
    for server in &servers {
        wanted.extend(server.watched_ids()?);
    }
    let first =
        servers.first().ok_or_else(|| StatusError::Refused("name a session server".to_owned()))?;
    let address = first.bolt_address()?;
    let values = read_values(&address, &wanted).map_err(|error| {
        StatusError::Refused(format!("cannot read the values from {address}: {error}"))
    })?;
    let (mut output, mut count) = (Output::default(), 0);
    for (id, (version, value)) in values {
        let Some(value) = value else {
            if named.contains(&id) {
                warn(&format!("{id} has no value"));
            }
            continue;
        };
        let data = json!({
            "dataId": id.data_id(), "group": id.group(), "instanceId": id.instance_id(), "version": version, "data": value,
        });
        let response = json!({ "success": true, "message": null, "data": data });
        output = output.then(Output::json(&response.to_string()));
        count += 1;
    }
    let plural = if count == 1 { "" } else { "s" };
    report(&format!("exported {count} value{plural}"));
    Ok(output)
}

/// Parses a full id, or a data id in the default instance and group.
fn parse_id(text: &str) -> Result<DataInfoId, StatusError> {
    if !text.contains("#@#") && !text.trim().is_empty() {
        return Ok(DataInfoId::new(text, "", ""));
    }
    params::data_info_id("--id", text).map_err(|error| StatusError::Refused(error.to_string()))
}

/// The HTTP port of one session server. It gets none of our credentials.
struct SessionServer(CommandClient);

impl SessionServer {
    fn new(text: &str) -> Result<Self, StatusError> {
        let plain = text.strip_prefix("http://").unwrap_or(text);
        let parsed = plain.trim_end_matches('/').parse::<Advertise>();
        let parsed = parsed.map_err(|_| {
            StatusError::Refused(format!(
                "{text:?} is not a host with an optional port, such as 10.9.0.1:{HTTP_PORT}"
            ))
        })?;
        let (host, port) = (parsed.host(), parsed.port().unwrap_or(HTTP_PORT));
        let address = match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        Ok(Self(CommandClient::anonymous(address, None)))
    }

    /// The body of a response, or `None` if the server does not have the path.
    fn try_request(&self, path: &str, body: &str) -> Result<Option<String>, StatusError> {
        let method = if body.is_empty() { "GET" } else { "POST" };
        let response = self.0.send(method, path, body);
        let response = response.map_err(|error| match error {
            StatusError::Unreached(_, error) => self.failed(&error.to_string()),
            _ => self.failed("the response is not valid HTTP"),
        })?;
        let status = response.status;
        match response.accept(&self.0, path) {
            Ok(body) => Ok(Some(body)),
            Err(_) if status == 404 => Ok(None),
            Err(_) => Err(self.failed(&format!("HTTP {status} for {path}"))),
        }
    }

    fn request(&self, path: &str, body: &str) -> Result<String, StatusError> {
        let response = self.try_request(path, body)?;
        response.ok_or_else(|| self.failed(&format!("HTTP 404 for {path}")))
    }

    fn parse<T: serde::de::DeserializeOwned>(&self, body: &str) -> Result<T, StatusError> {
        serde_json::from_str(body).map_err(|_| self.failed("the response is not the expected JSON"))
    }

    fn failed(&self, why: &str) -> StatusError {
        StatusError::Refused(format!(
            "cannot read from {}: {why}; name the HTTP port of a running SOFARegistry session server",
            self.0.address
        ))
    }

    fn bolt_address(&self) -> Result<String, StatusError> {
        let servers = self.request("/api/servers/query", "")?;
        let first = servers.split(';').find(|it| it.parse::<Advertise>().is_ok());
        let first = first.ok_or_else(|| self.failed("it lists no session server"))?;
        Ok(first.to_owned())
    }

    /// The ids of the configurators of this server's clients.
    fn watched_ids(&self) -> Result<BTreeSet<DataInfoId>, StatusError> {
        let mut ids = BTreeSet::new();
        // For several connections, SOFARegistry returns the configurators of only the last.
        for connection in self.connections()? {
            let body = json!([connection]).to_string();
            let lists: Value = self.parse(&self.request("/digest/wat/connect/query", &body)?)?;
            let rows = lists["WAT"].as_array().into_iter().flatten();
            let texts = rows.filter_map(|row| row["dataInfoId"].as_str());
            ids.extend(texts.filter_map(|text| parse_id(text).ok()));
        }
        Ok(ids)
    }

    /// The addresses of this server's clients. 5.4.2 reveals only those that publish or subscribe.
    fn connections(&self) -> Result<BTreeSet<String>, StatusError> {
        if let Some(body) = self.try_request("/connections/query", "")? {
            return self.parse(&body);
        }
        let services: Vec<String> = self.parse(&self.request("/digest/getDataInfoIdList", "")?)?;
        let mut connections = BTreeSet::new();
        for service in services {
            let path = format!("/digest/all/data/query?dataInfoId={}", escaped(&service));
            let lists: BTreeMap<String, Vec<Value>> = self.parse(&self.request(&path, "")?)?;
            let rows = lists.values().flatten();
            let addresses = rows.filter_map(|row| row["sourceAddress"]["addressString"].as_str());
            connections.extend(addresses.map(str::to_owned));
        }
        Ok(connections)
    }
}

/// Registers a configurator for each id, and returns when each has had its first push.
fn read_values(address: &str, ids: &BTreeSet<DataInfoId>) -> io::Result<Values> {
    let resolved = address
        .to_socket_addrs()?
        .next()
        .ok_or_else(|| io::Error::other("the host name has no address"))?;
    let mut stream = TcpStream::connect_timeout(&resolved, TIMEOUT)?;
    stream.set_read_timeout(Some(POLL_INTERVAL))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let mut reader = ValueReader::new(ids);
    let (mut deadline, mut chunk) = (Clock::monotonic() + TIMEOUT, vec![0; 64 << 10]);
    while let Some(missing) = ids.iter().find(|id| !reader.values.contains_key(id)) {
        let polled = reader.client.poll_transmit(Clock::now(), &mut reader.outgoing);
        if polled.is_err() || Clock::monotonic() >= deadline {
            let why =
                format!("{missing} was not pushed in time; check that pushes are not stopped");
            return Err(io::Error::other(why));
        }
        stream.write_all(&std::mem::take(&mut reader.outgoing))?;
        let known = reader.values.len();
        match stream.read(&mut chunk) {
            Ok(0) => return Err(io::Error::other("the server closed the connection")),
            Ok(length) => reader.on_bytes(&chunk[..length])?,
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
        if reader.values.len() > known {
            deadline = Clock::monotonic() + TIMEOUT;
        }
    }
    // Without the last acknowledgements, the server only logs a failed push.
    let _ = stream.write_all(&reader.outgoing);
    Ok(reader.values)
}

/// The protocol state of the connection that reads the values.
struct ValueReader {
    client: ClientMachine,
    incoming: Vec<u8>,
    outgoing: Vec<u8>,
    values: Values,
}

impl ValueReader {
    fn new(ids: &BTreeSet<DataInfoId>) -> Self {
        let identity = ClientIdentity {
            id: random(),
            app: "rollcall-export".into(),
            zone: DEFAULT_ZONE.into(),
            key: None,
        };
        let mut client = ClientMachine::new(identity, TIMEOUT);
        for id in ids {
            let configurator = RegistrationKey::Configurator(id.clone());
            client.register(Clock::monotonic(), configurator, Boxes::default());
        }
        client.on_connected(Clock::monotonic());
        Self { client, incoming: Vec::new(), outgoing: Vec::new(), values: Values::new() }
    }

    fn on_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.incoming.extend_from_slice(bytes);
        let mut consumed = 0;
        while let Decoded::Frame { frame, len } =
            bolt::decode_within(&self.incoming[consumed..], PUSH_BYTES_MAX)
                .map_err(io::Error::other)?
        {
            consumed += len;
            let event = self.client.on_frame(Clock::monotonic(), &frame, &mut self.outgoing);
            match event.map_err(io::Error::other)? {
                Some(ServerEvent::Value { data_info_id, version, value }) => {
                    self.values.insert(data_info_id, (version, value));
                }
                Some(ServerEvent::Refused { registration, reason, is_permanent: true }) => {
                    let id = registration.service();
                    return Err(io::Error::other(format!("{id} was refused: {reason}")));
                }
                _ => {}
            }
        }
        self.incoming.drain(..consumed);
        Ok(())
    }
}

//! Server discovery and connecting. All of it blocks, so the tokio driver runs it on a thread.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rollcall_client_core::limits;
use rollcall_protocol::http;

use crate::Settings;
use crate::clock::{self, random};
use crate::registry::Registry;
use crate::tls_mode::ClientTlsMode;
use crate::trace::Endpoints;

/// The timeout for each read and write of a discovery request.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest discovery response that is read, enough for a large cluster.
const DISCOVERY_BYTES_MAX: u64 = 1 << 20;

/// A non-blocking socket to a server, with its TLS state.
pub(crate) struct ServerSocket {
    pub(crate) stream: TcpStream,
    pub(crate) tls_mode: ClientTlsMode,
    pub(crate) server: String,
    pub(crate) endpoints: Endpoints,
}

/// Refreshes the server list and connects a member of the pool to its next server. Returns `None` if
/// the member has no work left. An error names the address and the cause.
pub(crate) fn dial(registry: &Registry, member: usize) -> Result<Option<ServerSocket>, String> {
    registry.state().mark_refreshed();
    let discovery_error = refresh_servers(registry).err();
    let server = {
        let mut state = registry.state();
        if !state.pool.needs_server(member) {
            return Ok(None);
        }
        state.pool.next_server(member).map(str::to_owned)
    };
    let Some(server) = server else {
        return Err(
            discovery_error.unwrap_or_else(|| "the registry lists no available server".to_owned())
        );
    };
    let connected = connect(&server).and_then(|stream| {
        stream.set_nonblocking(true)?;
        Ok((stream, new_tls_mode(&registry.settings, &server)?))
    });
    match connected {
        Ok((stream, tls_mode)) => Ok(Some(ServerSocket {
            endpoints: Endpoints { peer: stream.peer_addr().ok(), local: stream.local_addr().ok() },
            stream,
            tls_mode,
            server,
        })),
        Err(error) => Err(format!("{server}: {error}")),
    }
}

/// Refreshes the server list on a thread if it is due, so that the next server is known when this
/// one fails.
pub(crate) fn refresh_in_background(registry: &Arc<Registry>) {
    if registry.settings.discovery_nodes.is_empty() {
        return;
    }
    let mut state = registry.state();
    if !state.is_refresh_due() {
        return;
    }
    state.mark_refreshed();
    drop(state);
    let registry = Arc::clone(registry);
    let refresh = move || drop(refresh_servers(&registry));
    // If the thread cannot start, the next refresh tries again.
    let _ = thread::Builder::new().name("rollcall servers".to_owned()).spawn(refresh);
}

/// Asks each discovery node in turn, starting at a random one. If all fail, the previous list
/// stays.
fn refresh_servers(registry: &Registry) -> Result<(), String> {
    let nodes = &registry.settings.discovery_nodes;
    let first = random() as usize % nodes.len().max(1);
    let mut why = Vec::new();
    for node in nodes.iter().cycle().skip(first).take(nodes.len()) {
        match fetch_servers(&registry.settings, node) {
            Ok(servers) => {
                let now = clock::monotonic();
                registry.change(|state| state.pool.replace_servers(now, servers.split(';')));
                return Ok(());
            }
            Err(error) => why.push(format!("{node}: {error}")),
        }
    }
    if why.is_empty() { Ok(()) } else { Err(why.join(", ")) }
}

/// Fetches the server list from one node.
fn fetch_servers(settings: &Settings, node: &str) -> io::Result<String> {
    let stream = connect(node)?;
    stream.set_read_timeout(Some(DISCOVERY_TIMEOUT))?;
    stream.set_write_timeout(Some(DISCOVERY_TIMEOUT))?;
    // With HTTP/1.0 the response is not chunked, and ends when the connection closes.
    let request = format!("GET /api/servers/query HTTP/1.0\r\nHost: {node}\r\n\r\n");
    let text = exchange(settings, node, stream, &request)?;
    let status_line = match http::parse_response(text.as_bytes()) {
        Some(response) if response.status == Some(200) => {
            return Ok(String::from_utf8_lossy(response.body).into_owned());
        }
        Some(response) => String::from_utf8_lossy(response.status_line),
        None => "".into(),
    };
    Err(io::Error::other(format!(
        "unexpected response to the server list request: {status_line:?}"
    )))
}

#[cfg_attr(
    not(feature = "tls"),
    expect(unused_variables, reason = "only TLS uses the server's name")
)]
fn exchange(
    settings: &Settings,
    node: &str,
    mut stream: TcpStream,
    request: &str,
) -> io::Result<String> {
    #[cfg(feature = "tls")]
    if let Some(tls) = &settings.tls {
        return send_and_read(&mut tls.wrap(host(node), stream)?, request);
    }
    send_and_read(&mut stream, request)
}

fn send_and_read(stream: &mut (impl Read + Write), request: &str) -> io::Result<String> {
    stream.write_all(request.as_bytes())?;
    let mut text = String::new();
    match stream.take(DISCOVERY_BYTES_MAX).read_to_string(&mut text) {
        // Some servers close a TLS connection without `close_notify`.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !text.is_empty() => {}
        read => drop(read?),
    }
    Ok(text)
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let mut failed = io::Error::other("no such host");
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, limits::LINK_CONNECT_TIMEOUT) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

#[cfg_attr(
    not(feature = "tls"),
    expect(unused_variables, reason = "only TLS uses the server's name")
)]
fn new_tls_mode(settings: &Settings, server: &str) -> io::Result<ClientTlsMode> {
    #[cfg(feature = "tls")]
    if let Some(tls) = &settings.tls {
        return Ok(ClientTlsMode::Tls(Box::new(tls.session(host(server))?)));
    }
    Ok(ClientTlsMode::Plain)
}

#[cfg(feature = "tls")]
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

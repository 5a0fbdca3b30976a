//! Server discovery and connecting. All of it blocks, so the tokio driver runs it on a thread.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::protocol::http;

use crate::Settings;
use crate::clock::random;
use crate::registry::Registry;
use crate::speech::Speech;

/// The timeout for each read and write of a discovery request.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The longest discovery response that is read, enough for a large cluster.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// A non-blocking socket to a server, with its TLS state.
pub(crate) struct Dialled {
    pub(crate) stream: TcpStream,
    pub(crate) speech: Speech,
    pub(crate) server: String,
}

/// Refreshes the server list and connects to one server. An error names the address and the cause.
pub(crate) fn dial(registry: &Registry) -> Result<Dialled, String> {
    registry.state().looks();
    let unknown = look(registry).err();
    let server = registry.state().servers.next(random()).map(str::to_owned);
    let Some(server) = server else {
        return Err(unknown.unwrap_or_else(|| "the registry lists no available server".to_owned()));
    };
    let connected = connect(&server).and_then(|stream| {
        stream.set_nonblocking(true)?;
        Ok((stream, speech(&registry.settings, &server)?))
    });
    match connected {
        Ok((stream, speech)) => Ok(Dialled {
            stream,
            speech,
            server,
        }),
        Err(error) => Err(format!("{server}: {error}")),
    }
}

/// Refreshes the server list on a thread if it is due, so that the next server is known when this
/// one fails.
pub(crate) fn look_aside(registry: &Arc<Registry>) {
    if registry.settings.tellers.is_empty() {
        return;
    }
    let mut state = registry.state();
    if !state.is_to_look() {
        return;
    }
    state.looks();
    drop(state);
    let registry = Arc::clone(registry);
    let looks = move || drop(look(&registry));
    // If the thread cannot start, the next refresh tries again.
    let _ = thread::Builder::new()
        .name("rollcall servers".to_owned())
        .spawn(looks);
}

/// Asks each discovery node in turn, starting at a random one. If all fail, the previous list
/// stays.
fn look(registry: &Registry) -> Result<(), String> {
    let tellers = &registry.settings.tellers;
    let first = random() as usize % tellers.len().max(1);
    let mut why = Vec::new();
    for node in tellers.iter().cycle().skip(first).take(tellers.len()) {
        match ask(&registry.settings, node) {
            Ok(servers) => {
                registry.state().servers.read(&servers);
                return Ok(());
            }
            Err(error) => why.push(format!("{node}: {error}")),
        }
    }
    if why.is_empty() {
        Ok(())
    } else {
        Err(why.join(", "))
    }
}

/// Fetches the server list from one node.
fn ask(settings: &Settings, node: &str) -> io::Result<String> {
    let stream = connect(node)?;
    stream.set_read_timeout(Some(ANSWER_MAX))?;
    stream.set_write_timeout(Some(ANSWER_MAX))?;
    // With HTTP/1.0 the response is not chunked, and ends when the connection closes.
    let question = format!("GET /api/servers/query HTTP/1.0\r\nHost: {node}\r\n\r\n");
    let answer = exchange(settings, node, stream, &question)?;
    let status_line = match http::parse_response(answer.as_bytes()) {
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
    expect(unused_variables, reason = "who is asked matters to TLS")
)]
fn exchange(
    settings: &Settings,
    node: &str,
    mut stream: TcpStream,
    question: &str,
) -> io::Result<String> {
    #[cfg(feature = "tls")]
    if let Some(tls) = &settings.tls {
        return say_and_hear(&mut tls.over(host(node), stream)?, question);
    }
    say_and_hear(&mut stream, question)
}

fn say_and_hear(stream: &mut (impl Read + Write), question: &str) -> io::Result<String> {
    stream.write_all(question.as_bytes())?;
    let mut answer = String::new();
    match stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer) {
        // Some servers close a TLS connection without `close_notify`.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !answer.is_empty() => {}
        heard => drop(heard?),
    }
    Ok(answer)
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let mut failed = io::Error::other("no such host");
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, limits::LINK_CONNECT_MAX) {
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
    expect(unused_variables, reason = "who is spoken to matters to TLS")
)]
fn speech(settings: &Settings, server: &str) -> io::Result<Speech> {
    #[cfg(feature = "tls")]
    if let Some(tls) = &settings.tls {
        return Ok(Speech::Sealed(Box::new(tls.sealed(host(server))?)));
    }
    Ok(Speech::Plain)
}

#[cfg(feature = "tls")]
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

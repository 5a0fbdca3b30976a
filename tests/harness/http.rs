//! A minimal blocking HTTP client with one request per connection, which is enough to test the HTTP
//! APIs. Admin requests without credentials get the node's [local token](crate::local_token).

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::{WAIT_TIMEOUT, local_token};

const HEAD_END: &[u8] = b"\r\n\r\n";

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The headers in the order received, with lower-case names.
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl Reply {
    /// The body as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error} in {self:?}"))
    }

    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// Sends a GET request.
pub fn get(server: SocketAddr, path: &str) -> Reply {
    request(server, "GET", path, None)
}

/// Sends a GET request to a port with a stalled core. A connection that gets no response in time is
/// replaced, because the kernel may have assigned it to that core.
pub fn get_from_running_core(server: SocketAddr, path: &str) -> Reply {
    let mut replies = (0..100).filter_map(|_| try_get(server, path, Duration::from_secs(1)));
    replies.next().unwrap_or_else(|| panic!("no core answers {path}"))
}

/// Sends a GET request. Returns `None` if the server is unreachable or does not respond in time.
pub fn try_get(server: SocketAddr, path: &str, timeout: Duration) -> Option<Reply> {
    try_request(server, "GET", path, timeout)
}

/// Like [`try_get`], with any method and no body.
pub fn try_request(
    server: SocketAddr,
    method: &str,
    path: &str,
    timeout: Duration,
) -> Option<Reply> {
    let request =
        format!("{method} {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\r\n");
    let mut stream = TcpStream::connect_timeout(&server, timeout).ok()?;
    let request = local_token::add(server, &request).unwrap_or(request);
    stream.write_all(request.as_bytes()).ok()?;
    read_reply(stream, timeout)
}

/// Sends a POST request with a JSON body.
pub fn post(server: SocketAddr, path: &str, json: &str) -> Reply {
    request(server, "POST", path, Some(json))
}

/// Sends a POST request with a URL-encoded form.
pub fn post_form(server: SocketAddr, path: &str, form: &str) -> Reply {
    let length = form.len();
    exchange(
        server,
        &format!(
            "POST {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {length}\r\n\r\n{form}"
        ),
    )
}

/// Sends a request with extra headers and no body. Each header must end with CRLF.
pub fn request_with(server: SocketAddr, method: &str, path: &str, headers: &str) -> Reply {
    exchange(
        server,
        &format!(
            "{method} {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n{headers}\r\n"
        ),
    )
}

/// Sends a request with an optional JSON body.
pub fn request(server: SocketAddr, method: &str, path: &str, json: Option<&str>) -> Reply {
    let body = json.map_or(String::new(), |json| {
        format!("Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{json}", json.len())
    });
    let end = if json.is_some() { "" } else { "\r\n" };
    exchange(
        server,
        &format!("{method} {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n{body}{end}"),
    )
}

/// Sends a request with extra headers and a body. Each header must end with CRLF.
pub fn send(server: SocketAddr, method: &str, path: &str, headers: &str, body: &str) -> Reply {
    let length = body.len();
    exchange(
        server,
        &format!(
            "{method} {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\
             {headers}Content-Length: {length}\r\n\r\n{body}"
        ),
    )
}

/// Connects and sends `bytes`, as far as the server takes them.
pub fn begin(server: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream =
        TcpStream::connect_timeout(&server, WAIT_TIMEOUT).expect("the HTTP port is open");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
    let _ = stream.write_all(bytes);
    stream
}

/// The status of the response that has begun to arrive, if one has. Does not wait or consume input.
pub fn peek_status(stream: &TcpStream) -> Option<u16> {
    let mut start = [0; 12];
    stream.set_nonblocking(true).expect("a socket");
    let peeked = stream.peek(&mut start);
    stream.set_nonblocking(false).expect("a socket");
    let code = start.get(9..peeked.ok()?)?;
    str::from_utf8(code).ok()?.parse().ok().filter(|&it| it >= 100)
}

/// Sends a raw request and reads the response.
pub fn exchange(server: SocketAddr, request: &str) -> Reply {
    try_exchange(server, request).unwrap_or_else(|| panic!("no answer to {request:?}"))
}

/// Sends a raw request and reads the response. Returns `None` if the server closes without one.
pub fn try_exchange(server: SocketAddr, request: &str) -> Option<Reply> {
    let with_token = local_token::add(server, request);
    read_reply(begin(server, with_token.as_deref().unwrap_or(request).as_bytes()), WAIT_TIMEOUT)
}

/// Sends a request without a body, and without the local token.
pub fn anonymous(server: SocketAddr, method: &str, path: &str) -> Reply {
    let request =
        format!("{method} {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\r\n");
    let reply = read_reply(begin(server, request.as_bytes()), WAIT_TIMEOUT);
    reply.unwrap_or_else(|| panic!("no answer to {request:?}"))
}

/// Reads a response until the server closes the connection.
pub(crate) fn read_reply(mut stream: TcpStream, timeout: Duration) -> Option<Reply> {
    let mut bytes = Vec::new();
    stream.set_read_timeout(Some(timeout)).expect("a socket");
    // A server that rejects a partly read request resets the connection. A response received before
    // the reset still counts.
    let _ = stream.read_to_end(&mut bytes);
    bytes.windows(4).any(|window| window == HEAD_END).then(|| parse(&bytes))
}

fn parse(bytes: &[u8]) -> Reply {
    let end =
        bytes.windows(4).position(|window| window == HEAD_END).expect("an HTTP answer has a head");
    let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
    let mut lines = head.lines();
    let status =
        lines.next().and_then(|line| line.split(' ').nth(1)).and_then(|code| code.parse().ok());
    let headers: Vec<_> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let chunked =
        headers.iter().any(|(name, value)| name == "transfer-encoding" && value == "chunked");
    let body = &bytes[end + 4..];
    let body = if chunked { unchunk(body) } else { body.to_vec() };
    Reply {
        status: status.expect("an HTTP answer has a status"),
        headers,
        body: String::from_utf8_lossy(&body).into_owned(),
    }
}

fn unchunk(mut rest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    loop {
        let line =
            rest.windows(2).position(|window| window == b"\r\n").expect("a chunk has a length");
        let length = usize::from_str_radix(String::from_utf8_lossy(&rest[..line]).trim(), 16)
            .expect("hexadecimal digits");
        if length == 0 {
            return body;
        }
        body.extend(&rest[line + 2..line + 2 + length]);
        rest = &rest[line + 4 + length..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_become_one_body() {
        let reply = parse(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n");
        assert_eq!((reply.status, reply.body.as_str()), (200, "abcde"));
    }
}

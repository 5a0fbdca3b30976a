//! The header of HAProxy's PROXY protocol, versions 1 and 2.
//!
//! The header is optional, because the same proxy may use `X-Forwarded-For` on another port. No client
//! protocol starts with one of the two signatures.

use std::net::{IpAddr, SocketAddr};

use super::client_address;

const V1_SIGNATURE: &[u8] = b"PROXY ";
/// The longest line that the protocol allows. The addresses of version 2 end earlier.
const V1_BYTES_MAX: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const V2_FIXED_BYTES: usize = 16;
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;

/// Why a header was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid PROXY protocol header: {0}")]
pub struct ProxyHeaderError(&'static str);

impl ProxyHeaderError {
    /// The rest of the header did not arrive.
    pub const INCOMPLETE: Self = Self("it is incomplete");
    const ADDRESSES: Self = Self("malformed addresses");
}

/// What the start of a connection has shown so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderProgress {
    /// All bytes were taken, and more are needed.
    Incomplete,
    /// There is no header. [`ProxyHeaderReader::held`] and these bytes belong to the client's protocol.
    Absent,
    /// The header has ended.
    Complete {
        /// How many of these bytes belong to it.
        taken: usize,
        /// `None` if it names no IP client, as that of a health check.
        client: Option<SocketAddr>,
    },
}

/// Reads a header that arrives in any number of pieces. It skips the extensions of version 2, so its
/// memory is fixed.
#[derive(Debug)]
pub struct ProxyHeaderReader {
    start: [u8; V1_BYTES_MAX],
    taken: usize,
}

impl Default for ProxyHeaderReader {
    fn default() -> Self {
        Self { start: [0; V1_BYTES_MAX], taken: 0 }
    }
}

impl ProxyHeaderReader {
    /// Examines the next bytes of the connection.
    pub fn read(&mut self, bytes: &[u8]) -> Result<HeaderProgress, ProxyHeaderError> {
        let received = self.taken + bytes.len();
        let (from, to) = (self.held().len(), received.min(V1_BYTES_MAX));
        self.start[from..to].copy_from_slice(&bytes[..to - from]);
        let start = &self.start[..to];
        let fits = |signature: &[u8]| start.iter().zip(signature).all(|(a, b)| a == b);
        let header = if fits(V1_SIGNATURE) {
            parse_v1(start)?
        } else if fits(V2_SIGNATURE) {
            parse_v2(start, received)?
        } else {
            return Ok(HeaderProgress::Absent);
        };
        let Some(Header { len, client }) = header else {
            self.taken = received;
            return Ok(HeaderProgress::Incomplete);
        };
        let taken = len - self.taken;
        Ok(HeaderProgress::Complete { taken, client })
    }

    /// The first bytes that were taken while the header was incomplete.
    pub fn held(&self) -> &[u8] {
        &self.start[..self.taken.min(V1_BYTES_MAX)]
    }
}

struct Header {
    len: usize,
    client: Option<SocketAddr>,
}

fn parse_v1(start: &[u8]) -> Result<Option<Header>, ProxyHeaderError> {
    let end = start.iter().position(|&byte| byte == b'\n');
    if end.is_none() && start.len() < V1_BYTES_MAX {
        return Ok(None);
    }
    let line = end.and_then(|end| start[..end].strip_suffix(b"\r"));
    let line = line.ok_or(ProxyHeaderError("the line does not end with CRLF within 107 bytes"))?;
    let client = if line.starts_with(b"PROXY UNKNOWN") {
        None
    } else {
        let source = v1_source(line).ok_or(ProxyHeaderError::ADDRESSES)?;
        client_address(source.ip(), source.port())
    };
    Ok(Some(Header { len: line.len() + 2, client }))
}

fn v1_source(line: &[u8]) -> Option<SocketAddr> {
    let mut words = str::from_utf8(line).ok()?.split(' ').skip(1);
    let [family, source, destination, source_port, destination_port, excess] =
        std::array::from_fn(|_| words.next());
    let address = |ip: &str, port: &str| {
        let port = port.parse().ok().filter(|_| !port.starts_with('+'))?;
        Some(SocketAddr::new(ip.parse().ok()?, port))
    };
    // The family of the destination differs if the proxy got the source from another proxy.
    address(destination?, destination_port?)?;
    let source = address(source?, source_port?)?;
    let expected = if source.is_ipv4() { "TCP4" } else { "TCP6" };
    (family? == expected && excess.is_none()).then_some(source)
}

fn parse_v2(start: &[u8], received: usize) -> Result<Option<Header>, ProxyHeaderError> {
    let Some(&[.., command, family, high, low]) = start.first_chunk::<V2_FIXED_BYTES>() else {
        return Ok(None);
    };
    if ![V2_LOCAL, V2_PROXY].contains(&command) {
        return Err(ProxyHeaderError("unknown version or command"));
    }
    let len = V2_FIXED_BYTES + usize::from(u16::from_be_bytes([high, low]));
    if received < len {
        return Ok(None);
    }
    let addresses = &start[V2_FIXED_BYTES..len.min(start.len())];
    let client = match (family >> 4, family & 0xf) {
        _ if command == V2_LOCAL => None,
        (1, 1 | 2) => v2_source::<4>(addresses)?,
        (2, 1 | 2) => v2_source::<16>(addresses)?,
        (0..=3, 0..=2) => None,
        _ => return Err(ProxyHeaderError("unknown address family or transport")),
    };
    Ok(Some(Header { len, client }))
}

/// The block has two IP addresses of `N` bytes, then two ports. The source comes first.
fn v2_source<const N: usize>(block: &[u8]) -> Result<Option<SocketAddr>, ProxyHeaderError>
where
    IpAddr: From<[u8; N]>,
{
    let (Some(&ip), Some(&[high, low, _, _, ..])) = (block.first_chunk::<N>(), block.get(2 * N..))
    else {
        return Err(ProxyHeaderError::ADDRESSES);
    };
    Ok(client_address(ip.into(), u16::from_be_bytes([high, low])))
}

//! `X-Forwarded-For`. Each proxy appends the address of its peer, so an entry is reliable only if
//! all entries to its right are trusted proxies.

use std::net::SocketAddr;
use std::rc::Rc;

use crate::grpc::hpack::{HpackDecoder, HpackField};
use crate::limits;
use crate::support::networks::Networks;

use super::client_address;

/// The name of the header.
pub const FORWARDED_FOR: &str = "x-forwarded-for";

/// The client of a request from the trusted `proxy`: the rightmost entry of `lines` that is not
/// trusted itself. `None` if there is no line.
///
/// An entry that is no address, such as `unknown`, ends the search at the proxy that wrote it. An
/// entry without a port gets that of `proxy`.
pub fn forwarded_client<'a>(
    trusted: &Networks,
    proxy: SocketAddr,
    lines: impl DoubleEndedIterator<Item = &'a [u8]>,
) -> Option<SocketAddr> {
    let mut lines = lines.rev().peekable();
    lines.peek()?;
    let entries = lines.flat_map(|line| line.rsplit(|&byte| byte == b','));
    let entries = entries.take(limits::FORWARDED_HOPS_MAX).map(<[u8]>::trim_ascii);
    let mut client = proxy;
    for hop in entries.filter(|it| !it.is_empty()).map_while(|it| parse_entry(it, proxy.port())) {
        client = hop;
        if !trusted.contains(hop.ip()) {
            break;
        }
    }
    Some(client)
}

/// Like [`forwarded_client`], for the first header block of an HTTP/2 connection. Later blocks
/// cannot be decoded by themselves.
pub fn forwarded_grpc_client(
    trusted: &Networks,
    proxy: SocketAddr,
    block: &[u8],
) -> Option<SocketAddr> {
    let mut lines = Vec::new();
    let decoded = HpackDecoder::default().decode(block, |ForwardedLine(line)| lines.extend(line));
    decoded.ok()?;
    forwarded_client(trusted, proxy, lines.iter().map(|line| &**line))
}

fn parse_entry(entry: &[u8], default_port: u16) -> Option<SocketAddr> {
    let text = str::from_utf8(entry).ok()?;
    if let Ok(address) = text.parse::<SocketAddr>() {
        return client_address(address.ip(), address.port());
    }
    let bracketed = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    client_address(bracketed.unwrap_or(text).parse().ok()?, default_port)
}

/// The value of a field, if it is `X-Forwarded-For`.
#[derive(Clone)]
struct ForwardedLine(Option<Rc<[u8]>>);

impl HpackField for ForwardedLine {
    fn new(name: &[u8], value: &[u8]) -> Self {
        Self((name == FORWARDED_FOR.as_bytes()).then(|| value.into()))
    }

    fn with_value(&self, value: &[u8]) -> Self {
        Self(self.0.as_ref().map(|_| value.into()))
    }
}

//! The response header with which a node names its session HTTP port, which serves every command.
//!
//! A port adds it when it does not know a path, so that commands work at any HTTP port of a node.

use std::sync::LazyLock;

use hyper::header::{HeaderMap, HeaderValue};
use rollcall_io::host::random;
use rollcall_io::http::HttpResponse;

const HEADER: &str = "rollcall-session-port";
const SEPARATOR: &str = "; process=";

/// The value of the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortHint {
    pub(crate) port: u16,
    /// A random number, by which a command verifies that both ports belong to one process.
    process: u64,
}

impl PortHint {
    /// Adds the header to a response of this process.
    pub fn add(response: &mut HttpResponse, port: u16) {
        static PROCESS: LazyLock<u64> = LazyLock::new(random);
        if let Ok(value) = HeaderValue::try_from(format!("{port}{SEPARATOR}{}", *PROCESS)) {
            response.headers_mut().insert(HEADER, value);
        }
    }

    /// Finds the header among those of a response.
    pub(crate) fn find(headers: &HeaderMap) -> Option<Self> {
        let (port, process) = headers.get(HEADER)?.to_str().ok()?.split_once(SEPARATOR)?;
        Some(Self { port: port.parse().ok()?, process: process.parse().ok()? })
    }
}

//! The ZooKeeper client: one znode with watches. A notification consumes the watch, so the
//! subscriber reads the value and sets a new watch in one request. The change counts as delivered
//! after that read.

use std::io;

use super::{LatestValue, PubSubProtocol, Received, invalid};

const NODE: &[u8] = b"/fanout";
/// The longest session timeout that the server grants. It must outlast the rounds of other servers
/// without pings.
const SESSION_MS: i32 = 3_600_000;
const CREATE: i32 = 1;
const READ: i32 = 4;
const WRITE: i32 = 5;
const PING: i32 = 11;
/// The xid of a watch notification.
const NOTIFICATION_XID: i32 = -1;
/// The xid of every ping.
const PING_XID: i32 = -2;
/// This client uses one fixed xid per kind of request, which identifies the response.
const CREATE_XID: i32 = 1;
const WRITE_XID: i32 = 2;
const FIRST_READ_XID: i32 = 3;
const REREAD_XID: i32 = 4;
/// All ACL permissions.
const ALL_PERMISSIONS: i32 = 31;
/// The offset of `mzxid`, the last modifying transaction, in the `Stat` that follows a znode's
/// data.
const MZXID_AT: usize = 8;

/// Clients of one znode.
#[derive(Debug, Default)]
pub(super) struct Zookeeper {
    newest: LatestValue,
    /// Whether each connection has established its session.
    has_session: Vec<bool>,
}

impl Zookeeper {
    fn on_session(&mut self, connection: usize, message: &[u8]) -> io::Result<Received> {
        self.has_session[connection] = true;
        let granted_ms = int(message, 4)?;
        if granted_ms == SESSION_MS {
            Ok(Received::Nothing)
        } else {
            Err(invalid(format!("a session of {granted_ms} ms, not {SESSION_MS}")))
        }
    }

    fn on_response(&self, message: &[u8], out: &mut Vec<u8>) -> io::Result<Received> {
        let (xid, error) = (int(message, 0)?, int(message, 12)?);
        let body = &message[16..];
        if error != 0 {
            return Err(invalid(format!("request {xid}: error {error}")));
        }
        match xid {
            NOTIFICATION_XID => {
                read(REREAD_XID, out);
                Ok(Received::Nothing)
            }
            PING_XID => Ok(Received::Pong),
            CREATE_XID | WRITE_XID => Ok(Received::Nothing),
            FIRST_READ_XID => Ok(Received::Ready(value(body)?.1)),
            REREAD_XID => {
                let (text, version) = value(body)?;
                Ok(match self.newest.check(text) {
                    Received::Value(_) => Received::Value(version),
                    other => other,
                })
            }
            _ => Ok(Received::Wrong),
        }
    }

    fn session(&mut self, connection: usize, out: &mut Vec<u8>) {
        self.has_session.resize(connection + 1, false);
        framed(out, |out| {
            // Protocol version, last zxid seen, timeout, session id (none), empty password, and the
            // read-only flag (off).
            out.extend_from_slice(&[0; 4 + 8]);
            out.extend_from_slice(&SESSION_MS.to_be_bytes());
            out.extend_from_slice(&[0; 8]);
            bytes(&[0; 16], out);
            out.push(0);
        });
    }
}

impl PubSubProtocol for Zookeeper {
    fn write_handshake(&mut self, out: &mut Vec<u8>) {
        self.session(super::PUBLISHER, out);
        request(CREATE_XID, CREATE, out, |out| {
            bytes(NODE, out);
            bytes(b"", out);
            out.extend_from_slice(&1_i32.to_be_bytes());
            out.extend_from_slice(&ALL_PERMISSIONS.to_be_bytes());
            bytes(b"world", out);
            bytes(b"anyone", out);
            // Flags: a persistent znode.
            out.extend_from_slice(&0_i32.to_be_bytes());
        });
    }

    fn subscribe(&mut self, subscriber: usize, out: &mut Vec<u8>) {
        self.session(subscriber, out);
        read(FIRST_READ_XID, out);
    }

    fn publish(&mut self, change: u64, text: &str, out: &mut Vec<u8>) {
        self.newest.set(change, text);
        request(WRITE_XID, WRITE, out, |out| {
            bytes(NODE, out);
            bytes(text.as_bytes(), out);
            // Match any version.
            out.extend_from_slice(&(-1_i32).to_be_bytes());
        });
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        request(PING_XID, PING, out, |_| {});
    }

    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(Received, usize)>> {
        let Some(len) = bytes.first_chunk() else {
            return Ok(None);
        };
        let end = 4 + usize::try_from(i32::from_be_bytes(*len))
            .map_err(|_| invalid("a message of less than nothing"))?;
        let Some(message) = bytes.get(4..end) else {
            return Ok(None);
        };
        let received = if self.has_session[connection] {
            self.on_response(message, out)?
        } else {
            self.on_session(connection, message)?
        };
        Ok(Some((received, end)))
    }
}

/// Appends a request that reads the value and sets a watch.
fn read(xid: i32, out: &mut Vec<u8>) {
    request(xid, READ, out, |out| {
        bytes(NODE, out);
        out.push(1);
    });
}

fn request(xid: i32, kind: i32, out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    framed(out, |out| {
        out.extend_from_slice(&xid.to_be_bytes());
        out.extend_from_slice(&kind.to_be_bytes());
        body(out);
    });
}

/// Appends the output of `body` with a length prefix.
fn framed(out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    body(out);
    let len = i32::try_from(out.len() - start - 4).expect("messages are small");
    out[start..][..4].copy_from_slice(&len.to_be_bytes());
}

fn bytes(bytes: &[u8], out: &mut Vec<u8>) {
    framed(out, |out| out.extend_from_slice(bytes));
}

/// Returns the znode data at the start of `message`, and the zxid that wrote it.
fn value(message: &[u8]) -> io::Result<(&[u8], i64)> {
    let len = usize::try_from(int(message, 0)?).unwrap_or(0);
    let stat = message.get(4 + len + MZXID_AT..);
    let version = stat.and_then(<[u8]>::first_chunk);
    let version = version.ok_or_else(|| invalid("data without facts"))?;
    Ok((&message[4..][..len], i64::from_be_bytes(*version)))
}

fn int(message: &[u8], at: usize) -> io::Result<i32> {
    let number = message.get(at..).and_then(<[u8]>::first_chunk);
    let number = number.ok_or_else(|| invalid("a message that ends early"))?;
    Ok(i32::from_be_bytes(*number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(xid: i32, body: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        framed(&mut out, |out| {
            out.extend_from_slice(&xid.to_be_bytes());
            out.extend_from_slice(&[0; 8 + 4]);
            out.extend_from_slice(body);
        });
        out
    }

    #[test]
    fn a_notification_triggers_a_read_that_counts_as_the_delivery() {
        let mut zookeeper = Zookeeper { has_session: vec![true; 2], ..Zookeeper::default() };
        zookeeper.publish(7, "seven", &mut Vec::new());
        let mut output = Vec::new();

        let notice = answer(NOTIFICATION_XID, &[0; 12]);
        let received = zookeeper.parse_message(1, &notice, &mut output).expect("no fault");
        assert_eq!(received, Some((Received::Nothing, notice.len())));
        assert!(output.ends_with(b"/fanout\x01"), "{output:?}");

        let mut body = Vec::new();
        bytes(b"seven", &mut body);
        body.extend_from_slice(&[0; 8]);
        body.extend_from_slice(&42_i64.to_be_bytes());
        body.extend_from_slice(&[0; 52]);
        let data = answer(REREAD_XID, &body);
        let received = zookeeper.parse_message(1, &data, &mut output).expect("no fault");
        assert_eq!(received, Some((Received::Value(42), data.len())));
    }
}

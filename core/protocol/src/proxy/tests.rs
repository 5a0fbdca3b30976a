//! Tests of both headers.

use super::*;
use crate::support::networks::Networks;

const IPV4_BLOCK: &[u8] = &[192, 0, 2, 7, 10, 0, 0, 1, 1, 0, 0, 80];

fn v2(command: u8, family: u8, block: &[u8]) -> Vec<u8> {
    let [high, low] = (block.len() as u16).to_be_bytes();
    [&b"\r\n\r\n\0\r\nQUIT\n"[..], &[command, family, high, low], block].concat()
}

/// The client, and the bytes that remain for its protocol.
fn read(
    bytes: &[u8],
    piece_bytes: usize,
) -> Result<(Option<SocketAddr>, Vec<u8>), ProxyHeaderError> {
    let mut reader = ProxyHeaderReader::default();
    for (index, piece) in bytes.chunks(piece_bytes).enumerate() {
        let rest = &bytes[index * piece_bytes..];
        match reader.read(piece)? {
            HeaderProgress::Incomplete => {}
            HeaderProgress::Absent => return Ok((None, [reader.held(), rest].concat())),
            HeaderProgress::Complete { taken, client } => {
                return Ok((client, rest[taken..].to_vec()));
            }
        }
    }
    Err(ProxyHeaderError::INCOMPLETE)
}

#[test]
fn a_header_is_read_in_pieces_of_any_size() {
    let cases: [(Vec<u8>, &str); 12] = [
        ("PROXY TCP4 192.0.2.7 10.0.0.1 256 80\r\n".into(), "192.0.2.7:256"),
        ("PROXY TCP6 2001:db8::7 ::1 256 80\r\n".into(), "[2001:db8::7]:256"),
        ("PROXY TCP6 ::ffff:192.0.2.7 ::1 256 80\r\n".into(), "192.0.2.7:256"),
        ("PROXY TCP4 0.0.0.0 0.0.0.0 0 0\r\n".into(), ""),
        (format!("{:105}\r\n", "PROXY UNKNOWN").into(), ""),
        (v2(0x21, 0x11, IPV4_BLOCK), "192.0.2.7:256"),
        (v2(0x21, 0x11, &[IPV4_BLOCK, &[4; 300]].concat()), "192.0.2.7:256"),
        (v2(0x21, 0x21, &[1; 36]), "[101:101:101:101:101:101:101:101]:257"),
        (v2(0x21, 0x31, &[1; 216]), ""),
        (v2(0x20, 0, &[]), ""),
        (v2(0x20, 0x11, IPV4_BLOCK), ""),
        (Vec::new(), ""),
    ];
    for (header, client) in cases {
        for rest in ["PRI * HTTP/2.0\r\n", "\r\nGET /", "\x16\x03"] {
            let bytes = [&header[..], rest.as_bytes()].concat();
            for piece_bytes in 1..=bytes.len() {
                assert_eq!(read(&bytes, piece_bytes), Ok((client.parse().ok(), rest.into())));
            }
        }
    }
}

#[test]
fn a_malformed_header_is_refused() {
    let cases: [(Vec<u8>, &str); 10] = [
        ("PROXY TCP4 192.0.2.7 10.0.0.1 256 80\n".into(), "CRLF"),
        (format!("{:106}\r\n", "PROXY UNKNOWN").into(), "CRLF"),
        ("PROXY \r\n".into(), "addresses"),
        ("PROXY TCP4 ::1 ::1 256 80\r\n".into(), "addresses"),
        ("PROXY TCP4 192.0.2.7 10.0.0.1 65536 80\r\n".into(), "addresses"),
        ("PROXY TCP4 192.0.2.7 10.0.0.1 256 80 1\r\n".into(), "addresses"),
        (v2(0x21, 0x11, &IPV4_BLOCK[..11]), "addresses"),
        (v2(0x11, 0x11, IPV4_BLOCK), "version"),
        (v2(0x22, 0x11, IPV4_BLOCK), "command"),
        (v2(0x21, 0x41, IPV4_BLOCK), "family"),
    ];
    for (header, reason) in cases {
        for piece_bytes in 1..=header.len() {
            let error = read(&header, piece_bytes).expect_err(reason).to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}

fn proxies() -> (Networks, SocketAddr) {
    let trusted = Networks::parse(["10.0.0.9/24", "::ffff:10.1.0.0/112", "fd00::1"].into_iter());
    (trusted.expect("networks"), ([10, 0, 0, 1], 9).into())
}

#[test]
fn the_client_is_the_rightmost_entry_that_is_not_trusted() {
    let (trusted, proxy) = proxies();
    for (lines, client) in [
        ("", ""),
        ("127.0.0.1, 192.0.2.7", "192.0.2.7:9"),
        ("192.0.2.6\nx, 192.0.2.7,10.1.2.3,\nfd00::1", "192.0.2.7:9"),
        ("10.0.0.3, 10.0.0.2", "10.0.0.3:9"),
        ("192.0.2.7, unknown, 10.0.0.2", "10.0.0.2:9"),
        ("192.0.2.7, 224.0.0.1", "10.0.0.1:9"),
        (" ", "10.0.0.1:9"),
        ("[::ffff:192.0.2.7]:5", "192.0.2.7:5"),
        ("[2001:db8::7]", "[2001:db8::7]:9"),
    ] {
        let found = forwarded_client(&trusted, proxy, lines.lines().map(str::as_bytes));
        assert_eq!(found, client.parse().ok(), "{lines}");
    }
}

#[test]
fn a_header_block_may_repeat_the_name_by_its_index() {
    let (trusted, proxy) = proxies();
    let block = b"\x83\x40\x0fx-forwarded-for\x09192.0.2.6\x7e\x09192.0.2.7";

    assert_eq!(forwarded_grpc_client(&trusted, proxy, block), "192.0.2.7:9".parse().ok());
    assert_eq!(forwarded_grpc_client(&trusted, proxy, &block[..1]), None);
}

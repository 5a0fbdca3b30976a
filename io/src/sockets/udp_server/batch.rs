//! Receives and sends batches of datagrams with `recvmmsg` and `sendmmsg`.
#![expect(unsafe_code, reason = "std handles one datagram per system call")]

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsRawFd, RawFd};
use std::{io, ptr};

use rollcall_cluster::limits;
use socket2::{SockAddr, SockAddrStorage};

use crate::sockets::stream::canonical;

/// The most datagrams per system call.
const BATCH_DATAGRAMS_MAX: usize = limits::DNS_QUESTIONS_PER_TURN;
/// Size of the control message that holds the destination address, in 8-byte words: a 16-byte
/// header, and 20 bytes for IPv6.
const CONTROL_WORDS: usize = 5;
const REQUEST_BYTES_MAX: usize = limits::DNS_QUESTION_BYTES_MAX as usize;
/// How much of a longer request is passed on: its header, so that the handler can refuse it.
const OVERSIZED_REQUEST_BYTES: usize = 12;

/// The sender of a request and the local address it used. The response is sent from that address.
#[derive(Clone)]
pub struct RequestSource {
    socket: usize,
    peer: libc::sockaddr_storage,
    peer_bytes: libc::socklen_t,
    control: [u64; CONTROL_WORDS],
    control_bytes: usize,
}

impl RequestSource {
    /// An empty value for the kernel to fill.
    fn new() -> Self {
        Self {
            socket: 0,
            // SAFETY: all zeros is a valid `sockaddr_storage`, of no address family.
            peer: unsafe { std::mem::zeroed() },
            peer_bytes: 0,
            control: [0; CONTROL_WORDS],
            control_bytes: 0,
        }
    }

    /// The sender's address. An IPv4 peer of an IPv6 socket appears as IPv4.
    pub fn peer(&self) -> Option<SocketAddr> {
        let mut storage = SockAddrStorage::zeroed();
        // SAFETY: the storage fits an address of any family, and the kernel wrote one of this
        // length.
        let address = unsafe {
            *storage.view_as() = self.peer;
            SockAddr::new(storage, self.peer_bytes)
        };
        address.as_socket().map(canonical)
    }

    /// The local address that the request was sent to. Only a wildcard socket reports it.
    pub fn destination(&self) -> Option<IpAddr> {
        let control = self.control.map(u64::to_ne_bytes);
        let data = control.as_flattened().get(16..self.control_bytes)?;
        let address = if i32::from(self.peer.ss_family) == libc::AF_INET {
            // In `in_pktinfo`, the address follows the interface index.
            IpAddr::from(*data.get(4..)?.first_chunk::<4>()?)
        } else {
            IpAddr::from(*data.first_chunk::<16>()?)
        };
        Some(address.to_canonical())
    }

    pub(super) fn socket(&self) -> usize {
        self.socket
    }

    /// Builds the message header for a system call. It points into `self` and `part`, which must
    /// stay alive and in place until the call returns.
    fn header(&mut self, part: &mut libc::iovec) -> libc::msghdr {
        // SAFETY: all zeros is a valid, empty `msghdr`.
        let mut header: libc::msghdr = unsafe { std::mem::zeroed() };
        header.msg_name = (&raw mut self.peer).cast();
        header.msg_namelen = self.peer_bytes;
        header.msg_iov = part;
        header.msg_iovlen = 1;
        if self.control_bytes > 0 {
            header.msg_control = self.control.as_mut_ptr().cast();
            header.msg_controllen = self.control_bytes as _;
        }
        header
    }
}

/// Reusable buffers for one request and its response.
struct DatagramBuffers {
    source: RequestSource,
    request: Box<[u8; REQUEST_BYTES_MAX]>,
    request_bytes: usize,
    response: Vec<u8>,
}

/// The buffers for all datagrams of one system call.
pub(super) struct DatagramBatch(Vec<DatagramBuffers>);

impl DatagramBatch {
    pub(super) fn new() -> Self {
        let buffers = || DatagramBuffers {
            source: RequestSource::new(),
            request: Box::new([0; REQUEST_BYTES_MAX]),
            request_bytes: 0,
            response: Vec::new(),
        };
        Self((0..BATCH_DATAGRAMS_MAX).map(|_| buffers()).collect())
    }

    /// Receives the waiting datagrams and returns their number.
    pub(super) fn receive(&mut self, socket: &UdpSocket, index: usize) -> usize {
        let (mut parts, mut headers) = empty();
        for ((buffers, part), header) in self.0.iter_mut().zip(&mut parts).zip(&mut headers) {
            part.iov_base = buffers.request.as_mut_ptr().cast();
            part.iov_len = REQUEST_BYTES_MAX;
            buffers.source.socket = index;
            buffers.source.peer_bytes = size_of::<libc::sockaddr_storage>() as libc::socklen_t;
            buffers.source.control_bytes = size_of_val(&buffers.source.control);
            header.msg_hdr = buffers.source.header(part);
        }
        let descriptor = socket.as_raw_fd();
        // SAFETY: each header points to its own memory in `self` and `parts`, which nothing else
        // accesses during the call.
        let count = unsafe {
            libc::recvmmsg(
                descriptor,
                headers.as_mut_ptr(),
                BATCH_DATAGRAMS_MAX as libc::c_uint,
                libc::MSG_DONTWAIT as _,
                ptr::null_mut(),
            )
        };
        // An error means that nothing is waiting, or that the next call will receive it.
        let count = usize::try_from(count).unwrap_or(0);
        for (buffers, header) in self.0.iter_mut().zip(&headers[..count]) {
            let is_truncated = header.msg_hdr.msg_flags & libc::MSG_TRUNC != 0;
            buffers.request_bytes =
                if is_truncated { OVERSIZED_REQUEST_BYTES } else { header.msg_len as usize };
            buffers.source.peer_bytes = header.msg_hdr.msg_namelen;
            buffers.source.control_bytes = header.msg_hdr.msg_controllen as _;
        }
        count
    }

    /// Calls the handler for the first `count` requests.
    pub(super) fn handle(
        &mut self,
        count: usize,
        answer: &mut impl FnMut(&RequestSource, &[u8], &mut Vec<u8>),
    ) {
        for (index, buffers) in self.0.iter_mut().enumerate() {
            buffers.response.clear();
            if index < count {
                let request = &buffers.request[..buffers.request_bytes];
                answer(&buffers.source, request, &mut buffers.response);
            }
        }
    }

    /// Sends all non-empty responses.
    pub(super) fn send(&mut self, socket: &UdpSocket) {
        let (mut parts, mut headers) = empty();
        let answered = self.0.iter_mut().filter(|buffers| !buffers.response.is_empty());
        let mut count = 0;
        for ((buffers, part), header) in answered.zip(&mut parts).zip(&mut headers) {
            part.iov_base = buffers.response.as_mut_ptr().cast();
            part.iov_len = buffers.response.len();
            header.msg_hdr = buffers.source.header(part);
            count += 1;
        }
        let mut rest = &mut headers[..count];
        while !rest.is_empty() {
            let sent = send(socket.as_raw_fd(), rest);
            // Skip a datagram that the kernel refuses instead of waiting for buffer space: the
            // client will retry.
            rest = &mut rest[sent.max(1)..];
        }
    }
}

type MessageHeaders = ([libc::iovec; BATCH_DATAGRAMS_MAX], [libc::mmsghdr; BATCH_DATAGRAMS_MAX]);

fn empty() -> MessageHeaders {
    // SAFETY: both types hold only lengths and pointers, for which zero is valid and means empty.
    unsafe { std::mem::zeroed() }
}

/// Returns how many datagrams the kernel accepted.
fn send(socket: RawFd, headers: &mut [libc::mmsghdr]) -> usize {
    let (start, count) = (headers.as_mut_ptr(), headers.len() as libc::c_uint);
    // SAFETY: `RequestSource::header` built each header from memory that the caller holds, and that
    // memory is only read.
    let sent = unsafe { libc::sendmmsg(socket, start, count, libc::MSG_DONTWAIT as _) };
    usize::try_from(sent).unwrap_or(0)
}

pub(super) fn send_one(socket: &UdpSocket, source: &RequestSource, answer: &[u8]) {
    let mut source = source.clone();
    let mut part =
        libc::iovec { iov_base: answer.as_ptr().cast_mut().cast(), iov_len: answer.len() };
    let msg_hdr = source.header(&mut part);
    send(socket.as_raw_fd(), &mut [libc::mmsghdr { msg_hdr, msg_len: 0 }]);
}

/// On a wildcard socket, makes the kernel report the destination address of each datagram.
pub(super) fn enable_packet_info(socket: &UdpSocket) -> io::Result<()> {
    let address = socket.local_addr()?;
    if !address.ip().is_unspecified() {
        return Ok(());
    }
    let (level, option) = if address.is_ipv4() {
        (libc::IPPROTO_IP, libc::IP_PKTINFO)
    } else {
        (libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO)
    };
    let on: libc::c_int = 1;
    let bytes = size_of_val(&on) as libc::socklen_t;
    // SAFETY: the kernel reads an integer of the given length.
    let set = unsafe {
        libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const on).cast(), bytes)
    };
    match set {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;

    fn client(server: SocketAddr) -> UdpSocket {
        let client = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        client.connect(server).expect("an address");
        client.set_read_timeout(Some(Duration::from_secs(10))).expect("a time");
        client
    }

    /// Answers `expected` requests, each with its bytes reversed.
    fn serve(socket: &UdpSocket, expected: usize) -> Vec<usize> {
        let mut batch = DatagramBatch::new();
        let mut lengths = Vec::new();
        while lengths.len() < expected {
            let count = batch.receive(socket, 0);
            batch.handle(count, &mut |source, request, answer| {
                assert_eq!(source.peer().map(|it| it.ip()), Some(Ipv4Addr::LOCALHOST.into()));
                lengths.push(request.len());
                answer.extend(request.iter().rev());
            });
            batch.send(socket);
        }
        lengths
    }

    #[test]
    fn each_client_gets_its_own_response() {
        let server = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        let clients: Vec<_> = (0..2 * BATCH_DATAGRAMS_MAX)
            .map(|_| client(server.local_addr().expect("bound")))
            .collect();
        for (number, client) in clients.iter().enumerate() {
            client.send(&[1, number as u8]).expect("room");
        }

        serve(&server, clients.len());

        for (number, client) in clients.iter().enumerate() {
            let mut answer = [0; 9];
            assert_eq!(client.recv(&mut answer).expect("an answer"), 2);
            assert_eq!(answer[..2], [number as u8, 1]);
        }
    }

    #[test]
    fn the_response_comes_from_the_requested_address() {
        let server = UdpSocket::bind("0.0.0.0:0").expect("a free port");
        enable_packet_info(&server).expect("every kernel does");
        let port = server.local_addr().expect("bound").port();
        // A connected socket receives only from that address.
        let client = client(SocketAddr::from(([127, 0, 0, 9], port)));
        client.send(b"ab").expect("room");

        serve(&server, 1);

        let mut answer = [0; 9];
        assert_eq!(client.recv(&mut answer).expect("an answer"), 2);
    }

    #[test]
    fn only_the_header_of_an_oversized_request_is_passed_on() {
        let server = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        let client = client(server.local_addr().expect("bound"));
        client.send(&[1; REQUEST_BYTES_MAX + 1]).expect("room");
        client.send(&[1; REQUEST_BYTES_MAX]).expect("room");

        assert_eq!(serve(&server, 2), [OVERSIZED_REQUEST_BYTES, REQUEST_BYTES_MAX]);
    }
}

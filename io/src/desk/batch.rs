//! Receives and sends batches of datagrams with `recvmmsg` and `sendmmsg`.
#![expect(
    unsafe_code,
    reason = "std takes and sends datagrams one by one, which costs a call each"
)]

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::os::fd::{AsRawFd, RawFd};
use std::ptr;

use rollcall_core::limits;
use socket2::{SockAddr, SockAddrStorage};

/// The most datagrams per system call.
const DATAGRAMS: usize = limits::DNS_QUESTIONS_PER_TURN;
/// Size of the control message that holds the destination address, in 8-byte words: a 16-byte
/// header, and 20 bytes for IPv6.
const CONTROL_WORDS: usize = 5;
const QUESTION_BYTES: usize = limits::DNS_QUESTION_BYTES_MAX as usize;

/// The sender of a request and the local address it used. The response is sent from that address.
#[derive(Clone)]
pub struct Asker {
    socket: usize,
    peer: libc::sockaddr_storage,
    peer_bytes: libc::socklen_t,
    control: [u64; CONTROL_WORDS],
    control_bytes: usize,
}

impl Asker {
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

    /// The sender's IP address. An IPv4 peer of an IPv6 socket appears as IPv4.
    pub fn ip(&self) -> Option<IpAddr> {
        let mut storage = SockAddrStorage::zeroed();
        // SAFETY: the storage fits an address of any family, and the kernel wrote one of this
        // length.
        let address = unsafe {
            *storage.view_as() = self.peer;
            SockAddr::new(storage, self.peer_bytes)
        };
        address.as_socket().map(|it| it.ip().to_canonical())
    }

    pub(super) fn socket(&self) -> usize {
        self.socket
    }

    /// Builds the message header for a system call. It points into `self` and `part`, which must
    /// stay alive and in place until the call returns.
    fn head(&mut self, part: &mut libc::iovec) -> libc::msghdr {
        // SAFETY: all zeros is a valid, empty `msghdr`.
        let mut head: libc::msghdr = unsafe { std::mem::zeroed() };
        head.msg_name = (&raw mut self.peer).cast();
        head.msg_namelen = self.peer_bytes;
        head.msg_iov = part;
        head.msg_iovlen = 1;
        if self.control_bytes > 0 {
            head.msg_control = self.control.as_mut_ptr().cast();
            head.msg_controllen = self.control_bytes as _;
        }
        head
    }
}

/// Reusable buffers for one request and its response.
struct Place {
    asker: Asker,
    question: Box<[u8; QUESTION_BYTES]>,
    question_bytes: usize,
    answer: Vec<u8>,
}

/// The buffers for all datagrams of one system call.
pub(super) struct Batch(Vec<Place>);

impl Batch {
    pub(super) fn new() -> Self {
        let place = || Place {
            asker: Asker::new(),
            question: Box::new([0; QUESTION_BYTES]),
            question_bytes: 0,
            answer: Vec::new(),
        };
        Self((0..DATAGRAMS).map(|_| place()).collect())
    }

    /// Receives the waiting datagrams and returns their number.
    pub(super) fn receive(&mut self, socket: &UdpSocket, index: usize) -> usize {
        let (mut parts, mut heads) = empty();
        for ((place, part), head) in self.0.iter_mut().zip(&mut parts).zip(&mut heads) {
            part.iov_base = place.question.as_mut_ptr().cast();
            part.iov_len = QUESTION_BYTES;
            place.asker.socket = index;
            place.asker.peer_bytes = size_of::<libc::sockaddr_storage>() as libc::socklen_t;
            place.asker.control_bytes = size_of_val(&place.asker.control);
            head.msg_hdr = place.asker.head(part);
        }
        let descriptor = socket.as_raw_fd();
        // SAFETY: each header points to its own memory in `self` and `parts`, which nothing else
        // accesses during the call.
        let count = unsafe {
            libc::recvmmsg(
                descriptor,
                heads.as_mut_ptr(),
                DATAGRAMS as libc::c_uint,
                libc::MSG_DONTWAIT as _,
                ptr::null_mut(),
            )
        };
        // An error means that nothing is waiting, or that the next call will receive it.
        let count = usize::try_from(count).unwrap_or(0);
        for (place, head) in self.0.iter_mut().zip(&heads[..count]) {
            let is_cut = head.msg_hdr.msg_flags & libc::MSG_TRUNC != 0;
            place.question_bytes = if is_cut { 0 } else { head.msg_len as usize };
            place.asker.peer_bytes = head.msg_hdr.msg_namelen;
            place.asker.control_bytes = head.msg_hdr.msg_controllen as _;
        }
        count
    }

    /// Calls the handler for the first `count` requests.
    pub(super) fn answer(
        &mut self,
        count: usize,
        answer: &mut impl FnMut(&Asker, &[u8], &mut Vec<u8>),
    ) {
        for (index, place) in self.0.iter_mut().enumerate() {
            place.answer.clear();
            if index < count {
                let question = &place.question[..place.question_bytes];
                answer(&place.asker, question, &mut place.answer);
            }
        }
    }

    /// Sends all non-empty responses.
    pub(super) fn send(&mut self, socket: &UdpSocket) {
        let (mut parts, mut heads) = empty();
        let answered = self.0.iter_mut().filter(|place| !place.answer.is_empty());
        let mut count = 0;
        for ((place, part), head) in answered.zip(&mut parts).zip(&mut heads) {
            part.iov_base = place.answer.as_mut_ptr().cast();
            part.iov_len = place.answer.len();
            head.msg_hdr = place.asker.head(part);
            count += 1;
        }
        let mut rest = &mut heads[..count];
        while !rest.is_empty() {
            let sent = send(socket.as_raw_fd(), rest);
            // Skip a datagram that the kernel refuses instead of waiting for buffer space: the
            // client will retry.
            rest = &mut rest[sent.max(1)..];
        }
    }
}

type Calls = ([libc::iovec; DATAGRAMS], [libc::mmsghdr; DATAGRAMS]);

fn empty() -> Calls {
    // SAFETY: both types hold only lengths and pointers, for which zero is valid and means empty.
    unsafe { std::mem::zeroed() }
}

/// Returns how many datagrams the kernel accepted.
fn send(socket: RawFd, heads: &mut [libc::mmsghdr]) -> usize {
    let (start, count) = (heads.as_mut_ptr(), heads.len() as libc::c_uint);
    // SAFETY: `RequestSource::header` built each header from memory that the caller holds, and that
    // memory is only read.
    let sent = unsafe { libc::sendmmsg(socket, start, count, libc::MSG_DONTWAIT as _) };
    usize::try_from(sent).unwrap_or(0)
}

pub(super) fn send_one(socket: &UdpSocket, asker: &Asker, answer: &[u8]) {
    let mut asker = asker.clone();
    let mut part = libc::iovec {
        iov_base: answer.as_ptr().cast_mut().cast(),
        iov_len: answer.len(),
    };
    let msg_hdr = asker.head(&mut part);
    send(
        socket.as_raw_fd(),
        &mut [libc::mmsghdr {
            msg_hdr,
            msg_len: 0,
        }],
    );
}

/// On a wildcard socket, makes the kernel report the destination address of each datagram.
pub(super) fn tell_where_to(socket: &UdpSocket) -> io::Result<()> {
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
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            option,
            (&raw const on).cast(),
            bytes,
        )
    };
    match set {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};
    use std::time::Duration;

    use super::*;

    fn client(server: SocketAddr) -> UdpSocket {
        let client = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        client.connect(server).expect("an address");
        client
            .set_read_timeout(Some(Duration::from_secs(10)))
            .expect("a time");
        client
    }

    /// Answers `expected` requests, each with its bytes reversed.
    fn serve(socket: &UdpSocket, expected: usize) -> Vec<usize> {
        let mut batch = Batch::new();
        let mut lengths = Vec::new();
        while lengths.len() < expected {
            let count = batch.receive(socket, 0);
            batch.answer(count, &mut |asker, question, answer| {
                assert_eq!(asker.ip(), Some(Ipv4Addr::LOCALHOST.into()));
                lengths.push(question.len());
                answer.extend(question.iter().rev());
            });
            batch.send(socket);
        }
        lengths
    }

    #[test]
    fn each_is_answered_with_its_own() {
        let server = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        let clients: Vec<_> = (0..2 * DATAGRAMS)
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
    fn the_answer_comes_from_the_address_that_was_asked() {
        let server = UdpSocket::bind("0.0.0.0:0").expect("a free port");
        tell_where_to(&server).expect("every kernel does");
        let port = server.local_addr().expect("bound").port();
        // A connected socket receives only from that address.
        let client = client(SocketAddr::from(([127, 0, 0, 9], port)));
        client.send(b"ab").expect("room");

        serve(&server, 1);

        let mut answer = [0; 9];
        assert_eq!(client.recv(&mut answer).expect("an answer"), 2);
    }

    #[test]
    fn what_is_longer_than_any_question_is_none() {
        let server = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        let client = client(server.local_addr().expect("bound"));
        client.send(&[1; QUESTION_BYTES + 1]).expect("room");
        client.send(&[1; QUESTION_BYTES]).expect("room");

        assert_eq!(serve(&server, 2), [0, QUESTION_BYTES]);
    }
}

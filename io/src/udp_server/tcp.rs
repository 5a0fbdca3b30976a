//! The TCP fallback. Each request and response has a two-byte length prefix.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{IpAddr, Shutdown, TcpListener};
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use socket2::SockRef;

use crate::executor::rt;
use crate::runtime::{self, TcpStream};
use crate::stream::{canonical, read, write};

/// The pause after a failed accept, usually caused by a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Answers requests that arrive over TCP.
pub trait TcpRequestHandler: 'static {
    /// Returns the response to a request from `from`. `None` closes the connection.
    fn answer(&self, from: IpAddr, request: &[u8]) -> impl Future<Output = Option<Vec<u8>>>;
}

/// Accepts connections until it is dropped.
pub struct TcpFallback {
    listeners: Vec<TcpListener>,
    open: Rc<FallbackState>,
}

#[derive(Default)]
struct FallbackState {
    count: Cell<usize>,
    is_stopped: Cell<bool>,
}

impl TcpFallback {
    /// Accepts on `listeners` and passes their requests to the handler.
    pub fn start(
        listeners: Vec<TcpListener>,
        handler: &Rc<impl TcpRequestHandler>,
    ) -> io::Result<Self> {
        let open = Rc::new(FallbackState::default());
        for listener in &listeners {
            let accepting = runtime::TcpListener::from_std(listener.try_clone()?)?;
            rt::spawn(accept(accepting, Rc::clone(&open), Rc::clone(handler)));
        }
        Ok(Self { listeners, open })
    }
}

impl Drop for TcpFallback {
    fn drop(&mut self) {
        self.open.is_stopped.set(true);
        for listener in &self.listeners {
            // The shutdown wakes the accepting task.
            let _ = SockRef::from(listener).shutdown(Shutdown::Both);
        }
    }
}

async fn accept(
    listener: runtime::TcpListener,
    open: Rc<FallbackState>,
    handler: Rc<impl TcpRequestHandler>,
) {
    while !open.is_stopped.get() {
        let Ok(stream) = listener.accept().await else {
            rt::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let Ok(peer) = stream.peer_addr() else {
            continue;
        };
        if open.count.get() >= limits::DNS_STREAMS_MAX {
            continue;
        }
        open.count.set(open.count.get() + 1);
        let (open, handler) = (Rc::clone(&open), Rc::clone(&handler));
        rt::spawn(async move {
            // A disconnect or an invalid request ends only this connection.
            let _ = serve_connection(RefCell::new(stream), canonical(peer).ip(), &*handler).await;
            open.count.set(open.count.get() - 1);
        });
    }
}

async fn serve_connection(
    stream: RefCell<TcpStream>,
    peer: IpAddr,
    handler: &impl TcpRequestHandler,
) -> io::Result<()> {
    let mut received = Vec::new();
    loop {
        let request = rt::timeout(
            limits::DNS_STREAM_IDLE,
            read_request(&stream, &mut received),
        )
        .await;
        let Some(request) = request.transpose()?.flatten() else {
            return Ok(());
        };
        let Some(mut response) = handler.answer(peer, &request).await else {
            return Ok(());
        };
        let length = u16::try_from(response.len()).expect("a DNS response's length fits in u16");
        response.splice(..0, length.to_be_bytes());
        let sent = rt::timeout(limits::DNS_STREAM_IDLE, send(&stream, &response)).await;
        sent.unwrap_or(Err(io::ErrorKind::TimedOut.into()))?;
    }
}

/// Reads the next request. Returns `None` at the end of the stream or if the request is too long.
async fn read_request(
    stream: &RefCell<TcpStream>,
    received: &mut Vec<u8>,
) -> io::Result<Option<Vec<u8>>> {
    loop {
        if let Some((length, rest)) = received.split_first_chunk() {
            let length = u16::from_be_bytes(*length);
            if length > limits::DNS_QUESTION_BYTES_MAX {
                return Ok(None);
            }
            if let Some(request) = rest.get(..usize::from(length)) {
                let request = request.to_vec();
                received.drain(..2 + request.len());
                return Ok(Some(request));
            }
        }
        if read(stream, received).await? == 0 {
            return Ok(None);
        }
    }
}

async fn send(stream: &RefCell<TcpStream>, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let sent = write(stream, bytes).await?;
        bytes = &bytes[sent..];
    }
    Ok(())
}

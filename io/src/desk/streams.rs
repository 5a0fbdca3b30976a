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
pub trait Answers: 'static {
    /// Returns the response to a request from `from`. `None` closes the connection.
    fn answer(&self, from: IpAddr, question: &[u8]) -> impl Future<Output = Option<Vec<u8>>>;
}

/// Accepts connections until it is dropped.
pub struct Streams {
    listeners: Vec<TcpListener>,
    open: Rc<Open>,
}

#[derive(Default)]
struct Open {
    count: Cell<usize>,
    is_over: Cell<bool>,
}

impl Streams {
    /// Accepts on `listeners` and passes their requests to the handler.
    pub fn start(listeners: Vec<TcpListener>, who: &Rc<impl Answers>) -> io::Result<Self> {
        let open = Rc::new(Open::default());
        for listener in &listeners {
            let accepting = runtime::TcpListener::from_std(listener.try_clone()?)?;
            rt::spawn(accept(accepting, Rc::clone(&open), Rc::clone(who)));
        }
        Ok(Self { listeners, open })
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        self.open.is_over.set(true);
        for listener in &self.listeners {
            // The shutdown wakes the accepting task.
            let _ = SockRef::from(listener).shutdown(Shutdown::Both);
        }
    }
}

async fn accept(listener: runtime::TcpListener, open: Rc<Open>, who: Rc<impl Answers>) {
    while !open.is_over.get() {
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
        let (open, who) = (Rc::clone(&open), Rc::clone(&who));
        rt::spawn(async move {
            // A disconnect or an invalid request ends only this connection.
            let _ = converse(RefCell::new(stream), canonical(peer).ip(), &*who).await;
            open.count.set(open.count.get() - 1);
        });
    }
}

async fn converse(stream: RefCell<TcpStream>, peer: IpAddr, who: &impl Answers) -> io::Result<()> {
    let mut came = Vec::new();
    loop {
        let question = rt::within(limits::DNS_STREAM_IDLE, next(&stream, &mut came)).await;
        let Some(question) = question.transpose()?.flatten() else {
            return Ok(());
        };
        let Some(mut answer) = who.answer(peer, &question).await else {
            return Ok(());
        };
        let length = u16::try_from(answer.len()).expect("no answer is longer");
        answer.splice(..0, length.to_be_bytes());
        let sent = rt::within(limits::DNS_STREAM_IDLE, send(&stream, &answer)).await;
        sent.unwrap_or(Err(io::ErrorKind::TimedOut.into()))?;
    }
}

/// Reads the next request. Returns `None` at the end of the stream or if the request is too long.
async fn next(stream: &RefCell<TcpStream>, came: &mut Vec<u8>) -> io::Result<Option<Vec<u8>>> {
    loop {
        if let Some((length, rest)) = came.split_first_chunk() {
            let length = u16::from_be_bytes(*length);
            if length > limits::DNS_QUESTION_BYTES_MAX {
                return Ok(None);
            }
            if let Some(question) = rest.get(..usize::from(length)) {
                let question = question.to_vec();
                came.drain(..2 + question.len());
                return Ok(Some(question));
            }
        }
        if read(stream, came).await? == 0 {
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

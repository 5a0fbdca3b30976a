//! A connection to another server, in the clear or under TLS.

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;

use rustls::Connection;
use socket2::SockRef;

use rollcall_core::cluster::link::{Frame, Identity, Kind, Reason, TlsFault};
use rollcall_core::limits;

use crate::runtime::TcpStream;
use crate::stream::{self, shut_down};
use crate::tls::Names;

/// Begins every record of TLS that greets: what it is, and the version. As the length of a frame it would be above that of any hello.
const GREETING: [u8; 2] = [0x16, 0x03];

/// One reads it and one writes to it at a time.
#[derive(Debug)]
pub(crate) struct Wire {
    socket: RefCell<TcpStream>,
    tls: RefCell<Option<Box<Connection>>>,
}

/// A wire on its way from one executor to another.
#[derive(Debug)]
pub(crate) struct Unplugged {
    socket: std::net::TcpStream,
    tls: Option<Box<Connection>>,
}

impl Wire {
    /// A connection in the clear, as all begin.
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self {
            socket: RefCell::new(socket),
            tls: RefCell::default(),
        }
    }

    /// Whether somebody who began so greets by TLS; nothing while that cannot be told.
    pub(crate) fn is_greeting(first: &[u8]) -> Option<bool> {
        let [kind, major, minor, ..] = first else {
            return None;
        };
        Some([*kind, *major] == GREETING && *minor != 0)
    }

    /// Has all that follows said under TLS, once both sides have shown who they are. `unread` is what has come already, and holds then what was
    /// said behind the greeting.
    pub(crate) async fn greet(&self, mut tls: Connection, unread: &mut Vec<u8>) -> io::Result<()> {
        let mut came = std::mem::take(unread);
        loop {
            let heard = hear(&mut tls, &came, unread);
            // Also where that is why we go.
            let mut words = Vec::new();
            say(&mut tls, &mut words)?;
            self.write_all(&words).await?;
            heard?;
            if !tls.is_handshaking() {
                break;
            }
            came.clear();
            if stream::read(&self.socket, &mut came).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        self.tls.replace(Some(Box::new(tls)));
        Ok(())
    }

    /// Whether nobody in between can read what is said.
    pub(crate) fn is_sealed(&self) -> bool {
        self.tls.borrow().is_some()
    }

    /// What is wrong with the certificate that the other side has shown, if it is not for that node.
    pub(crate) fn shown_for_another(&self, node: &Identity) -> Option<TlsFault> {
        let names = Names::of(self.tls.borrow().as_ref()?);
        let Identity { name, cluster, .. } = node;
        (!names.have(name, cluster)).then(|| TlsFault::Another {
            subject: names.to_string().into(),
            claimed: format!("{name}.{cluster}").into(),
        })
    }

    /// Appends what comes next; 0 bytes are the end.
    pub(crate) async fn read(&self, into: &mut Vec<u8>) -> io::Result<usize> {
        if !self.is_sealed() {
            return stream::read(&self.socket, into).await;
        }
        let (before, mut records) = (into.len(), Vec::new());
        while into.len() == before {
            records.clear();
            if stream::read(&self.socket, &mut records).await? == 0 {
                return Ok(0);
            }
            if let Some(tls) = &mut *self.tls.borrow_mut() {
                hear(tls, &records, into)?;
            }
        }
        Ok(into.len() - before)
    }

    /// Hands bytes to the kernel; says how many of them it took.
    pub(crate) async fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut records = Vec::new();
        let taken = match &mut *self.tls.borrow_mut() {
            Some(tls) => {
                let taken = tls.writer().write(bytes)?;
                say(tls, &mut records)?;
                Some(taken)
            }
            None => None,
        };
        let Some(taken) = taken else {
            return stream::write(&self.socket, bytes).await;
        };
        self.write_all(&records).await?;
        Ok(taken)
    }

    /// Hands all of them to the kernel, as they are.
    async fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        let mut sent = 0;
        while sent < bytes.len() {
            sent += stream::write(&self.socket, &bytes[sent..]).await?;
        }
        Ok(())
    }

    /// What every connection between nodes has, whoever dialled. Where the kernel knows one of them not, keepalive of ours does.
    pub(crate) fn tune(&self) {
        let socket = self.socket.borrow();
        let socket = SockRef::from(&*socket);
        let tuned = socket.set_tcp_nodelay(true);
        if let Err(error) =
            tuned.and_then(|()| socket.set_tcp_user_timeout(Some(limits::LINK_STUCK_MAX)))
        {
            tracing::debug!(target: "rollcall_io::wire", %error, "cannot set socket options on a peer link");
        }
    }

    /// Ends it in both directions.
    pub(crate) fn end(&self) {
        shut_down(&self.socket.borrow(), Shutdown::Both);
    }

    /// Tells the other side why it cannot stay, and ends.
    pub(crate) fn refuse(&self, reason: Reason) {
        if let Ok(wire) = self.unplug() {
            wire.refuse(reason);
        }
    }

    /// Takes it off this executor, for another to go on with; what is said here from now on is lost.
    pub(crate) fn unplug(&self) -> io::Result<Unplugged> {
        Ok(Unplugged {
            socket: self.socket.borrow().as_fd().try_clone_to_owned()?.into(),
            tls: self.tls.take(),
        })
    }

    /// TLS is over on it, and what comes next is in the clear: both sides have said and heard all that was to be said under it.
    pub(crate) fn end_tls(&self) {
        self.tls.take();
    }
}

impl Unplugged {
    /// Goes on with it on this executor.
    pub(crate) fn plug(self) -> io::Result<Wire> {
        Ok(Wire {
            socket: RefCell::new(TcpStream::from_std(self.socket)?),
            tls: RefCell::new(self.tls),
        })
    }

    /// As [`Wire::refuse`], as far as the socket takes it at once.
    pub(crate) fn refuse(mut self, reason: Reason) {
        let mut bytes = Vec::new();
        let body = &[reason as u8];
        let bare = Frame::bare(1, Kind::Refusal);
        Frame { body, ..bare }.encode(&mut bytes);
        if let Some(tls) = &mut self.tls {
            let text = std::mem::take(&mut bytes);
            let _ = tls.writer().write_all(&text);
            let _ = say(tls, &mut bytes);
        }
        // A fresh socket has room for this; if not, the close alone has to say it.
        let _ = self.socket.write_all(&bytes);
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

/// Takes records, and appends what was said in them.
fn hear(tls: &mut Connection, mut records: &[u8], into: &mut Vec<u8>) -> io::Result<()> {
    while !records.is_empty() {
        if tls.read_tls(&mut records)? == 0 {
            // The other side has said that nothing follows.
            break;
        }
        let state = tls.process_new_packets().map_err(io::Error::other)?;
        let end = into.len();
        into.resize(end + state.plaintext_bytes_to_read(), 0);
        tls.reader().read_exact(&mut into[end..])?;
    }
    Ok(())
}

/// Appends the records that there are to send.
fn say(tls: &mut Connection, out: &mut Vec<u8>) -> io::Result<()> {
    while tls.wants_write() {
        tls.write_tls(out)?;
    }
    Ok(())
}

//! Drives a link with a reading task and a writing task, on executors that have no turns: control and Raft.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Poll, Waker};

use rollcall_cluster::limits;

use super::errors::LinkEnd;
use super::link::{LinkDriver, NodeLink};
use crate::executor::rt;
use crate::sockets::peer_socket::PeerSocket;

/// What the two tasks share.
struct LinkTasks {
    socket: PeerSocket,
    reader: RefCell<Option<Waker>>,
    writer: RefCell<Option<Waker>>,
}

/// Sends and receives frames until the link ends.
pub(super) async fn run(link: &Rc<NodeLink>) {
    let Some((socket, unread)) = link.take_connection() else {
        return;
    };
    let tasks =
        Rc::new(LinkTasks { socket, reader: RefCell::default(), writer: RefCell::default() });
    link.set_driver(Rc::clone(&tasks) as _);
    let (writer, written) = (Rc::clone(&tasks), Rc::clone(link));
    rt::spawn(async move {
        if let Err(error) = writer.write(&written).await {
            written.end(LinkEnd::Broken(error.to_string()));
        }
    });
    match tasks.read(link, unread).await {
        Ok(()) => link.end(LinkEnd::Closed),
        Err(error) => link.end(LinkEnd::Broken(error.to_string())),
    }
}

impl LinkTasks {
    async fn write(&self, link: &NodeLink) -> io::Result<()> {
        let mut batch = Vec::new();
        loop {
            wait_until(&self.writer, || link.fill_batch(&mut batch) || link.has_ended()).await;
            if link.has_ended() {
                return Ok(());
            }
            let mut sent = 0;
            while sent < batch.len() {
                let bytes = self.socket.write(&batch[sent..]).await?;
                sent += bytes;
                link.on_written(bytes, batch.len() - sent);
            }
            batch.clear();
            if batch.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
                batch = Vec::new();
            }
        }
    }

    async fn read(&self, link: &Rc<NodeLink>, mut unread: Vec<u8>) -> io::Result<()> {
        let mut turn_bytes = 0;
        loop {
            let handled = link.handle_frames(&unread);
            unread.drain(..handled.bytes);
            if unread.is_empty() && unread.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
                unread = Vec::new();
            }
            if link.has_ended() {
                return Ok(());
            }
            if handled.is_paused {
                wait_until(&self.reader, || link.check_room() || link.has_ended()).await;
                continue;
            }
            if turn_bytes >= limits::LINK_READ_BYTES_MAX {
                turn_bytes = 0;
                rt::yield_now().await;
            }
            let bytes = self.socket.read(&mut unread).await?;
            if bytes == 0 {
                return Ok(());
            }
            turn_bytes += bytes;
            link.on_received(bytes);
        }
    }
}

impl LinkDriver for LinkTasks {
    fn on_output(&self) {
        wake(&self.writer);
    }

    fn on_room(&self) {
        wake(&self.reader);
    }

    fn on_end(&self) {
        self.socket.end();
        wake(&self.writer);
        wake(&self.reader);
    }
}

/// Checks the condition whenever `waker` is woken.
async fn wait_until(waker: &RefCell<Option<Waker>>, mut condition: impl FnMut() -> bool) {
    poll_fn(|context| {
        if condition() {
            return Poll::Ready(());
        }
        waker.replace(Some(context.waker().clone()));
        Poll::Pending
    })
    .await;
}

fn wake(waker: &RefCell<Option<Waker>>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

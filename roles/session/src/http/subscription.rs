//! The subscription of one `/v1` request to one service.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use rollcall_core::access::Grant;
use rollcall_core::virtual_connections::ClientKind;
use rollcall_io::http::Sink;
use rollcall_protocol::model::traffic::ClientTraffic;

use super::unavailable;
use crate::gateway::{Endpoints, Gateway, ListSink, ListUpdate, ListWatcher};
use crate::http_error::HttpError;

/// Holds the newest list until the response takes it.
#[derive(Default)]
struct LatestList {
    next: RefCell<Option<ListUpdate>>,
    is_closed: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl ListSink for LatestList {
    fn on_list(&self, list: ListUpdate) -> bool {
        self.next.replace(Some(list));
        self.wake();
        false
    }

    fn on_closed(&self) {
        self.is_closed.set(true);
        self.wake();
    }
}

impl LatestList {
    fn wake(&self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// A subscription that ends on drop.
pub(super) struct RequestSubscription {
    watcher: ListWatcher,
    latest: Rc<LatestList>,
}

impl RequestSubscription {
    pub(super) async fn open(
        gateway: &Rc<Gateway>,
        grant: &Grant,
        endpoints: Endpoints,
        is_long_poll: bool,
    ) -> Result<Self, HttpError> {
        let latest = Rc::new(LatestList::default());
        let watcher =
            ListWatcher::new(gateway, ClientKind::Watch, endpoints, Rc::clone(&latest) as _);
        let watcher = watcher.map_err(unavailable)?;
        watcher.follow(grant, is_long_poll).await.map_err(unavailable)?;
        Ok(Self { watcher, latest })
    }

    /// Waits for the next version of the list, starting with the current one. Returns `None` when
    /// the connection has ended.
    pub(super) async fn next(&self) -> Option<ListUpdate> {
        let latest = &self.latest;
        poll_fn(|context| {
            let next = latest.next.take();
            if next.is_some() || latest.is_closed.get() {
                return Poll::Ready(next);
            }
            latest.waker.replace(Some(context.waker().clone()));
            Poll::Pending
        })
        .await
    }

    /// Sends a piece of an event stream, and counts it.
    pub(super) async fn send(&self, sink: &mut Sink, piece: Bytes) {
        self.watcher.count_traffic(ClientTraffic::sent(piece.len()));
        sink.send(piece).await;
    }

    /// Acknowledges the push `number`, so that the session sends the next version.
    pub(super) fn acknowledge(&self, number: u32) {
        self.watcher.acknowledge(number);
    }
}

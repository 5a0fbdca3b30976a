//! Ends open connections whose certificate a reload has revoked, or whose authority it has removed.
//!
//! Such a reload raises the *trust version* of the credentials. A connection remembers the version under
//! which its peer was checked, so it costs one comparison until that changes.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};

use rustls::pki_types::CertificateDer;
use slab::Slab;

use super::TlsCredentials;
use super::authority::{Distrust, TlsSide};
use crate::executor::{Mailbox, rt};

type Callback = Box<dyn Fn() + Send>;

/// A few for each executor.
static LISTENERS: Mutex<Slab<Callback>> = Mutex::new(Slab::new());

thread_local! {
    static WATCHERS: RefCell<Weak<ExecutorWatchers>> = const { RefCell::new(Weak::new()) };
}

/// Who is at the other end of a connection, which selects the authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerRole {
    Client,
    /// A node, on this side of the handshake.
    Node(TlsSide),
}

/// The trust version under which a connection's peer was last checked.
#[derive(Debug)]
pub(crate) struct TrustCheck {
    credentials: Arc<TlsCredentials>,
    role: PeerRole,
    version: AtomicU64,
    verdict: OnceLock<Distrust>,
}

impl TrustCheck {
    /// Call this before taking the configuration for the handshake, so that no reload is missed.
    pub(super) fn new(credentials: &Arc<TlsCredentials>, role: PeerRole) -> Self {
        let version = credentials.trust_version().into();
        Self { credentials: Arc::clone(credentials), role, version, verdict: OnceLock::new() }
    }

    /// Why the connection of the peer that has presented `chain` must end, if it must.
    pub(super) fn distrust(&self, chain: &[CertificateDer<'_>]) -> Option<Distrust> {
        let (checked, current) =
            (self.version.load(Ordering::Relaxed), self.credentials.trust_version());
        if checked != current {
            self.version.store(current, Ordering::Relaxed);
            if let Some(distrust) = self.credentials.recheck(self.role, chain, checked) {
                self.verdict.get_or_init(|| distrust);
            }
        }
        self.verdict.get().copied()
    }

    /// Adds the outcome of the handshake. Returns `None` if the peer has presented no certificate.
    pub(crate) fn of_peer(self, chain: Option<&[CertificateDer<'static>]>) -> Option<PeerTrust> {
        Some(PeerTrust(Arc::new((self, chain?.into()))))
    }
}

/// The certificates of a connection's peer. It can move between executors with the connection.
#[derive(Clone, Debug)]
pub(crate) struct PeerTrust(Arc<(TrustCheck, Box<[CertificateDer<'static>]>)>);

/// Calls a function, on the reloading thread, after each change of a trust version. Ends on drop.
#[derive(Debug)]
pub(crate) struct TrustListener(usize);

impl TrustListener {
    pub(crate) fn new(on_change: impl Fn() + Send + 'static) -> Self {
        Self(listeners().insert(Box::new(on_change)))
    }

    pub(super) fn notify_all() {
        listeners().iter().for_each(|(_, on_change)| on_change());
    }
}

impl Drop for TrustListener {
    fn drop(&mut self) {
        drop(listeners().remove(self.0));
    }
}

fn listeners() -> MutexGuard<'static, Slab<Callback>> {
    LISTENERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The tasks of one executor that wait for a change. Only their own thread may wake them.
struct ExecutorWatchers {
    wakers: RefCell<Slab<Waker>>,
    _listener: TrustListener,
}

impl ExecutorWatchers {
    /// Returns `None` while the process has no descriptor for the first one.
    fn of_this_thread() -> Option<Rc<Self>> {
        if let Some(watchers) = WATCHERS.with_borrow(Weak::upgrade) {
            return Some(watchers);
        }
        let changes = Mailbox::new(1).ok()?;
        let sender = changes.clone();
        // A full mailbox has a change pending already.
        let listener = TrustListener::new(move || sender.put(()).unwrap_or_default());
        let watchers = Rc::new(Self { wakers: RefCell::default(), _listener: listener });
        WATCHERS.set(Rc::downgrade(&watchers));
        let woken = Rc::clone(&watchers);
        rt::spawn(async move {
            loop {
                changes.next().await;
                let wakers = Vec::from_iter(woken.wakers.borrow().iter().map(|(_, it)| it.clone()));
                wakers.into_iter().for_each(Waker::wake);
            }
        });
        Some(watchers)
    }
}

/// Wakes the task that serves a connection when its peer may have lost trust.
pub(crate) struct TrustWatch<'a> {
    /// `None` for a peer without a certificate.
    peer: Option<&'a PeerTrust>,
    registration: Option<(Rc<ExecutorWatchers>, usize)>,
}

impl<'a> TrustWatch<'a> {
    pub(crate) fn new(peer: Option<&'a PeerTrust>) -> Self {
        Self { peer, registration: None }
    }

    /// Ready, from then on, when the connection must end.
    #[inline]
    pub(crate) fn poll(&mut self, context: &Context<'_>) -> Poll<Distrust> {
        let Some(PeerTrust(peer)) = self.peer else {
            return Poll::Pending;
        };
        self.register(context.waker());
        let (check, chain) = &**peer;
        check.distrust(chain).map_or(Poll::Pending, Poll::Ready)
    }

    /// Runs `work` to its end. Calls `close` once if the peer loses trust meanwhile.
    pub(crate) async fn during<T>(
        mut self,
        work: impl Future<Output = T>,
        close: impl FnOnce(Distrust),
    ) -> T {
        let (mut work, mut close) = (pin!(work), Some(close));
        poll_fn(|context| {
            if let Poll::Ready(distrust) = self.poll(context)
                && let Some(close) = close.take()
            {
                close(distrust);
            }
            work.as_mut().poll(context)
        })
        .await
    }

    fn register(&mut self, waker: &Waker) {
        if let Some((watchers, key)) = &self.registration {
            watchers.wakers.borrow_mut()[*key].clone_from(waker);
        } else if let Some(watchers) = ExecutorWatchers::of_this_thread() {
            let key = watchers.wakers.borrow_mut().insert(waker.clone());
            self.registration = Some((watchers, key));
        }
    }
}

impl Drop for TrustWatch<'_> {
    fn drop(&mut self) {
        if let Some((watchers, key)) = &self.registration {
            let waker = watchers.wakers.borrow_mut().remove(*key);
            drop(waker);
        }
    }
}

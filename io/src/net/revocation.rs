//! Closes the connections whose certificate has lost trust. A few are checked per turn, so that a core with
//! many keeps serving them.

use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};

use super::tls_mode::ConnectionTls;
use super::{ConnectionPhase, FrameService, Framing, Net, SocketKey};
use crate::tls::{Distrust, TrustListener};
use crate::wake_handle::WakeHandle;

/// A check takes up to 0.1 ms.
const CHECKS_PER_TURN_MAX: usize = 64;

/// The progress of checking a table's connections after a reload.
#[derive(Default)]
pub(super) struct TrustSweep {
    /// The trust version for which the last sweep has started.
    version: u64,
    /// At most all connections.
    unchecked: Vec<SocketKey>,
    _listener: Option<TrustListener>,
}

impl TrustSweep {
    /// A sweep that wakes its core when it is due.
    pub(super) fn waking(wake_handle: &WakeHandle) -> Self {
        let wake_handle = wake_handle.clone();
        Self { _listener: Some(TrustListener::new(move || wake_handle.wake())), ..Self::default() }
    }

    pub(super) fn is_running(&self) -> bool {
        !self.unchecked.is_empty()
    }
}

impl<F: Framing> Net<F> {
    /// Returns false if there was nothing to check.
    #[inline]
    pub(super) fn close_distrusted<S: FrameService<F>>(&mut self, service: &mut S) -> bool {
        let Some(port) = &self.settings.tls else {
            return false;
        };
        let version = port.credentials.trust_version();
        let is_due = version != self.trust_sweep.version || self.trust_sweep.is_running();
        if is_due {
            self.continue_sweep(version, service);
        }
        is_due
    }

    #[cold]
    fn continue_sweep<S: FrameService<F>>(&mut self, version: u64, service: &mut S) {
        let sweep = &mut self.trust_sweep;
        if std::mem::replace(&mut sweep.version, version) != version {
            let all = self.slots.iter();
            let with_tls = all.filter(|(_, it)| matches!(it.tls_mode, ConnectionTls::Tls(_)));
            sweep.unchecked = with_tls.map(|(key, _)| key).collect();
        }
        let batch =
            sweep.unchecked.split_off(sweep.unchecked.len().saturating_sub(CHECKS_PER_TURN_MAX));
        if sweep.unchecked.is_empty() {
            sweep.unchecked = Vec::new();
        }
        for key in batch {
            self.check_trust(key, service);
        }
    }

    fn check_trust<S: FrameService<F>>(&mut self, key: SocketKey, service: &mut S) {
        let open = self.slots.find(key).filter(|it| it.phase == ConnectionPhase::Open);
        let Some(connection) = open else { return };
        let ConnectionTls::Tls(session) = &connection.tls_mode else { return };
        let Some(distrust) = session.distrust() else { return };
        if let Some(suppressed) = self.tls.log_limiter.allow() {
            let (peer, name) = (connection.peer, session.peer_certificate().map(|it| it.name));
            tracing::warn!(target: "rollcall::tls", %peer, certificate = name.as_deref(), reason = %distrust, suppressed, "closing a client's connection");
        }
        match distrust {
            // A client that does not read would delay a close that writes its output first.
            Distrust::Revoked => self.abort(key, SocketEndedBy::Us(CloseReason::NoRight)),
            // Its registrations get a grace period, in which it can return with its next certificate.
            Distrust::AuthorityRemoved => {
                let id = self.id(key);
                let notice = service.close_notice(id, SocketEndedBy::Operator).unwrap_or_default();
                self.close_with_notice(id, SocketEndedBy::Operator, &notice);
            }
        }
    }
}

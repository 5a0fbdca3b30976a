//! Flow control for requests to other cores.
//!
//! A request holds credit until its home core answers. Without credit the connection is parked,
//! which bounds the channels between cores.

use std::collections::VecDeque;

use rollcall_protocol::model::names::{ConnectId, CoreId};

use super::connections::ConnectionTable;
use crate::limits;
use crate::session::event::Effect;

/// Subtracted from the credit of a core whose outbox is full. It exceeds all credit that can be returned meanwhile.
const SUSPENSION: i64 = 1 << 48;

/// The credit and the parked connections, by home core.
#[derive(Debug)]
pub(super) struct Credits {
    /// Can be negative, because a large request may cost more than is left.
    available: Vec<i64>,
    /// The connections whose next request waits for credit.
    parked: Vec<VecDeque<ConnectId>>,
    /// Whether any queue in `parked` has an entry, so that most turns visit none of them.
    has_parked: bool,
}

impl Credits {
    pub(super) fn new(cores: u16) -> Self {
        let cores = usize::from(cores);
        Self {
            available: vec![i64::from(limits::CREDITS_PER_CORE); cores],
            parked: vec![VecDeque::new(); cores],
            has_parked: false,
        }
    }

    /// Suspends or restores the credit of a core. Not every request spends credit, so credit alone
    /// does not keep its outbox from filling.
    pub(super) fn set_suspended(&mut self, home: CoreId, is_suspended: bool) {
        if self.is_suspended(home) != is_suspended {
            self.available[home.index()] += if is_suspended { -SUSPENSION } else { SUSPENSION };
        }
    }

    pub(super) fn is_suspended(&self, home: CoreId) -> bool {
        self.available[home.index()] < -SUSPENSION / 2
    }

    pub(super) fn exceed(&self, home: CoreId, requests: usize) -> bool {
        self.available[home.index()] > requests as i64
    }

    pub(super) fn exceed_everywhere(&self, requests: usize) -> bool {
        self.available.iter().all(|&left| left > requests as i64)
    }

    pub(super) fn spend(&mut self, home: CoreId, credit: u16) {
        self.available[home.index()] -= i64::from(credit);
    }

    pub(super) fn refund(&mut self, home: CoreId, credit: u32) {
        self.available[home.index()] += i64::from(credit);
    }

    pub(super) fn park(
        &mut self,
        connections: &ConnectionTable,
        connect_id: ConnectId,
        home: CoreId,
    ) {
        let parked = &mut self.parked[home.index()];
        if parked.len() > limits::PARKED_CLOSED_MAX + connections.len() {
            // A connection is parked at most once, so the excess entries are closed connections.
            parked.retain(|&parked| connections.find(parked).is_some());
        }
        parked.push_back(connect_id);
        self.has_parked = true;
    }

    pub(super) fn parked_count(&self) -> usize {
        self.parked.iter().map(VecDeque::len).sum()
    }

    /// Whether a parked connection has credit again.
    pub(super) fn can_resume(&self) -> bool {
        let mut homes = self.parked.iter().zip(&self.available);
        self.has_parked && homes.any(|(parked, &credits)| credits > 0 && !parked.is_empty())
    }

    /// Resumes one parked connection per credit, skipping closed ones. If a resumed request needs no
    /// credit after all, the next call resumes another connection.
    pub(super) fn resume_parked(&mut self, connections: &ConnectionTable, out: &mut Vec<Effect>) {
        if !self.has_parked {
            return;
        }
        for (parked, &credits) in self.parked.iter_mut().zip(&self.available) {
            for _ in 0..credits {
                let is_open = |&connect_id: &_| connections.find(connect_id).is_some();
                let Some(connect_id) = std::iter::from_fn(|| parked.pop_front()).find(is_open)
                else {
                    break;
                };
                out.push(Effect::Resume(connect_id));
            }
        }
        self.has_parked = self.parked.iter().any(|it| !it.is_empty());
    }
}

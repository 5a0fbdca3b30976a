//! What looks like many deaths at once is most often a cut: the clients are on their way back.
//!
//! If ends of connections would leave a list fewer than half of what it showed lately, the rest of them is held: shown, until the interval that
//! began with the first is over, and then gone in one change. A client that is back meanwhile, anywhere, has a claim of its own.

use std::time::Duration;

use crate::cluster::exchange::Removal;
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{DataInfoId, RegisterId};

use crate::data::Data;

impl Data {
    /// The same shard, which holds publishers for so long.
    #[must_use]
    pub fn protecting(self, protect: Duration) -> Self {
        Self { protect, ..self }
    }

    /// Whether the publisher that is to be removed is held instead; if it is the first of its datum, the interval begins.
    pub(in crate::data) fn must_hold(
        &mut self,
        now: Instant,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        removal: &Removal,
    ) -> bool {
        if self.protect.is_zero() || !removal.may_return || removal.successor.is_some() {
            return false;
        }
        let Some(datum) = self.datums.get_mut(data_info_id) else {
            return false;
        };
        if !datum.would_lose(register_id, removal.holder) {
            return false;
        }
        let shown = datum.publishers().len();
        let (at, peak) = datum.peak;
        if now.since(at) > self.protect || shown > peak {
            datum.peak = (now, shown);
        }
        if datum.held_until().is_some() {
            return true;
        }
        let left = shown - 1;
        if left * 2 >= datum.peak.1 {
            return false;
        }
        let until = now + self.protect;
        datum.hold_until(until);
        self.holds.insert((until, data_info_id.clone()));
        self.stats.lists_protected += 1;
        true
    }

    /// Ends the holds that are over: who is not back is gone.
    pub(in crate::data) fn end_holds(&mut self, now: Now) {
        for _ in 0..limits::SERVICES_SETTLED_PER_TURN {
            let Some((until, data_info_id)) = self.holds.pop_first() else {
                return;
            };
            if until > now.monotonic {
                self.holds.insert((until, data_info_id));
                return;
            }
            let Some(datum) = self.datums.get_mut(&data_info_id) else {
                continue;
            };
            if datum.held_until() == Some(until) {
                let contested = datum.contested();
                for shift in datum.end_holds() {
                    self.on_shift(now, &data_info_id, shift);
                }
                for register_id in contested {
                    self.touch(&data_info_id, Some(&register_id));
                }
                self.rest(now.monotonic, &data_info_id);
            }
        }
    }

    /// What the last owner held is held for an interval of this one's.
    pub(in crate::data) fn hold_anew(&mut self, now: Instant, data_info_id: &DataInfoId) {
        let until = now + self.protect;
        if let Some(datum) = self.datums.get_mut(data_info_id)
            && datum.is_held()
        {
            datum.hold_until(until);
            self.holds.insert((until, data_info_id.clone()));
        }
    }
}

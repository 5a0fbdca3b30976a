//! Lines that strangers can cause: one now and then for each address and reason, with how many were left unsaid.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rollcall_core::cluster::link::Reason;
use rollcall_core::limits::{COMPLAINTS_MAX, COMPLAINTS_TOLD_APART};
use rollcall_core::machine::Instant;

/// What was told of whom, and when.
#[derive(Debug, Default)]
pub(super) struct Complaints(BTreeMap<(IpAddr, Reason), Told>);

#[derive(Debug)]
struct Told {
    at: Instant,
    unsaid: u64,
}

impl Complaints {
    /// Whether a line may be said; if so, how many of its kind were not since the last.
    pub(super) fn pass(&mut self, now: Instant, from: IpAddr, reason: Reason) -> Option<u64> {
        let key = (from, reason);
        if let Some(told) = self.0.get_mut(&key) {
            if now.since(told.at) < COMPLAINTS_TOLD_APART {
                told.unsaid += 1;
                return None;
            }
            told.at = now;
            return Some(std::mem::take(&mut told.unsaid));
        }
        if self.0.len() >= COMPLAINTS_MAX {
            self.0
                .retain(|_, told| now.since(told.at) < COMPLAINTS_TOLD_APART);
        }
        // So many at a time are a flood, which metrics count.
        let has_room = self.0.len() < COMPLAINTS_MAX;
        has_room.then(|| {
            self.0.insert(key, Told { at: now, unsaid: 0 });
            0
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn each_address_and_reason_has_its_line_now_and_then_and_a_flood_has_none() {
        let ip = |number: u32| IpAddr::from(Ipv4Addr::from_bits(number));
        let start = Instant(1_000_000_000);
        let later = start + COMPLAINTS_TOLD_APART;
        let mut complaints = Complaints::default();

        let first = [Reason::Secret, Reason::Secret, Reason::Silence]
            .map(|reason| complaints.pass(start, ip(1), reason));
        let again = complaints.pass(later, ip(1), Reason::Secret);
        let flood = (2..5_000).filter_map(|n| complaints.pass(later, ip(n), Reason::Rubbish));
        let flood = flood.count();

        assert_eq!(first, [Some(0), None, Some(0)]);
        assert_eq!(again, Some(1));
        assert!(
            (COMPLAINTS_MAX - 2..=COMPLAINTS_MAX).contains(&flood),
            "{flood}"
        );
    }
}

//! What the log says of clients whose frames or registrations cannot be taken: the first of an application at an address and of a kind is a line,
//! and those that follow are counted and told with the next line. Clients try again for as long as they live, some of them at once.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rollcall_core::limits;
use rollcall_core::machine::Instant;

/// Applications of one address that have lines of their own; the others share theirs, as anybody can invent names.
const APPS_OF_ADDRESS_MAX: usize = 16;

/// What was told of lately on this core.
#[derive(Debug, Default)]
pub(crate) struct Complaints {
    told: BTreeMap<IpAddr, BTreeMap<Box<str>, BTreeMap<&'static str, Told>>>,
    lines: usize,
}

#[derive(Debug)]
struct Told {
    at: Instant,
    untold: u64,
}

impl Complaints {
    /// Notes one of this kind. Answers with how many like it were not told of before it, if it shall be told of.
    pub(crate) fn note(
        &mut self,
        now: Instant,
        of: IpAddr,
        app: &str,
        kind: &'static str,
    ) -> Option<u64> {
        let apps = self.told.get(&of);
        let is_one_too_many =
            apps.is_some_and(|it| it.len() >= APPS_OF_ADDRESS_MAX && !it.contains_key(app));
        let app = if is_one_too_many { "" } else { app };
        let told = self.told.get_mut(&of).and_then(|apps| apps.get_mut(app));
        if let Some(told) = told.and_then(|kinds| kinds.get_mut(kind)) {
            if now < told.at + limits::COMPLAINTS_TOLD_APART {
                told.untold += 1;
                return None;
            }
            told.at = now;
            return Some(std::mem::take(&mut told.untold));
        }
        if self.lines >= limits::COMPLAINTS_MAX {
            self.forget_old(now);
        }
        // The metrics count all of them.
        if self.lines >= limits::COMPLAINTS_MAX {
            return None;
        }
        let kinds = self.told.entry(of).or_default().entry(app.into());
        kinds.or_default().insert(kind, Told { at: now, untold: 0 });
        self.lines += 1;
        Some(0)
    }

    fn forget_old(&mut self, now: Instant) {
        self.lines = 0;
        self.told.retain(|_, apps| {
            apps.retain(|_, kinds| {
                kinds.retain(|_, told| now < told.at + limits::COMPLAINTS_TOLD_APART);
                self.lines += kinds.len();
                !kinds.is_empty()
            });
            !apps.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: usize) -> IpAddr {
        IpAddr::from(
            u128::try_from(number)
                .expect("a small number")
                .to_be_bytes(),
        )
    }

    #[test]
    fn a_client_that_comes_back_is_told_of_once_and_counted() {
        let mut complaints = Complaints::default();
        let now = Instant(1);

        assert_eq!(complaints.note(now, address(1), "app", "frame"), Some(0));
        assert_eq!(complaints.note(now, address(1), "app", "frame"), None);
        assert_eq!(complaints.note(now, address(1), "app", "frame"), None);
        assert_eq!(complaints.note(now, address(2), "app", "frame"), Some(0));
        assert_eq!(complaints.note(now, address(1), "app", "zones"), Some(0));

        let later = now + limits::COMPLAINTS_TOLD_APART;
        assert_eq!(complaints.note(later, address(1), "app", "frame"), Some(2));
        assert_eq!(complaints.note(later, address(1), "app", "frame"), None);
    }

    #[test]
    fn each_application_behind_an_address_has_a_line_and_invented_ones_share_one() {
        let mut complaints = Complaints::default();
        let mut note = |app: &str| complaints.note(Instant(1), address(1), app, "zones");

        assert_eq!(
            [note("pay"), note("shop"), note("pay")],
            [Some(0), Some(0), None]
        );

        let lines = (0..1_000).filter_map(|number| note(&number.to_string()));
        assert_eq!(lines.count(), APPS_OF_ADDRESS_MAX - 1);
    }

    #[test]
    fn many_addresses_take_bounded_room() {
        let mut complaints = Complaints::default();
        for number in 0..2 * limits::COMPLAINTS_MAX {
            complaints.note(Instant(1), address(number), "app", "frame");
        }
        assert_eq!(complaints.lines, limits::COMPLAINTS_MAX);

        let later = Instant(1) + limits::COMPLAINTS_TOLD_APART;
        assert_eq!(
            complaints.note(later, address(usize::MAX), "app", "frame"),
            Some(0)
        );
    }
}

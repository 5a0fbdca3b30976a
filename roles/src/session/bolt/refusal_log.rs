//! Decides which refused Bolt frames and registrations are logged: one line per address, application
//! and kind of refusal in each interval. Clients retry for as long as they run, some without delay.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

use rollcall_core::machine::Instant;
use rollcall_io::log_limit::KeyedLogLimiter;

/// How many applications of one address get their own lines. The rest share theirs, because a client can invent names.
const APPS_OF_ADDRESS_MAX: usize = 16;

/// The refusals that this core logged recently.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog(KeyedLogLimiter<RefusalKey>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RefusalKey {
    address: IpAddr,
    /// A hash, so that a lookup does not allocate. A collision only merges the lines of two applications.
    app: u64,
    kind: &'static str,
}

impl RefusalLog {
    /// Counts a refusal. If it may be logged, returns how many like it were suppressed before it.
    pub(crate) fn allow(
        &mut self,
        now: Instant,
        address: IpAddr,
        app: &str,
        kind: &'static str,
    ) -> Option<u64> {
        let hash = |app: &str| BuildHasherDefault::<DefaultHasher>::new().hash_one(app);
        let mut app = hash(app);
        if !self.has_room_for(address, app) {
            app = hash("");
        }
        self.0.allow(now, RefusalKey { address, app, kind })
    }

    /// Whether `app` already has its own lines at `address`, or may get them.
    fn has_room_for(&self, address: IpAddr, app: u64) -> bool {
        let keys = self.0.keys_from(RefusalKey {
            address,
            app: 0,
            kind: "",
        });
        let (mut apps, mut previous) = (0, None);
        for key in keys.take_while(|key| key.address == address) {
            if key.app == app {
                return true;
            }
            apps += usize::from(previous.replace(key.app) != Some(key.app));
        }
        apps < APPS_OF_ADDRESS_MAX
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::limits;

    use super::*;

    fn address(number: usize) -> IpAddr {
        IpAddr::from(
            u128::try_from(number)
                .expect("a small number")
                .to_be_bytes(),
        )
    }

    #[test]
    fn a_retrying_client_is_logged_once_and_counted() {
        let mut log = RefusalLog::default();
        let now = Instant(1);

        assert_eq!(log.allow(now, address(1), "app", "frame"), Some(0));
        assert_eq!(log.allow(now, address(1), "app", "frame"), None);
        assert_eq!(log.allow(now, address(1), "app", "frame"), None);
        assert_eq!(log.allow(now, address(2), "app", "frame"), Some(0));
        assert_eq!(log.allow(now, address(1), "app", "zones"), Some(0));

        let later = now + limits::REFUSAL_LOG_INTERVAL;
        assert_eq!(log.allow(later, address(1), "app", "frame"), Some(2));
        assert_eq!(log.allow(later, address(1), "app", "frame"), None);
    }

    #[test]
    fn each_application_behind_an_address_has_a_line_and_invented_ones_share_one() {
        let mut log = RefusalLog::default();
        let mut note = |app: &str| log.allow(Instant(1), address(1), app, "zones");

        assert_eq!(
            [note("pay"), note("shop"), note("pay")],
            [Some(0), Some(0), None]
        );

        let lines = (0..1_000).filter_map(|number| note(&number.to_string()));
        assert_eq!(lines.count(), APPS_OF_ADDRESS_MAX - 1);
    }

    #[test]
    fn many_addresses_take_bounded_room() {
        let mut log = RefusalLog::default();
        let lines = (0..2 * limits::REFUSAL_LOG_KEYS_MAX)
            .filter_map(|number| log.allow(Instant(1), address(number), "app", "frame"));
        assert_eq!(lines.count(), limits::REFUSAL_LOG_KEYS_MAX);

        let later = Instant(1) + limits::REFUSAL_LOG_INTERVAL;
        assert_eq!(
            log.allow(later, address(usize::MAX), "app", "frame"),
            Some(0)
        );
    }
}

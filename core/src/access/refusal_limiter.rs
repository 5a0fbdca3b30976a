//! Decides which refusals are logged: one line per address, application and reason in each
//! interval. Clients retry for as long as they run, some without delay.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::address_key::AddressKey;

use crate::limits;

/// The refusals that a node logged recently.
#[derive(Debug, Default)]
pub struct RefusalLimiter {
    lines: BTreeMap<LineKey, LoggedLine>,
    /// No line expires before this time.
    full_until: Instant,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LineKey {
    address: AddressKey,
    /// A hash, so that a lookup does not allocate. A collision only merges the lines of two
    /// applications.
    app: u64,
    reason: &'static str,
}

#[derive(Debug)]
struct LoggedLine {
    expires_at: Instant,
    suppressed: u64,
}

impl RefusalLimiter {
    /// Counts a refusal. If it may be logged, returns how many like it were suppressed before it.
    pub fn allow(
        &mut self,
        now: Instant,
        address: IpAddr,
        app: &str,
        reason: &'static str,
    ) -> Option<u64> {
        let hash = |app: &str| BuildHasherDefault::<DefaultHasher>::new().hash_one(app);
        let (address, app) = (AddressKey::exact(address), hash(app));
        let has_own_lines = self.has_room_for(address, app);
        let key = LineKey { address, app: if has_own_lines { app } else { hash("") }, reason };
        if !self.lines.contains_key(&key) && !self.make_room(now) {
            // This many lines at once are a flood, which the metrics count.
            return None;
        }
        let line = self.lines.entry(key).or_insert(LoggedLine { expires_at: now, suppressed: 0 });
        if now < line.expires_at {
            line.suppressed += 1;
            return None;
        }
        line.expires_at = now + limits::REFUSAL_LOG_INTERVAL;
        Some(std::mem::take(&mut line.suppressed))
    }

    /// Removes expired lines if the table is full. Returns whether there is room for another.
    fn make_room(&mut self, now: Instant) -> bool {
        if self.lines.len() >= limits::REFUSAL_LOG_KEYS_MAX && now >= self.full_until {
            self.lines.retain(|_, line| now < line.expires_at);
            let expiries = self.lines.values().map(|line| line.expires_at);
            self.full_until = expiries.min().unwrap_or(now);
        }
        self.lines.len() < limits::REFUSAL_LOG_KEYS_MAX
    }

    /// Whether `app` already has its own lines at `address`, or may get them.
    fn has_room_for(&self, address: AddressKey, app: u64) -> bool {
        let first = LineKey { address, app: 0, reason: "" };
        let keys = self.lines.range(first..).map(|(key, _)| key);
        let (mut apps, mut previous) = (0, None);
        for key in keys.take_while(|key| key.address == address) {
            if key.app == app {
                return true;
            }
            apps += usize::from(previous.replace(key.app) != Some(key.app));
        }
        apps < limits::REFUSAL_LOG_APPS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: usize) -> IpAddr {
        IpAddr::from((number as u128).to_be_bytes())
    }

    #[test]
    fn a_retrying_client_is_logged_once_and_counted() {
        let mut log = RefusalLimiter::default();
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
        let mut log = RefusalLimiter::default();
        let mut note = |app: &str| log.allow(Instant(1), address(1), app, "zones");

        assert_eq!([note("pay"), note("shop"), note("pay")], [Some(0), Some(0), None]);

        let lines = (0..1_000).filter_map(|number| note(&number.to_string()));
        assert_eq!(lines.count(), limits::REFUSAL_LOG_APPS_MAX - 1);
    }

    #[test]
    fn many_addresses_take_bounded_room() {
        let mut log = RefusalLimiter::default();
        let lines = (0..2 * limits::REFUSAL_LOG_KEYS_MAX)
            .filter_map(|number| log.allow(Instant(1), address(number), "app", "frame"));
        assert_eq!(lines.count(), limits::REFUSAL_LOG_KEYS_MAX);

        let later = Instant(1) + limits::REFUSAL_LOG_INTERVAL;
        let allowed = log.allow(later, address(usize::MAX), "app", "frame");
        assert_eq!(allowed, Some(0));
    }
}

//! The sign-ins to the console that their users have ended. A sign-in is known by its account and its expiry.
//!
//! Each account has its own bounded row, so no user can displace the sign-outs of another.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::table::{Table, row_key};
use crate::{MetaCommand, MetaState, limits};

pub(super) const TABLE: Table<SignOuts> = Table::new("console.sign_outs.");

/// The ended sign-ins of one account, by their expiries in Unix milliseconds.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SignOuts {
    /// Every sign-in that expires up to this time has ended. It stands for those that `ended` has no room for.
    until_ms: u64,
    ended: BTreeSet<u64>,
}

impl SignOuts {
    pub fn of(settings: &MetaState, account: &str) -> Self {
        TABLE.row(settings, account).unwrap_or_default()
    }

    pub fn has_ended(&self, expires_ms: u64) -> bool {
        expires_ms <= self.until_ms || self.ended.contains(&expires_ms)
    }

    /// No sign-in with a later expiry has ended.
    pub fn latest_ms(&self) -> u64 {
        self.ended.last().copied().unwrap_or(self.until_ms)
    }

    /// The command that ends a sign-in, unless it has ended.
    pub fn command(
        settings: &MetaState,
        account: &str,
        expires_ms: u64,
        now_ms: u64,
    ) -> Option<MetaCommand> {
        if Self::of(settings, account).has_ended(expires_ms) {
            return None;
        }
        let expired_ms = now_ms.saturating_sub(limits::SIGN_OUT_CLOCK_MARGIN_MS);
        Some(TABLE.change(settings, account, |rows| {
            rows.retain(|_, row| row.latest_ms() > expired_ms);
            let row = rows.entry(row_key(account)).or_default();
            row.ended.insert(expires_ms);
            if row.ended.len() > limits::SIGN_OUTS_MAX
                && let Some(oldest) = row.ended.pop_first()
            {
                row.until_ms = oldest;
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_settings::is_record;

    const NOW: u64 = 1_795_365_000_000;

    fn sign_out(settings: &mut MetaState, account: &str, expires_ms: u64, now_ms: u64) {
        let command = SignOuts::command(settings, account, expires_ms, now_ms);
        settings.apply(command.expect("it has not ended")).expect("there is room");
    }

    fn stored_bytes(settings: &MetaState) -> usize {
        settings.all_provided().filter_map(|(id, _)| settings.value(id)).map(str::len).sum()
    }

    #[test]
    fn many_sign_outs_take_bounded_room_revive_none_and_affect_no_other_account() {
        let mut settings = MetaState::default();
        let part = |name: &str| row_key(name) % limits::RECORD_TABLE_PARTS;
        let mut names = (0..).map(|number| format!("user-{number}"));
        let other = names.find(|it| part(it) == part("ann")).expect("a name in the same value");
        sign_out(&mut settings, &other, NOW + 2, NOW);

        for number in 1..=1_000 {
            sign_out(&mut settings, "ann", NOW + 2 * number, NOW);
        }

        let (ann, other) = (SignOuts::of(&settings, "ann"), SignOuts::of(&settings, &other));
        assert!((1..=1_000).all(|number| ann.has_ended(NOW + 2 * number)));
        assert!(!ann.has_ended(NOW + 1_999));
        assert_eq!([1, 2, 4].map(|it| other.has_ended(NOW + it)), [false, true, false]);
        assert!(stored_bytes(&settings) < 1_000);
        assert!(settings.all_provided().all(|(id, _)| is_record(id)));

        let later = NOW + 2 * limits::SIGN_OUT_CLOCK_MARGIN_MS;
        sign_out(&mut settings, "ann", later + 1, later);
        assert!(stored_bytes(&settings) < 100);
    }
}

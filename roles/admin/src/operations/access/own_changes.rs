//! Limits the changes of users' own passwords, because any user can ask for one and each takes a thread.

use std::cell::RefCell;
use std::collections::BTreeSet;

use rollcall_base::http::reply::ApiError;
use rollcall_protocol::message;

/// The number of users whose change a node works on at once.
const USERS_MAX: usize = 4;

thread_local! {
    /// All changes run on the control executor.
    static CHANGING: RefCell<BTreeSet<Box<str>>> = RefCell::default();
}

/// Held while one user changes its password.
pub(super) struct OwnChangePermit(Box<str>);

impl OwnChangePermit {
    pub(super) fn take(user: &str) -> Result<Self, ApiError> {
        if CHANGING.with_borrow_mut(|users| users.len() < USERS_MAX && users.insert(user.into())) {
            Ok(Self(user.into()))
        } else {
            Err(ApiError::Unavailable {
                why: message!(
                    "password_changes_busy",
                    "other password changes are in progress; retry"
                ),
            })
        }
    }
}

impl Drop for OwnChangePermit {
    fn drop(&mut self) {
        CHANGING.with_borrow_mut(|users| users.remove(&self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_has_one_change_in_progress_and_a_node_only_a_few() {
        let take = |number: usize| OwnChangePermit::take(&number.to_string()).ok();
        let mut held = Vec::from_iter([0, 0].into_iter().filter_map(take));
        assert_eq!(held.len(), 1);

        held.extend((1..2 * USERS_MAX).filter_map(take));

        assert_eq!(held.len(), USERS_MAX);
        held.clear();
        assert!(take(0).is_some());
    }
}

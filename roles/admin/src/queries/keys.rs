//! All access keys with the permissions of their roles, for the control executor.
//!
//! The keys are kept between calls, so a call reads only those that have changed since the previous one.

use std::cell::RefCell;

use rollcall_core::access::Guard;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::AccessKeys;

thread_local! {
    /// By whether keys are required.
    static GUARDS: RefCell<[Guard; 2]> =
        RefCell::new([AccessKeys::new(None), AccessKeys::required(None)].map(Guard::new));
}

/// The keys in these settings. The guard lacks the root secret, so it verifies no credential.
/// With `requires_keys`, having no key allows nothing.
pub fn current_guard(meta: &MetaState, requires_keys: bool) -> Guard {
    GUARDS.with_borrow_mut(|guards| {
        let guard = &mut guards[usize::from(requires_keys)];
        if let Some(reloaded) = guard.reloaded(meta) {
            *guard = reloaded;
        }
        guard.clone()
    })
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::MetaCommand;
    use rollcall_meta_core::auth::AccessKey;

    use super::*;

    #[test]
    fn the_guard_follows_the_settings_and_reads_no_unchanged_key_again() {
        let put = |name| MetaCommand::Put {
            data_info_id: AccessKey::id(name),
            version: 1,
            value: AccessKey::default().value(),
        };
        let mut meta = MetaState::default();
        meta.apply(put("bob")).expect("room");
        let before = current_guard(&meta, false);

        meta.apply(put("ann")).expect("room");
        let after = current_guard(&meta, false);

        assert_eq!(after.keys().names(), ["ann", "bob"]);
        let [old, new] = [&before, &after].map(|it| it.keys().find("bob").expect("a key"));
        assert!(std::ptr::eq(old, new));
        assert!(current_guard(&MetaState::default(), false).is_open());
        assert!(!current_guard(&MetaState::default(), true).is_open());
    }
}

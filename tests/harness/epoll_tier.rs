//! With `ROLLCALL_TEST_REFUSE_IO_URING=1`, every node starts under a seccomp filter that refuses io_uring and must fall back to epoll.

use std::cell::Cell;

use crate::{Rollcall, seccomp};

fn is_selected() -> bool {
    std::env::var("ROLLCALL_TEST_REFUSE_IO_URING").is_ok_and(|value| value == "1")
}

/// Installs the filter on this thread, once. The processes that it starts inherit the filter.
pub(crate) fn prepare_thread() {
    thread_local! {
        static IS_FILTERED: Cell<bool> = const { Cell::new(false) };
    }
    if is_selected() && !IS_FILTERED.replace(true) {
        seccomp::refuse_io_uring();
    }
}

/// Asserts that the node has fallen back.
pub(crate) fn check(node: &Rollcall) {
    if is_selected() {
        assert_eq!(node.metric(r#"rollcall_runtime_info{runtime="epoll"}"#), 1);
    }
}

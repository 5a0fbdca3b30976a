//! Warns about an unreliable system clock. Without a journal, versions come from the clock alone,
//! and clients that hold higher versions ignore every push until the clock passes them.

use std::time::Duration;

use rollcall_io::clock::Clock;
use rollcall_io::host;

/// The build time of this binary, in seconds since the Unix epoch.
const BUILT_AT: &str = env!("ROLLCALL_BUILT_AT");

/// Returns the reason if the system clock is unreliable.
pub(crate) fn unreliable_reason(
    now: Duration,
    is_synchronised: Option<bool>,
) -> Option<&'static str> {
    let built_at = BUILT_AT.parse().map_or(Duration::ZERO, Duration::from_secs);
    if now < built_at {
        return Some("the system time is earlier than the time when this binary was built");
    }
    (is_synchronised == Some(false)).then_some("the system clock is not synchronised")
}

/// Logs a warning if the clock is unreliable. Called at a start that knows no earlier version.
pub(crate) fn warn_if_unreliable() {
    let now = Duration::from_millis(Clock::now().wall_ms);
    if let Some(why) = unreliable_reason(now, host::clock_is_synchronised()) {
        tracing::warn!(
            target: "rollcall::clock",
            why,
            "the system clock may be wrong and there is no journal from a previous run; versions come from the clock, so clients that hold \
             higher versions ignore pushes until it catches up"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_before_the_build_time_or_unsynchronised_is_unreliable() {
        let built_at = Duration::from_secs(BUILT_AT.parse().expect("seconds"));
        let earlier = built_at - Duration::from_secs(1);

        assert!(unreliable_reason(earlier, Some(true)).is_some_and(|why| why.contains("built")));
        assert!(
            unreliable_reason(built_at, Some(false))
                .is_some_and(|why| why.contains("synchronised"))
        );
        assert_eq!(unreliable_reason(built_at, Some(true)), None);
        assert_eq!(unreliable_reason(built_at, None), None, "the kernel does not say");
    }
}

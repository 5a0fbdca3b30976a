//! Searches all services of the cluster for names that match none exactly, in batches.

use std::time::Duration;

use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;

use super::Dns;

/// After a search the task pauses this many times as long, so made-up names use at most a tenth of
/// the time.
const RESTS: u32 = 9;
/// The shortest pause after a search that not every node answered.
const RETRY: Duration = Duration::from_millis(100);

impl Dns {
    /// Starts the search task, unless it is running.
    pub(super) fn seek(&self) {
        if self.is_seeking.replace(true) {
            return;
        }
        let dns = self.itself.upgrade().expect("whoever serves holds it");
        rt::spawn(async move {
            while dns.seek_some().await {}
            dns.is_seeking.set(false);
        });
    }

    /// Searches for one batch of names. Returns false if none was waiting.
    async fn seek_some(&self) -> bool {
        let names = self.names.borrow().sought();
        if names.is_empty() {
            return false;
        }
        let begun = Clock::monotonic();
        let (names, sought): (Vec<_>, Vec<_>) = names.into_iter().unzip();
        let found = self.gateway.seek(sought).await;
        let now = Clock::monotonic();
        let mut pause = now.since(begun) * RESTS;
        match found {
            Some(found) => {
                for (name, mut found) in names.iter().zip(found) {
                    found.service.take_if(|it| !self.may_be_told(it));
                    let other = self.names.borrow_mut().found(now, name, found);
                    if let (Some([former, service]), Some(follower)) =
                        (other, &*self.follower.borrow())
                    {
                        follower.follow(&former.0, &former.1, false);
                        follower.follow(&service.0, &service.1, true);
                    }
                    self.tell_waiting(name);
                }
            }
            None => pause = pause.max(RETRY),
        }
        rt::sleep(pause).await;
        true
    }
}

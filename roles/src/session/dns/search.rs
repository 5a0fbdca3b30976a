//! Searches all services of the cluster for names that match none exactly, in batches.

use std::time::Duration;

use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;

use super::Dns;

/// After a search the task pauses this many times as long, so made-up names use at most a tenth of
/// the time.
const PAUSE_FACTOR: u32 = 9;
/// The shortest pause after a search that not every node answered.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Dns {
    /// Starts the search task, unless it is running.
    pub(super) fn start_search(&self) {
        if self.is_searching.replace(true) {
            return;
        }
        let dns = self
            .this
            .upgrade()
            .expect("the server is alive while it handles a request");
        rt::spawn(async move {
            while dns.search_batch().await {}
            dns.is_searching.set(false);
        });
    }

    /// Searches for one batch of names. Returns false if none was waiting.
    async fn search_batch(&self) -> bool {
        let names = self.names.borrow().pending_searches();
        if names.is_empty() {
            return false;
        }
        let started_at = Clock::monotonic();
        let (names, searches): (Vec<_>, Vec<_>) = names.into_iter().unzip();
        let found = self.gateway.search_names(searches).await;
        let now = Clock::monotonic();
        let mut pause = now.since(started_at) * PAUSE_FACTOR;
        match found {
            Some(found) => {
                for (name, mut found) in names.iter().zip(found) {
                    found.service.take_if(|it| !self.is_public(it));
                    let other = self.names.borrow_mut().on_search_result(now, name, found);
                    if let (Some([previous, service]), Some(watcher)) =
                        (other, &*self.watcher.borrow())
                    {
                        watcher.set_subscribed(&previous.0, &previous.1, false);
                        watcher.set_subscribed(&service.0, &service.1, true);
                    }
                    self.answer_pending(name);
                }
            }
            None => pause = pause.max(RETRY_PAUSE),
        }
        rt::sleep(pause).await;
        true
    }
}

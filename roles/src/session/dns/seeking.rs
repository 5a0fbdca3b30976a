//! What names mean that no service is called exactly: all services of the cluster are looked through, for many names at once.

use std::time::Duration;

use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;

use super::Dns;

/// It rests so many times as long as it looks: whoever makes up names takes no more than a tenth of the time from others.
const RESTS: u32 = 9;
/// How long it rests at least where not every node has answered.
const RETRY: Duration = Duration::from_millis(100);

impl Dns {
    /// Has somebody look, unless somebody does.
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

    /// False if nothing was to be found.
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

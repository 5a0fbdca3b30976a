//! The language of a page: the one that its user has chosen, or else the one that the browser prefers.
//!
//! Almost every function of the console writes text, so the language is not a parameter. It is set for
//! the thread while a request's future is polled.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;

use hyper::HeaderMap;
use hyper::header::ACCEPT_LANGUAGE;
use rollcall_admin::auth::tickets::cookies;
use rollcall_protocol::http::Preferences;

const COOKIE_NAME: &str = "rollcall-language";
/// A year, in seconds.
const COOKIE_LIFETIME: u32 = 365 * 86_400;

thread_local! {
    static CURRENT: Cell<Language> = const { Cell::new(Language::English) };
}

/// A language of the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    English,
    /// Simplified Chinese.
    Chinese,
}

impl Language {
    pub const ALL: [Self; 2] = [Self::English, Self::Chinese];

    /// The language of the page that is being rendered.
    pub fn current() -> Self {
        CURRENT.get()
    }

    /// The language for a request with these headers.
    pub fn of_request(headers: &HeaderMap) -> Self {
        let chosen = cookies(headers, COOKIE_NAME).find_map(Self::of_tag);
        let lines = headers.get_all(ACCEPT_LANGUAGE).into_iter().filter_map(|it| it.to_str().ok());
        chosen.or_else(|| Preferences::parse(lines).best(Self::of_tag)).unwrap_or(Self::English)
    }

    /// The language with the primary subtag of a tag, such as `zh` in `zh-CN`.
    pub(crate) fn of_tag(tag: &str) -> Option<Self> {
        let primary = |tag: &str| tag.split('-').next().map(str::to_ascii_lowercase);
        Self::ALL.into_iter().find(|it| primary(it.tag()) == primary(tag))
    }

    /// Its tag in HTML and HTTP.
    pub fn tag(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::Chinese => "zh-CN",
        }
    }

    /// The value of `Set-Cookie` that remembers it as the user's choice.
    pub fn cookie(self) -> String {
        let tag = self.tag();
        format!(
            "{COOKIE_NAME}={tag}; Max-Age={COOKIE_LIFETIME}; Path=/console; HttpOnly; SameSite=Lax"
        )
    }

    /// Runs a function with this as the current language.
    pub fn during<T>(self, work: impl FnOnce() -> T) -> T {
        let earlier = CURRENT.replace(self);
        let result = work();
        CURRENT.set(earlier);
        result
    }

    /// The same for a future. Other tasks keep their languages.
    pub async fn during_async<T>(self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| self.during(|| work.as_mut().poll(context))).await
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::COOKIE;

    use super::Language::{Chinese, English};
    use super::*;

    #[test]
    fn the_choice_of_the_user_overrides_the_preference_of_the_browser() {
        for (accepted, cookie, expected) in [
            ("", "", English),
            ("zh-CN,zh;q=0.9,en;q=0.8", "", Chinese),
            ("en-US,zh", "", English),
            ("fr, en;q=0.5, ZH-tw; q=0.7", "", Chinese),
            ("zh;q=0, fr", "", English),
            ("zh;q=NaN,;;,-,zhx", "", English),
            ("zh-CN", "rollcall-language=en", English),
            ("en", "a=b; rollcall-language=zh-CN", Chinese),
            ("zh", "rollcall-language=fr", Chinese),
        ] {
            let pairs = [(ACCEPT_LANGUAGE, accepted), (COOKIE, cookie)];
            let headers = pairs.map(|(name, value)| (name, value.parse().expect("a valid header")));

            assert_eq!(
                Language::of_request(&HeaderMap::from_iter(headers)),
                expected,
                "{accepted}"
            );
        }
    }

    #[test]
    fn a_waiting_page_keeps_its_language_and_leaves_it_to_no_other() {
        let mut seen = Vec::new();
        let page = poll_fn(|_| {
            seen.push(Language::current());
            std::task::Poll::<()>::Pending
        });
        let mut page = Box::pin(Chinese.during_async(page));
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());

        for _ in 0..2 {
            assert!(page.as_mut().poll(&mut context).is_pending());
            assert_eq!(Language::current(), English);
        }

        drop(page);
        assert_eq!(seen, [Chinese; 2]);
    }
}

//! Finds a text in the content of an entry, a slice at a time.

use std::ops::Range;

use rollcall_core::limits::CONFIG_SEARCH_SLICE_BYTES as SLICE_BYTES;
use rollcall_meta_core::config_store::ConfigEntry;

/// How much of a line is shown on each side of a match.
const CONTEXT_BYTES: usize = 60;

/// A text to find. The case of ASCII letters does not matter.
pub(super) struct SoughtText(String);

/// The first match in an entry, with the parts of its line around it.
pub struct Excerpt {
    /// Empty for the ordinary version.
    pub gray_name: String,
    pub before: String,
    pub matched: String,
    pub after: String,
}

impl SoughtText {
    pub(super) fn new(text: &str) -> Self {
        Self(text.to_ascii_lowercase())
    }

    /// Calls `on_examined` with the size of each slice, so that the caller can let other tasks run.
    pub(super) async fn find(
        &self,
        entry: &ConfigEntry,
        mut on_examined: impl AsyncFnMut(usize),
    ) -> Option<Excerpt> {
        let content = &**entry.content();
        for start in (0..content.len()).step_by(SLICE_BYTES) {
            // The slices overlap, so a match can span two.
            let end = content.ceil_char_boundary(start + SLICE_BYTES + self.0.len());
            let start = content.floor_char_boundary(start);
            let found = content[start..end].to_ascii_lowercase().find(&self.0);
            on_examined(end - start).await;
            if let Some(at) = found.map(|it| start + it) {
                return Some(Excerpt::of(entry, at..at + self.0.len()));
            }
        }
        None
    }
}

impl Excerpt {
    fn of(entry: &ConfigEntry, found: Range<usize>) -> Self {
        let (content, breaks) = (&**entry.content(), ['\r', '\n']);
        let start = content.floor_char_boundary(found.start.saturating_sub(CONTEXT_BYTES));
        let end = content.floor_char_boundary(found.end + CONTEXT_BYTES);
        let (before, after) = (&content[start..found.start], &content[found.end..end]);
        Self {
            gray_name: entry.gray_name().to_owned(),
            before: match before.rsplit_once(breaks) {
                Some((_, line)) => line.to_owned(),
                None => format!("{}{before}", if start > 0 { "…" } else { "" }),
            },
            after: match after.split_once(breaks) {
                Some((line, _)) => line.to_owned(),
                None => format!("{after}{}", if end < content.len() { "…" } else { "" }),
            },
            matched: content[found].to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use rollcall_meta_core::config_store::{ConfigAttributes, ConfigKey};

    use super::*;

    /// The excerpt, and the size of the largest slice.
    fn find(text: &str, content: &str) -> (Option<String>, usize) {
        let key = ConfigKey::new("", "G", "a").expect("a key");
        let entry = ConfigEntry::new(key, content.into(), ConfigAttributes::default(), 0);
        let (entry, text, mut largest) = (entry.expect("an entry"), SoughtText::new(text), 0);
        let polled = pin!(text.find(&entry, async |bytes| largest = largest.max(bytes)))
            .poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(found) = polled else { panic!("nothing waits") };
        (found.map(|it| format!("{}[{}]{}", it.before, it.matched, it.after)), largest)
    }

    #[test]
    fn an_excerpt_has_the_line_of_the_first_match() {
        let content = "a: 1\r\nurl: MySQL://db\r\nb: mysql";

        assert_eq!(find("mysql", content).0.as_deref(), Some("url: [MySQL]://db"));
        assert_eq!(find("oracle", content).0, None);
    }

    #[test]
    fn a_large_content_is_examined_in_slices_and_a_match_can_span_two() {
        for padding in 0..8 {
            let start = "x".repeat(padding) + &"你".repeat(SLICE_BYTES / 3 - 2);
            let content = format!("{start}服务A{}", "你".repeat(SLICE_BYTES));

            let (found, largest) = find("服务a", &content);

            let context = "你".repeat(CONTEXT_BYTES / 3);
            assert_eq!(found, Some(format!("…{context}[服务A]{context}…")));
            assert!(largest < SLICE_BYTES + 16, "{largest}");
        }
    }
}

//! Finds a text in the content of an entry, a slice at a time.

use std::ops::Range;
use std::sync::Arc;

use rollcall_base::config_store::aes;
use rollcall_base::config_store::secrets::{self, MASK};
use rollcall_core::limits::CONFIG_SEARCH_SLICE_BYTES as SLICE_BYTES;
use rollcall_meta_core::config_store::ConfigEntry;

/// How much of a line is shown on each side of a match.
const CONTEXT_BYTES: usize = 60;

/// How far around a match secrets are looked for. A page has many matches, and an entry can have megabytes.
const SCANNED_BYTES: usize = 32 << 10;

/// A text to find. The case of ASCII letters does not matter.
pub(super) struct SoughtText(String);

/// The first match in an entry.
pub struct Excerpt {
    /// Empty for the ordinary version.
    pub gray_name: String,
    content: Arc<str>,
    found: Range<usize>,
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
        let content = aes::text_of(entry);
        for start in (0..content.len()).step_by(SLICE_BYTES) {
            // The slices overlap, so a match can span two.
            let end = content.ceil_char_boundary(start + SLICE_BYTES + self.0.len());
            let start = content.floor_char_boundary(start);
            let found = content[start..end].to_ascii_lowercase().find(&self.0);
            on_examined(end - start).await;
            if let Some(at) = found.map(|it| start + it) {
                return Some(Excerpt {
                    gray_name: entry.gray_name().to_owned(),
                    content,
                    found: at..at + self.0.len(),
                });
            }
        }
        None
    }
}

impl Excerpt {
    /// The part of its line before the match, the match, and the part after it.
    pub fn parts(&self, masks_secrets: bool) -> [String; 3] {
        let (content, found, breaks) = (&*self.content, &self.found, ['\r', '\n']);
        let start = content.floor_char_boundary(found.start.saturating_sub(CONTEXT_BYTES));
        let end = content.floor_char_boundary(found.end + CONTEXT_BYTES);
        let line_start = content[start..found.start].rfind(breaks).map(|it| start + it + 1);
        let line_end = content[found.end..end].find(breaks).map(|it| found.end + it);
        let nearby = start.saturating_sub(SCANNED_BYTES)..end + SCANNED_BYTES;
        let [from, to] = [nearby.start, nearby.end].map(|it| content.floor_char_boundary(it));
        let secrets = if masks_secrets { secrets::find(&content[from..to]) } else { Vec::new() };
        let secrets = Vec::from_iter(secrets.into_iter().map(|it| it.start + from..it.end + from));
        // A match in a secret stands for all of it.
        let touched = secrets.iter().filter(|it| it.start < found.end && found.start < it.end);
        let found =
            touched.fold(found.clone(), |all, it| all.start.min(it.start)..all.end.max(it.end));
        let before = line_start.unwrap_or(start).min(found.start)..found.start;
        let after = found.end..line_end.unwrap_or(end).max(found.end);
        let [lead, trail] =
            [line_start.is_none() && start > 0, line_end.is_none() && end < content.len()]
                .map(|it| if it { "…" } else { "" });
        let [before, found, after] = [before, found, after].map(|it| masked(content, it, &secrets));
        [format!("{lead}{before}"), found, after + trail]
    }
}

fn masked(content: &str, part: Range<usize>, secrets: &[Range<usize>]) -> String {
    let (mut shown, mut copied) = (String::new(), part.start);
    for secret in
        secrets.iter().filter(|it| !part.is_empty() && it.start < part.end && part.start < it.end)
    {
        shown.extend([&content[copied..secret.start.max(copied)], MASK]);
        copied = secret.end.min(part.end);
    }
    shown + &content[copied..part.end]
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
        let parts = found.map(|it| it.parts(true));
        (parts.map(|[before, found, after]| format!("{before}[{found}]{after}")), largest)
    }

    #[test]
    fn an_excerpt_masks_a_secret_beside_or_around_the_match() {
        let content = "password: hunter2";

        assert_eq!(find("pass", content).0, Some(format!("[pass]word: {MASK}")));
        assert_eq!(find("unt", content).0, Some(format!("password: [{MASK}]")));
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

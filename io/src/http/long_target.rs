//! The targets of POST requests that are longer than the 64 KiB that hyper can parse.
//!
//! hyper gets only the start of such a target. The rest waits in the connection's buffer for the body,
//! where it counts as an unfinished request, until the head is complete.

use std::cell::Cell;
use std::ops::Range;

use super::RequestHead;
use super::buffers::ConnectionBuffers;

const LINE_START: &[u8] = b"POST /";
/// How much of the request line hyper gets before the diverted part.
const PASSED_BYTES: usize = 4 << 10;

/// In the extensions of a head: the query of a target that exceeds the limit for a head. The URI then has none.
#[derive(Clone)]
pub struct LongQuery(pub String);

/// Follows the request lines of one connection.
pub(super) struct LongTarget {
    bytes_max: usize,
    /// How much of the line has been passed on, while its target has not ended.
    passed_bytes: Cell<Option<usize>>,
    has_diverted: Cell<bool>,
}

impl LongTarget {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, passed_bytes: Cell::default(), has_diverted: Cell::default() }
    }

    /// The next bytes begin a request.
    pub(super) fn begin(&self) {
        self.passed_bytes.set(Some(0));
    }

    /// Moves the part of `bytes` that hyper must not see to `buffers`, and returns the length of the
    /// rest. Returns `None` if the target is too long.
    pub(super) fn divert(&self, bytes: &mut [u8], buffers: &ConnectionBuffers) -> Option<usize> {
        let Some(excess) = self.find_excess(bytes).filter(|it| !it.is_empty()) else {
            return Some(bytes.len());
        };
        self.has_diverted.set(true);
        let fits = buffers
            .append_body(&bytes[excess.clone()], self.bytes_max.saturating_sub(PASSED_BYTES));
        bytes.copy_within(excess.end.., excess.start);
        fits.then_some(bytes.len() - excess.len())
    }

    fn find_excess(&self, bytes: &[u8]) -> Option<Range<usize>> {
        let passed = self.passed_bytes.get()?;
        let end = bytes.iter().zip(passed..).position(|(byte, at)| {
            LINE_START.get(at).map_or(*byte <= b' ', |expected| byte != expected)
        });
        let start = bytes.len().min(PASSED_BYTES - passed);
        self.passed_bytes.set(end.is_none().then_some(passed + start));
        Some(start..end.unwrap_or(bytes.len()))
    }

    /// The head is complete. Returns whether a part of it was diverted.
    pub(super) fn end(&self) -> bool {
        self.passed_bytes.set(None);
        self.has_diverted.take()
    }
}

/// Gives a head its whole target again. Returns `None` if that is not possible.
pub(super) fn restore(
    head: &mut RequestHead,
    diverted: &[u8],
    head_bytes_max: usize,
) -> Option<()> {
    let start = head.uri.path_and_query()?.as_str();
    // Otherwise the line was not the first of this head, which can happen after a pipelined request.
    if LINE_START.len() - 1 + start.len() != PASSED_BYTES {
        return None;
    }
    let target = [start, str::from_utf8(diverted).ok()?].concat();
    if target.len() < head_bytes_max {
        head.uri = target.parse().ok()?;
    } else {
        let (path, query) = target.split_once('?')?;
        head.uri = path.parse().ok()?;
        head.extensions.insert(LongQuery(query.to_owned()));
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[test]
    fn only_the_end_of_a_long_target_is_diverted_however_it_arrives() {
        let (long, rest) = ("x".repeat(9_000), " HTTP/1.1\r\nA: b\r\n\r\n");
        for (start, is_diverted) in [("POST /?a=", true), ("GET /?a=", false), ("POST / ", false)] {
            for piece_bytes in [1, 7, PASSED_BYTES, 20_000] {
                let target = LongTarget::new(10_000);
                let buffers = ConnectionBuffers::new(Rc::default());
                let (line, mut passed) = (format!("{start}{long}"), Vec::new());
                target.begin();

                for piece in format!("{line}{rest}").into_bytes().chunks_mut(piece_bytes) {
                    let length = target.divert(piece, &buffers).expect("it fits");
                    passed.extend_from_slice(&piece[..length]);
                }

                let (seen, unseen) =
                    line.split_at(if is_diverted { PASSED_BYTES } else { line.len() });
                assert_eq!(passed, format!("{seen}{rest}").into_bytes());
                assert_eq!(
                    (target.end(), &*buffers.take_request()),
                    (is_diverted, unseen.as_bytes())
                );
            }
        }
    }
}

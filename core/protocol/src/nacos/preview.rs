//! What can be told about a gRPC call without decoding it, so that holding or refusing it is cheap.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::envelope::peek_type;
use super::failure::CallType;

const PERSISTENT: &[u8] = b"PersistentInstanceRequest";
static DEREGISTRATION: LazyLock<Finder<'static>> =
    LazyLock::new(|| Finder::new(r#""deregisterInstance""#));
static REQUEST_ID: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(r#""requestId""#));

/// An undecoded call.
#[derive(Clone, Copy, Debug)]
pub struct CallPreview<'a> {
    message: &'a [u8],
    pub call_type: CallType,
    /// Whether it changes a persistent instance.
    pub is_persistent: bool,
}

impl<'a> CallPreview<'a> {
    /// Reads the type of a call.
    #[inline]
    pub fn of(message: &'a [u8]) -> Self {
        let name = peek_type(message);
        Self { message, call_type: CallType::named(name), is_persistent: name == PERSISTENT }
    }

    /// Whether it looks like a deregistration. Metadata can imitate that, which only changes its place in a queue.
    pub fn is_deregistration(self) -> bool {
        self.call_type == CallType::Instance && DEREGISTRATION.find(self.message).is_some()
    }

    /// Whether it may have an id that its response must echo. Most SDKs send none, or an empty one.
    pub fn may_have_request_id(self) -> bool {
        REQUEST_ID.find_iter(self.message).any(|at| {
            let value = &self.message[at + REQUEST_ID.needle().len()..];
            !value.starts_with(br#":"""#)
        })
    }
}

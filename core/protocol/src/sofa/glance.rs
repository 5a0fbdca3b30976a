//! Looks into a registration without validating it: for the log, and for admission control.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::fields::read_message;
use crate::bolt::Frame;

/// The maximum length of a name in the log.
const EXCERPT_BYTES_MAX: usize = 256;

/// The truncated names of a refused registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Glance {
    /// `dataId`.
    pub data_id: String,
    /// `appName`.
    pub app: String,
}

impl Glance {
    /// Extracts the names from a frame, as far as it can be decoded.
    pub fn at(frame: &Frame<'_>) -> Self {
        let mut glance = Self::default();
        let class = String::from_utf8_lossy(frame.class);
        // Ignore decoding errors, since the frame has already been refused.
        let _ = read_message(frame.content, &class, |field, reader| {
            let name = match field {
                b"dataId" => &mut glance.data_id,
                b"appName" => &mut glance.app,
                _ => return Ok(false),
            };
            let text = reader.text()?;
            *name = text.map_or_else(String::new, |text| excerpt(&text.to_string_lossy()));
            Ok(true)
        });
        glance
    }
}

/// Whether a frame looks like the end of a registration, which has this `eventType`. Published data can
/// imitate that, which only changes its place in a queue.
pub fn is_unregistration(frame: &Frame<'_>) -> bool {
    static EVENT_TYPE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("\x0aUNREGISTER"));
    EVENT_TYPE.find(frame.content).is_some()
}

/// Truncates a name for the log.
pub fn excerpt(text: &str) -> String {
    text[..text.floor_char_boundary(EXCERPT_BYTES_MAX)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bolt::{CODEC_HESSIAN, Kind, Protocol};
    use crate::sofa::{PublisherRegister, publisher_register};

    #[test]
    fn long_names_are_truncated() {
        let mut register = PublisherRegister::empty();
        register.base.data_id = Some("é".repeat(2_000).into());
        register.base.app_name = Some("shop".into());
        let mut content = Vec::new();
        register.encode(&mut content);
        assert!(PublisherRegister::empty().read(&content).is_err());
        let mut frame = Frame {
            protocol: Protocol::V1,
            kind: Kind::Request { timeout_ms: 1_000 },
            codec: CODEC_HESSIAN,
            request_id: 1,
            class: publisher_register::CLASS.as_bytes(),
            header: &[],
            content: &content,
        };

        let glance = Glance::at(&frame);
        frame.content = &content[..10];
        let nothing = Glance::at(&frame);

        assert_eq!(glance.data_id, "é".repeat(EXCERPT_BYTES_MAX / 2));
        assert_eq!(glance.app, "shop");
        assert_eq!(nothing, Glance::default());
    }
}

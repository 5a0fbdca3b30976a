//! The long poll of the Nacos v1 configuration API: its request, its timeout and its responses.
//!
//! ```text
//! request:  dataId ^B group ^B md5 [^B tenant] ^A …
//! response: dataId ^B group [^B tenant] ^A …, percent-encoded
//! ```

use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::limits;

use super::{ConfigName, ListenedConfig};

const FIELD_SEPARATOR: char = '\u{2}';
const LINE_SEPARATOR: char = '\u{1}';
/// What Java's `URLEncoder` escapes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_').remove(b'*');
/// The first client version, as a number, that reads the response from the body: 2.0.4.
const FIRST_VERSION_WITH_BODY: u64 = 204;

/// Parses the parameter `Listening-Configs`. Returns `None` if it is invalid. Keeps one entry more
/// than the limit, which is enough to refuse the request.
pub fn decode(parameter: &str) -> Option<Vec<ListenedConfig>> {
    if parameter.trim().is_empty() {
        return None;
    }
    // Some clients encode the value twice.
    let text = percent_decode_str(parameter).decode_utf8().ok()?;
    let mut lines = text.split(LINE_SEPARATOR);
    let unterminated = lines.next_back().and_then(decode_line).map(Some);
    let listened = lines.map(decode_line).chain(unterminated);
    listened.take(limits::CONFIG_LISTENS_PER_CLIENT_MAX + 1).collect()
}

fn decode_line(line: &str) -> Option<ListenedConfig> {
    let mut fields = line.split(FIELD_SEPARATOR).map(str::to_owned);
    let (data_id, group, md5) = (fields.next()?, fields.next()?, fields.next()?);
    let name = ConfigName { data_id, group, tenant: fields.next().unwrap_or_default() };
    fields.next().is_none().then_some(ListenedConfig { name, md5 })
}

/// Encodes the names of the changed entries.
pub fn encode(changed: &[ConfigName]) -> String {
    let mut text = String::new();
    for name in changed {
        text += &name.data_id;
        for part in [&name.group, &name.tenant] {
            if !part.is_empty() {
                text.push(FIELD_SEPARATOR);
                text += part;
            }
        }
        text.push(LINE_SEPARATOR);
    }
    utf8_percent_encode(&text, ESCAPED).to_string()
}

/// Encodes them in the oldest form, which has no namespace.
pub fn encode_legacy(changed: &[ConfigName]) -> String {
    let parts = changed.iter();
    let parts = parts.flat_map(|name| [name.data_id.as_str(), ":", name.group.as_str(), ";"]);
    parts.collect()
}

/// How long to hold a poll with this `Long-Pulling-Timeout`. Returns `None` if that is no number.
pub fn wait_of(timeout_ms: &str) -> Option<Duration> {
    let timeout_ms: i64 = timeout_ms.trim().parse().ok()?;
    let timeout = Duration::from_millis(timeout_ms.try_into().unwrap_or(0));
    let wait = timeout.saturating_sub(limits::CONFIG_POLL_MARGIN);
    Some(wait.clamp(limits::CONFIG_POLL_WAIT_MIN, limits::CONFIG_POLL_WAIT_MAX))
}

/// Whether a client that polls without a timeout expects the response in headers.
pub fn expects_headers(client_version: Option<&str>) -> bool {
    let parts = client_version.unwrap_or_default().split('.');
    let numbers = parts.filter_map(|part| part.parse().ok());
    let version = numbers.fold(0, |sum: u64, it| sum.saturating_mul(10).saturating_add(it));
    version < FIRST_VERSION_WITH_BODY
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(data_id: &str, tenant: &str) -> ConfigName {
        ConfigName { data_id: data_id.to_owned(), group: "G".to_owned(), tenant: tenant.to_owned() }
    }

    #[test]
    fn a_line_has_three_or_four_fields_and_may_be_encoded_again() {
        let expected =
            [("a", "", ""), ("b", "m", "dev"), ("c", "m", "")].map(|(data_id, md5, tenant)| {
                ListenedConfig { name: name(data_id, tenant), md5: md5.to_owned() }
            });

        for text in [
            "a\x02G\x02\x01b\x02G\x02m\x02dev\x01c\x02G\x02m\x02\x01",
            "a%02G%02%01b%02G%02m%02dev%01c%02G%02m%01\n",
            "a\x02G\x02\x01b\x02G\x02m\x02dev\x01c\x02G\x02m",
        ] {
            assert_eq!(decode(text), Some(expected.to_vec()), "{text:?}");
        }
        for text in ["", " ", "\x01", "a\x02G\x01", "a\x02b\x02c\x02d\x02e\x01", "%ff"] {
            assert_eq!(decode(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_response_names_the_namespace_only_if_the_request_did() {
        let changed = [name("a:1.yml", ""), name("é", "public")];

        assert_eq!(encode(&changed), "a%3A1.yml%02G%01%C3%A9%02G%02public%01");
        assert_eq!(encode_legacy(&changed), "a:1.yml:G;é:G;");
    }

    #[test]
    fn a_poll_ends_shortly_before_its_timeout_within_limits() {
        assert_eq!(wait_of("30000"), Some(Duration::from_millis(29_500)));
        assert_eq!(wait_of("-1"), Some(limits::CONFIG_POLL_WAIT_MIN));
        assert_eq!(wait_of("9999999999"), Some(limits::CONFIG_POLL_WAIT_MAX));
        assert_eq!(wait_of("soon"), None);
    }

    #[test]
    fn old_clients_expect_headers() {
        assert!(expects_headers(None) && expects_headers(Some("2.0.3")));
        assert!(!expects_headers(Some("2.0.4")));
    }
}

//! The fields of a `multipart/form-data` body (RFC 7578), as `curl -F` and Postman send them.

use crate::http::ParameterError;
use crate::limits;

const MEDIA_TYPE: &str = "multipart/form-data";
const BOUNDARY_BYTES_MAX: usize = 70;

/// The boundary in a `Content-Type`, or `None` if the body is not a multipart form.
pub(super) fn boundary(content_type: &[u8]) -> Option<&str> {
    let (media_type, attributes) = content_type.split_at(memchr::memchr(b';', content_type)?);
    if !std::str::from_utf8(media_type).ok()?.trim().eq_ignore_ascii_case(MEDIA_TYPE) {
        return None;
    }
    attribute(std::str::from_utf8(&attributes[1..]).ok()?, "boundary")
}

/// The names and values of a form. Files are not fields.
pub(super) fn fields<'a>(
    boundary: &str,
    body: &'a [u8],
) -> Result<Vec<(&'a str, &'a str)>, ParameterError> {
    let limit = limits::HTTP_PARAMETERS_MAX;
    let fields = parse(boundary, body).and_then(|parts| {
        let fields = parts.into_iter().filter(|part| part.file_name.is_none());
        fields
            .map(|part| Some((part.name, std::str::from_utf8(part.value).ok()?)))
            .collect::<Option<_>>()
    });
    // The error repeats no part of the body, which may be a password.
    fields.ok_or_else(|| {
        let expected = format!("the boundary of a complete form with at most {limit} UTF-8 fields");
        ParameterError::invalid("boundary", expected, boundary)
    })
}

/// The content of the file with this field name.
pub(super) fn file<'a>(boundary: &str, body: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut parts = parse(boundary, body)?.into_iter();
    Some(parts.find(|part| part.file_name.is_some() && part.name == name)?.value)
}

/// The names and contents of all files. For an empty file field, a browser sends a part without a name.
pub(super) fn files<'a>(boundary: &str, body: &'a [u8]) -> Vec<(&'a str, &'a [u8])> {
    let parts = parse(boundary, body).into_iter().flatten();
    parts
        .filter_map(|part| Some((part.file_name.filter(|it| !it.is_empty())?, part.value)))
        .collect()
}

struct FormPart<'a> {
    name: &'a str,
    file_name: Option<&'a str>,
    value: &'a [u8],
}

fn parse<'a>(boundary: &str, body: &'a [u8]) -> Option<Vec<FormPart<'a>>> {
    if boundary.is_empty() || boundary.len() > BOUNDARY_BYTES_MAX {
        return None;
    }
    let delimiter = format!("\r\n--{boundary}").into_bytes();
    let first = body.strip_prefix(&delimiter[2..]);
    let mut rest = first.or_else(|| Some(split(body, &delimiter)?.1))?;
    let mut fields = Vec::new();
    for _ in 0..=limits::HTTP_PARAMETERS_MAX {
        if rest.starts_with(b"--") {
            return Some(fields);
        }
        let (part, after) = split(rest, &delimiter)?;
        let (head, value) = split(part, b"\r\n\r\n")?;
        // A file's name follows that of its field, and may have any encoding.
        let head = head.utf8_chunks().next().map_or("", |it| it.valid());
        fields.extend(named_part(head, value));
        rest = after;
    }
    None
}

fn named_part<'a>(head: &'a str, value: &'a [u8]) -> Option<FormPart<'a>> {
    let mut headers = head.lines().filter_map(|line| line.split_once(':'));
    let (_, disposition) =
        headers.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"))?;
    Some(FormPart {
        name: attribute(disposition, "name")?,
        file_name: attribute(disposition, "filename"),
        value,
    })
}

fn attribute<'a>(attributes: &'a str, name: &str) -> Option<&'a str> {
    let mut is_quoted = false;
    let is_separator = |it: char| {
        is_quoted ^= it == '"';
        it == ';' && !is_quoted
    };
    let mut pairs = attributes.split(is_separator).filter_map(|it| it.split_once('='));
    let (_, value) = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"'))
}

fn split<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let mut windows = bytes.windows(separator.len());
    let at = windows.position(|it| it.first() == separator.first() && it == separator)?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &[u8] = b"--B\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\n1\r\n2\r\n\
        --B\r\ncontent-disposition: form-data; name=f; filename=\"\xc5\xe4\"\r\n\r\n\xff\r\n\
        --B\r\nContent-Type: text/plain\r\nContent-Disposition: form-data; name=b\r\n\r\n\r\n--B--";

    #[test]
    fn a_form_yields_its_fields_but_not_its_files() {
        assert_eq!(boundary(b"Multipart/Form-Data; boundary=\"B\""), Some("B"));
        assert_eq!(boundary(b"text/plain; boundary=B"), None);
        assert_eq!(fields("B", BODY), Ok(vec![("a", "1\r\n2"), ("b", "")]));
        assert_eq!(["f", "a"].map(|it| file("B", BODY, it)), [Some(&b"\xff"[..]), None]);
    }

    #[test]
    fn files_keep_their_whole_names() {
        let body =
            b"--B\r\nContent-Disposition: form-data; name=f; filename=\"a;b=c\"\r\n\r\n1\r\n\
            --B\r\nContent-Disposition: form-data; name=f; filename=\"\"\r\n\r\n\r\n--B--";

        assert_eq!(files("B", body), [("a;b=c", &b"1"[..])]);
    }

    #[test]
    fn every_truncation_is_an_error() {
        for end in 0..BODY.len() {
            assert!(fields("B", &BODY[..end]).is_err(), "{end}");
        }
    }
}

//! Interprets a read of a version by tag from the client API of Nacos, which returns it as text with its attributes in headers.

use rollcall_core::migration;
use ureq::http::Response;

use crate::response::nacos::EntryVersion;
use crate::routes::is_unknown_path;

/// The path before Nacos 3.2. The `v3` client API takes no tag.
pub(super) const PATH: &str = "v1/cs/configs";
/// Tells a missing version from a missing path.
const NOT_FOUND: &str = "config data not exist";

/// The version in the shape of an entry. It is `None` only if Nacos confirms that the version is absent.
pub(super) fn interpret(
    response: &Response<Vec<u8>>,
) -> Result<Option<EntryVersion>, &'static str> {
    let header = |name| response.headers().get(name).and_then(|it| it.to_str().ok());
    let content = String::from_utf8_lossy(response.body());
    match response.status().as_u16() {
        200 => {}
        404 if content.contains(NOT_FOUND) => return Ok(None),
        status if is_unknown_path(status) => {
            return Err(
                "this Nacos returns no versions by tag over HTTP; create it with `rollcall config gray start --tag`",
            );
        }
        401 | 403 => return Err("permission denied; --username must name an administrator"),
        409 => return Err("Nacos is changing the entry; retry"),
        _ => return Err("check the log of Nacos"),
    }
    if header("isBeta") == Some("true") {
        return Err(
            "the response has the beta, because a proxy has replaced X-Forwarded-For; name a Nacos server directly",
        );
    }
    let (md5, data_key) = (header("Content-MD5"), header("Encrypted-Data-Key").unwrap_or_default());
    // With a data key, another MD5 means that Nacos has decrypted the content, which the caller reads again.
    let is_intact = |md5| !data_key.is_empty() || !migration::is_decrypted(&content, md5);
    if !md5.is_some_and(is_intact) {
        return Err("the response is incomplete or malformed");
    }
    Ok(Some(EntryVersion {
        content: content.into_owned(),
        md5: md5.unwrap_or_default().into(),
        encrypted_data_key: data_key.into(),
        ..EntryVersion::default()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MD5_OF_ONE: (&str, &str) = ("Content-MD5", "f97c5d29941bfb1b2fdab0874906ab82");

    fn read(
        status: u16,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<Option<EntryVersion>, &'static str> {
        let head = Response::builder().status(status);
        let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
        interpret(&head.body(body.into()).expect("a response"))
    }

    #[test]
    fn a_version_by_tag_has_its_content_and_its_data_key() {
        let version = read(200, &[MD5_OF_ONE, ("Encrypted-Data-Key", "k")], "one");

        let version = version.expect("a result").expect("a version");
        assert_eq!(
            [&*version.content, &version.md5, &version.encrypted_data_key],
            ["one", MD5_OF_ONE.1, "k"]
        );
        assert!(read(200, &[MD5_OF_ONE], "one").is_ok());
    }

    #[test]
    fn no_other_response_passes_for_a_version_by_tag_or_for_its_stop() {
        assert!(matches!(read(404, &[], "config data not exist\n"), Ok(None)));
        for (status, headers, body) in [
            (404, &[][..], r#"{"status":404}"#),
            (410, &[], ""),
            (409, &[], ""),
            (200, &[], "<html>"),
            (200, &[MD5_OF_ONE], "on"),
            (200, &[MD5_OF_ONE, ("isBeta", "true")], "one"),
        ] {
            assert!(read(status, headers, body).is_err(), "{status} {headers:?} {body}");
        }
    }
}

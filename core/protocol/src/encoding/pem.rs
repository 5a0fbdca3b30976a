//! Decodes a PEM file for a parser.

use encoding_rs::UTF_8;

use super::saved_text::BYTE_ORDER_MARK;

/// Why a parser finds no certificate in a file.
pub const NO_CERTIFICATE: &str = "holds no certificate, or is not in PEM format";
/// Why a parser finds no key in a file.
pub const NO_KEY: &str = "contains no private key, or the key is encrypted or not in PEM format";

/// The text of a PEM file, with `\n` after each line.
///
/// A parser skips a section whose first line has other text. That is an error here, because the
/// section may be a revocation list.
pub fn text(bytes: &[u8]) -> Result<String, String> {
    const BEGIN: &str = "-----BEGIN ";
    // Comments may be in any encoding, and each of several joined files may have a mark.
    let text = UTF_8.decode(bytes).0.replace(BYTE_ORDER_MARK, "").replace("\r\n", "\n");
    let lines = text.split_terminator(['\n', '\r']);
    let is_misplaced = |line: &str| {
        let is_alone = line.starts_with(BEGIN) && line.matches("-----").count() == 2;
        line.contains(BEGIN) && !line.starts_with('#') && !is_alone
    };
    match lines.clone().position(is_misplaced) {
        Some(at) => Err(format!(
            "line {}: the BEGIN marker must be on a line of its own, without indentation",
            at + 1
        )),
        None => Ok(lines.flat_map(|line| [line.trim_end(), "\n"]).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

    #[test]
    fn every_way_to_save_two_certificates_keeps_both() {
        let both = ONE.repeat(2);
        let marked = format!("\u{feff}{ONE}").repeat(2);
        for bytes in [
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.into_bytes(),
            both.replace('\n', "\r\n").into_bytes(),
            both.replace('\n', "\r").into_bytes(),
            both.replace('\n', " \n").into_bytes(),
            both.trim_end().into(),
        ] {
            assert_eq!(text(&bytes).as_ref(), Ok(&both));
        }
    }

    #[test]
    fn a_comment_may_have_any_bytes() {
        let bytes = [b"name: caf\xe9\n# -----BEGIN X509 CRL-----\n", ONE.as_bytes()].concat();

        assert!(text(&bytes).is_ok_and(|it| it.ends_with(ONE)));
    }

    #[test]
    fn a_section_that_a_parser_would_skip_is_an_error_with_its_line() {
        for (file, line) in [
            (ONE.trim().repeat(2), "line 3: "),
            (format!("{ONE}  {ONE}"), "line 4: "),
            (ONE.replace('\n', " "), "line 1: "),
        ] {
            assert!(text(file.as_bytes()).expect_err(&file).starts_with(line), "{file}");
        }
    }
}

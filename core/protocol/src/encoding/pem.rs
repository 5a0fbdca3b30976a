//! Prepares a PEM file for a strict parser, which would skip a section that an editor has disturbed.

use super::saved_text::{self, BYTE_ORDER_MARK};

const BEGIN: &str = "-----BEGIN ";

/// The text of a PEM file with plain line breaks, and without byte order marks. The error is the
/// reason why the file is not PEM, with the remedy.
pub fn normalize(bytes: &[u8]) -> Result<String, &'static str> {
    // Comments between the sections may be in any encoding.
    let text = saved_text::decode(bytes.to_vec())
        .unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
    // Concatenated files have a mark in the middle, and may lack the line break between them.
    let text = text.replace(BYTE_ORDER_MARK, "").replace("\r\n", "\n").replace('\r', "\n");
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
    if text.trim().is_empty() {
        return Err("is empty");
    }
    if !text.contains(BEGIN) {
        return Err("is not in PEM format; convert a DER or PKCS#12 file with openssl");
    }
    // A file that was copied out of YAML is indented as a whole. A single indented section is disabled.
    let is_indented = !text.lines().any(|line| line.starts_with(BEGIN));
    let trim = if is_indented { str::trim } else { str::trim_end };
    Ok(text.lines().flat_map(|line| [trim(line), "\n"]).collect())
}

/// Like [`normalize`], for a file that must hold a private key without a passphrase.
pub fn normalize_key(bytes: &[u8]) -> Result<String, &'static str> {
    let text = normalize(bytes)?;
    let mut labels = text.lines().filter(|line| line.starts_with(BEGIN));
    let has_plain_key = labels.any(|it| it.contains("PRIVATE KEY") && !it.contains("ENCRYPTED"));
    match (has_plain_key, text.contains("BEGIN ENCRYPTED PRIVATE KEY")) {
        (true, _) if !text.contains("Proc-Type: 4,ENCRYPTED") => Ok(text),
        (false, false) => Err("contains no private key"),
        _ => Err(
            "the private key is encrypted; remove its passphrase with `openssl pkey -in FILE -out NEW_FILE`",
        ),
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
            both.replace("-----B", "  -----B").into_bytes(),
            ONE.trim().repeat(2).into_bytes(),
        ] {
            assert_eq!(normalize(&bytes).as_ref(), Ok(&both));
        }
    }

    #[test]
    fn an_unusable_key_is_refused_with_the_cause() {
        for (text, cause) in [
            ("", "is empty"),
            ("0\u{82}", "not in PEM format"),
            (ONE, "contains no private key"),
            ("-----BEGIN ENCRYPTED PRIVATE KEY-----", "is encrypted"),
            ("-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED", "is encrypted"),
        ] {
            assert!(normalize_key(text.as_bytes()).expect_err(text).contains(cause));
        }
    }
}

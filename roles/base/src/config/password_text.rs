//! Checks a chosen password, and finds what a shell or an editor has probably added to it.
//!
//! A password may have such additions on purpose, so they cause a warning and the text stays as it is.

use rollcall_core::limits;

/// The quotes of shells, and those that word processors and input methods put in their place.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('‘', '’')];
/// A soft hyphen, zero-width characters, direction marks and the byte order mark.
const INVISIBLE: [char; 8] =
    ['\u{ad}', '\u{200b}', '\u{200c}', '\u{200d}', '\u{200e}', '\u{200f}', '\u{2060}', '\u{feff}'];

/// Checks that a key can have this password. The error is the rule.
pub fn check_password(password: &str) -> Result<(), String> {
    let limit = limits::PASSWORD_BYTES_MAX;
    if password.trim().is_empty() || password.len() > limit || password.contains(char::is_control) {
        return Err(format!("must be one line of 1 to {limit} bytes"));
    }
    Ok(())
}

/// The likely mistakes, each as the rest of a sentence that starts with "the password".
pub fn likely_mistakes(password: &str) -> Vec<&'static str> {
    if password.contains('\0') {
        return vec!["has zero bytes, as in UTF-16 without a byte order mark"];
    }
    if password.contains(['\r', '\n']) {
        return vec!["has more than one line"];
    }
    let trimmed = password.trim();
    let is_quoted = |&(open, close): &(char, char)| {
        trimmed.strip_prefix(open).is_some_and(|rest| rest.ends_with(close))
    };
    let checks = [
        (trimmed != password, "starts or ends with whitespace"),
        (QUOTES.iter().any(is_quoted), "has quotes around it"),
        (password.contains(INVISIBLE), "has an invisible character"),
        (is_assignment(trimmed), "starts with the name of a variable or a setting"),
    ];
    checks.into_iter().filter_map(|(is_found, mistake)| is_found.then_some(mistake)).collect()
}

/// Whether the text is a line such as `export NACOS_PASSWORD=…` or `password: …`.
fn is_assignment(text: &str) -> bool {
    let name = text.split_once(['=', ':']).map(|(name, _)| name.trim_end().to_ascii_lowercase());
    name.is_some_and(|name| ["password", "passwd", "secret"].iter().any(|it| name.ends_with(it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ordinary_password_has_no_mistakes() {
        for password in
            ["", "Old@pass 1", "it's", "\"", "\"a'", "a=b:c", "YWJj==", "密码", "password1"]
        {
            assert_eq!(likely_mistakes(password), [""; 0], "{password:?}");
        }
    }

    #[test]
    fn what_shells_and_editors_add_is_named() {
        for (password, expected) in [
            ("abc ", &["whitespace"][..]),
            ("\u{a0}abc", &["whitespace"]),
            ("'abc'", &["quotes"]),
            ("“abc”", &["quotes"]),
            // The result of `echo "abc" > file` in the Windows command prompt.
            ("\"abc\" ", &["whitespace", "quotes"]),
            ("abc\u{200b}", &["invisible"]),
            ("export NACOS_PASSWORD=abc", &["variable"]),
            ("password: abc", &["setting"]),
            ("abc\n  ", &["one line"]),
            ("a\0b\0\r\0\n\0", &["UTF-16"]),
        ] {
            let found = likely_mistakes(password);

            assert_eq!(found.len(), expected.len(), "{password:?}: {found:?}");
            assert!(found.iter().zip(expected).all(|(it, word)| it.contains(word)), "{found:?}");
        }
    }
}

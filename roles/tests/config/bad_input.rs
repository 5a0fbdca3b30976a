//! Malformed values and files produce errors, and every accepted value survives `check-config`.

use std::fs;

use rollcall_base::config::{Config, environment_variable};

use super::parse;

const VALUES: [&str; 30] = [
    "",
    " ",
    ",",
    "=",
    "a=",
    "=1",
    "a=18446744073709551615",
    "0",
    "-1",
    "65536",
    "4294967296",
    "18446744073709551615",
    "99999999999999999999999999999999999999999",
    "1e309",
    "true",
    "[",
    "[]:",
    "[::1",
    "[::1%1]:9600",
    "localhost:",
    ":9600",
    "..",
    "a\\",
    "a\\999",
    "a\nb",
    "a\0b",
    "\"'''\"",
    "é\u{202e}\u{1f980}",
    "a[{b=(}]=info",
    "0.0.0.0/33=a",
];

#[test]
fn every_key_refuses_an_odd_value_or_prints_it_so_that_it_loads_again() {
    let long = ["a".repeat(100_000), "a.".repeat(1_000), "é".repeat(513)];
    let values = || VALUES.into_iter().chain(long.iter().map(String::as_str));
    for (section, key) in Config::keys() {
        for value in values() {
            let variable = (environment_variable(section, key), value.to_owned());
            match Config::load(None, [variable], []) {
                Err(errors) => assert_eq!(errors.to_string().lines().count(), errors.0.len()),
                // Secrets are printed masked.
                Ok(config) if config.admin.token.is_some() || config.cluster.secret.is_some() => (),
                Ok(config) if config.access.first_user.is_some() => (),
                Ok(mut config) => {
                    config.input_warnings.clear();
                    let again = parse("printed", &config.to_string());
                    assert_eq!(again, Ok(config), "[{section}] {key} = {value:?}");
                }
            }
        }
    }
}

#[test]
fn a_file_that_is_huge_not_utf8_or_deeply_nested_is_refused() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let nested = format!("[node]\nzone = {}", "[".repeat(100_000));
    let dotted = format!("{}a = 1", "a.".repeat(100_000));
    let long_key = format!("[node]\n{} = 1", "a".repeat(500_000));

    for (bytes, problem) in [
        (vec![b'#'; (1 << 20) + 1], "larger than 1048576 bytes"),
        (b"[node]\n# \xb7\xfe".to_vec(), "not UTF-8 (line 2)"),
        (nested.into_bytes(), "line 2"),
        (dotted.into_bytes(), "line 1"),
        (long_key.into_bytes(), "[node] aaaa"),
    ] {
        fs::write(file.path(), bytes).expect("a writable file");

        let errors = Config::load(Some(file.path()), [], []).expect_err(problem);

        assert!(errors.to_string().contains(problem), "{problem}");
    }
}

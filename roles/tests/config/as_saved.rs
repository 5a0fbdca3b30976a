//! Files and values as editors, shells and container engines leave them.

use std::fs;
use std::time::Duration;

use rollcall_base::config::{Config, ConfigErrors};

use super::{parse, variable};

const TOKEN: &str = "a-token-nobody-guesses";

fn load(variables: &[(&str, &str)]) -> Result<Config, ConfigErrors> {
    Config::load(None, variables.iter().map(|(name, value)| variable(name, value)), [])
}

/// The text as UTF-8 and UTF-16 with a byte order mark, and with Windows line breaks.
fn saved(text: &str) -> [Vec<u8>; 3] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
    [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), marked.into_bytes()]
}

#[test]
fn the_file_the_token_and_the_secret_are_read_in_any_encoding_and_from_any_directory() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let secret = tempfile::NamedTempFile::new_in(&folder).expect("a private file");
    let name = secret.path().file_name().expect("a name");
    let text = format!("[admin]\ntoken_file = \"the.token\"\n[cluster]\nsecret_file = {name:?}\n");
    let file = folder.path().join("rollcall.toml");
    let expected = load(&[("ROLLCALL__CLUSTER__SECRET", TOKEN)]).expect("valid");

    for (text, token) in saved(&text).into_iter().zip(saved(&format!("{TOKEN}\n"))) {
        fs::write(&file, text).expect("a file of ours");
        fs::write(folder.path().join("the.token"), &token).expect("a file of ours");
        fs::write(&secret, &token).expect("a file of ours");

        let config = Config::load(Some(&file), [], []).expect("valid");

        assert!(config.admin.token.is_some_and(|it| it.matches(TOKEN)));
        assert!(config.cluster.secret == expected.cluster.secret);
    }
}

#[test]
fn quotes_in_the_file_of_a_key_or_of_the_cluster_secret_cause_a_warning() {
    let file = tempfile::NamedTempFile::new().expect("a private file");
    let path = file.path().to_str().expect("text");
    let key = format!("orders:{TOKEN}");
    fs::write(&file, format!("\"{key}\" \r\n")).expect("a file of ours");

    let variables = [variable("ROLLCALL__ADMIN__TOKEN_FILE", path)];
    let command = Config::load_for_command(None, variables, []).expect("valid");
    let node = load(&[("ROLLCALL__CLUSTER__SECRET_FILE", path)]).expect("valid");
    let unquoted = load(&[("ROLLCALL__CLUSTER__SECRET", &key)]).expect("valid");

    assert!(command.admin.token.is_some_and(|it| it.reveal() == key));
    assert!(command.input_warnings.concat().contains("are ignored"));
    assert!(node.cluster.secret != unquoted.cluster.secret);
    assert!(node.input_warnings.concat().contains("part of the cluster secret"));
}

#[test]
fn a_token_overrides_the_token_file_of_an_earlier_source_only() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&file, "[admin]\ntoken_file = \"missing\"").expect("a file of ours");
    let token = ("ROLLCALL__ADMIN__TOKEN", TOKEN);

    let overridden = Config::load(Some(file.path()), [variable(token.0, token.1)], []);
    let both = load(&[token, ("ROLLCALL__ADMIN__TOKEN_FILE", "missing")]);

    assert!(overridden.is_ok());
    assert!(both.expect_err("a conflict").to_string().contains("are both set"));
}

#[test]
fn whitespace_quotes_and_the_syntax_of_the_file_do_not_change_a_variable() {
    for (name, plain, saved, warnings) in [
        ("ROLLCALL__ADMIN__TOKEN", TOKEN, "a-token-nobody-guesses\n", 0),
        ("ROLLCALL__NODE__ZONE", "east", "\"east\"\r", 1),
        ("ROLLCALL__NODE__DATA_DIR", "/data", "'/data'", 1),
        ("ROLLCALL__SESSION__GRACE_MS", "5000", "\"5s\"", 1),
        ("ROLLCALL__ACCESS__OPEN", "bolt,nacos", "[\"bolt\", \"nacos\"]", 0),
        ("ROLLCALL__ACCESS__OPEN", "", "[]", 0),
        ("ROLLCALL__NACOS__CONFIG_API", "false", "False", 0),
    ] {
        let mut config = load(&[(name, saved)]).expect(saved);

        assert_eq!(std::mem::take(&mut config.input_warnings).len(), warnings, "{saved}");
        assert_eq!(Ok(config), load(&[(name, plain)]), "{saved}");
    }
}

#[test]
fn quotes_that_a_running_cluster_depends_on_keep_working() {
    let quoted = format!("\"{TOKEN}\"");
    let variables = [("ROLLCALL__ADMIN__TOKEN", &*quoted), ("ROLLCALL__CLUSTER__NAME", "\"prod\"")];

    let config = load(&variables).expect("valid");

    assert_eq!(config.cluster.name(), "\"prod\"");
    assert!(config.input_warnings[0].contains("part of the name"));
    assert!(config.admin.token.is_some_and(|it| it.matches(TOKEN) && it.matches(&quoted)));
}

#[test]
fn a_misspelled_variable_is_named_and_those_of_others_are_ignored() {
    for (name, intended) in [
        ("ROLLCALL_NODE_ZONE", "ROLLCALL__NODE__ZONE"),
        ("ROLLCALL_DATA_DIR", "ROLLCALL__NODE__DATA_DIR"),
        ("ROLCALL__NODE__BIND", "ROLLCALL__NODE__BIND"),
        ("rollcall__node__bind", "ROLLCALL__NODE__BIND"),
        ("ROLLCALL_CONFG", "ROLLCALL_CONFIG"),
        ("ROLLCALL_ADDR", "ROLLCALL_HTTP"),
    ] {
        let warnings = load(&[(name, "x")]).expect(name).warnings();

        assert_eq!(warnings, [format!("the variable {name} is ignored; did you mean {intended}?")]);
    }
    let others = load(&[
        ("ROLLCALL_SERVICE_HOST", "10.0.0.1"),
        ("ROLLCALL_SERVICE_PORT_HTTP", "9603"),
        ("ROLLCALL_PORT", "tcp://10.0.0.1:9600"),
        ("ROLLCALL_HTTP_PORT", "tcp://10.0.0.1:9603"),
        ("ROLLCALL_PORT_9600_TCP_ADDR", "10.0.0.1"),
        ("ROLLCALL_BIN", "x"),
        ("ROLLCALL_BINARY", "x"),
        ("ROLLCALL_TEST_SLOTS", "64"),
        ("ROLLCALL_VERSION", "1"),
        ("ROLLCALL_HTTP", "x"),
        ("ROLLCALL_ZONE", "east"),
        ("ROLLCALL__NODE__ZONE", "east"),
    ]);
    assert_eq!(others.expect("valid").warnings(), [""; 0]);
}

#[test]
fn a_misspelled_variable_for_a_credential_stops_a_node_and_warns_a_command() {
    for (name, intended) in [
        ("ROLLCALL_ADMIN__TOKN", "ADMIN__TOKEN"),
        ("ROLLCALL_TOKEN", "ADMIN__TOKEN"),
        ("ROLLCALL_ADMINTOKEN", "ADMIN__TOKEN"),
        ("ROLLCALL_ACCESS_TOKEN_FILE", "ADMIN__TOKEN_FILE"),
        ("ROLLCALL_ACCESS_FIRST_PASSWORD", "ACCESS__FIRST_PASSWORD"),
        ("ROLLCALL_ADMIN_PASSWORD", "ACCESS__FIRST_PASSWORD"),
        ("ROLLCALL_ROOT_PASSWORD", "ACCESS__FIRST_PASSWORD"),
        ("ROLLCALL_API_TOKEN", "ADMIN__TOKEN"),
        ("ROLL_CALL_FIRST_PASWORD", "ACCESS__FIRST_PASSWORD"),
        ("rollcall.access.first-password", "ACCESS__FIRST_PASSWORD"),
        ("rollcall__access__first_password_file", "ACCESS__FIRST_PASSWORD_FILE"),
        ("ROLLCALL__ACCESS__PASSWORD", "ACCESS__FIRST_PASSWORD"),
        ("ROLCALL__CLUSTER__SECRET", "CLUSTER__SECRET"),
        ("ROLLCALL_NODE_SECRET_FILE", "CLUSTER__SECRET_FILE"),
    ] {
        let error = load(&[(name, "do-not-print-this")]).expect_err(name).to_string();

        assert!(error.contains(name) && !error.contains("do-not-print"), "{error}");
        assert!(error.ends_with(&format!("did you mean ROLLCALL__{intended}?")), "{error}");
    }
    let command = Config::load_for_command(None, [variable("ROLLCALL_TOKEN", "x")], []);
    assert_eq!(command.expect("valid").input_warnings.len(), 1);
    let others = load(&[
        ("ROLLCALL_TOKEN_SERVICE_HOST", "10.0.0.1"),
        ("ROLLCALL_SECRET_PORT", "tcp://10.0.0.1:9600"),
        ("ROLLCALL_SECRET_PORT_80_TCP", "tcp://10.0.0.1:80"),
        ("ROLLCALL_FROM_TOKEN", "x"),
        ("ROLLCALL_DB_PASSWORD", "x"),
        ("ROLLCALL_GITHUB_TOKEN", "x"),
        ("ADMIN_TOKEN", "x"),
        ("ROLLCALL_TOKEN", TOKEN),
        ("ROLLCALL__ADMIN__TOKEN", TOKEN),
    ]);
    assert_eq!(others.expect("valid").warnings(), [""; 0]);
}

#[test]
fn durations_and_sizes_take_units() {
    let text =
        "[session]\ndrain_ms = \"1m30s\"\npublished_bytes_max = \"4GiB\"\n[dns]\nttl_s = \"1m\"";

    let config = parse("file", text).expect("valid");

    assert_eq!(config.session.drain, Duration::from_secs(90));
    assert_eq!((config.session.published_bytes_max, config.dns.ttl_s), (4 << 30, 60));
    for (text, cause) in [
        ("dns.ttl_s = \"500ms\"", "whole number of seconds"),
        ("session.drain_ms = \"1h\"", "600000 or less"),
        ("session.drain_ms = \"4GiB\"", "must be a duration"),
        ("session.published_bytes_max = \"4G\"", "ambiguous"),
        ("session.connections_max = \"5s\"", "whole number"),
    ] {
        assert!(parse("file", text).expect_err(text)[0].contains(cause), "{text}");
    }
}

#[test]
fn a_command_takes_any_password_but_a_node_takes_no_short_token() {
    const NAME: &str = "ROLLCALL__ADMIN__TOKEN";
    let for_command = |text: &str| Config::load_for_command(None, [variable(NAME, text)], []);

    for text in ["ops:pw7", "ops:two words", "运维:密码"] {
        assert!(
            for_command(text).expect("valid").admin.token.is_some_and(|it| it.reveal() == text)
        );
        assert!(load(&[(NAME, text)]).is_err(), "{text}");
    }
    for text in ["short", "ops:", ":pw7", "ops:a\r\nHost: b"] {
        assert!(for_command(text).is_err(), "{text}");
    }
}

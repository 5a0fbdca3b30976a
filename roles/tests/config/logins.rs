//! The first user, and the variables of the Nacos image.

use std::fs;

use rollcall_base::config::{Config, ConfigErrors, environment_variable};

use super::{parse, variable};

const PASSWORD: &str = "ROLLCALL__ACCESS__FIRST_PASSWORD";
const FILE: &str = "ROLLCALL__ACCESS__FIRST_PASSWORD_FILE";
const USER: &str = "ROLLCALL__ACCESS__FIRST_USER";

fn load(variables: &[(&str, &str)]) -> Result<Config, ConfigErrors> {
    Config::load(None, variables.iter().map(|(name, value)| variable(name, value)), [])
}

#[test]
fn a_first_password_is_an_access_policy_and_is_never_printed() {
    for other in [
        ("ROLLCALL__NODE__BIND", "0.0.0.0"),
        ("ROLLCALL__SESSION__LISTEN", "0.0.0.0:9600"),
        ("ROLLCALL__ACCESS__OPEN", "bolt,nacos"),
    ] {
        let config = load(&[(PASSWORD, "hunter2"), other]).expect("valid");

        assert!(config.access.requires_keys());
        assert_eq!(config.warnings(), [""; 0]);
        assert!(!format!("{config}{config:?}").contains("hunter2"));
        assert!(parse("printed", &config.to_string()).expect_err("masked")[0].contains("mask"));
        assert!(config.access.first_user.is_some_and(|it| it.name == "nacos"));
    }
}

#[test]
fn a_password_file_is_read_as_editors_save_it_and_only_by_a_node() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let path = file.path().display().to_string();
    for (saved, password) in
        [("a b\n", "a b"), ("\u{feff}密码\r\n", "密码"), ("a \r\n\r\n", "a "), ("'a'", "'a'")]
    {
        fs::write(&file, saved).expect("a file of ours");

        let config = load(&[(FILE, &path)]).expect("valid");

        assert_eq!(config.warnings(), [""; 0]);
        assert!(config.access.first_user.is_some_and(|it| it.password.reveal() == password));
    }
    assert!(Config::load_for_command(None, [variable(FILE, "/missing")], []).is_ok());
}

#[test]
fn a_first_user_that_could_not_log_in_is_refused() {
    let long = "hunter2".repeat(11);
    for (variables, expected) in [
        (vec![(PASSWORD, "")], "1 to 72 bytes"),
        (vec![(PASSWORD, &long)], "1 to 72 bytes"),
        (vec![(FILE, "/dev/null")], "1 to 72 bytes"),
        (vec![(FILE, "/missing")], "cannot be read"),
        (vec![(PASSWORD, "hunter2"), (FILE, "/missing")], "both set"),
        (vec![(USER, "admin")], "needs first_password"),
        (vec![(USER, "admin:hunter2")], "no colon"),
        (vec![(USER, "anonymous"), (PASSWORD, "hunter2")], "not be anonymous"),
        (vec![("ROLLCALL__CLUSTER__META", "127.0.0.1"), (PASSWORD, "hunter2")], "first user needs"),
    ] {
        let errors = load(&variables).expect_err(expected).to_string();

        assert!(errors.contains(expected) && !errors.contains("hunter2"), "{errors}");
    }
}

#[test]
fn a_variable_of_the_nacos_image_is_named_with_settings_that_exist_and_without_its_value() {
    let keys = Config::keys().into_iter();
    let valid: Vec<_> = keys.map(|(section, key)| environment_variable(section, key)).collect();
    let names = "NACOS_AUTH_ENABLE NACOS_AUTH_TOKEN NACOS_AUTH_IDENTITY_VALUE NACOS_SERVERS PREFER_HOST_MODE \
        NACOS_APPLICATION_PORT SERVER_SERVLET_CONTEXTPATH NACOS_CONSOLE_PORT MYSQL_SERVICE_HOST MYSQL_SERVICE_PASSWORD \
        FUNCTION_MODE NACOS_CORE_PARAM_CHECK_ENABLED TOMCAT_ACCESSLOG_ENABLED NACOS_DEBUG";
    for name in names.split_whitespace() {
        let notice = load(&[(name, "hunter2")]).expect("valid").nacos_image.notices.concat();

        let words = notice.split([' ', ',', ';', '=']);
        let named: Vec<_> =
            words.filter(|it| it.starts_with("ROLLCALL")).map(String::from).collect();
        assert!(notice.contains(name) && !notice.contains("hunter2"), "{name}: {notice}");
        assert!(!named.is_empty() && named.iter().all(|it| valid.contains(it)), "{notice}");
    }
}

#[test]
fn the_variables_of_kubernetes_and_of_other_programs_are_not_named() {
    let config = load(&[
        ("MODE", "production"),
        ("MYSQL_SERVICE_HOST", "10.0.0.1"),
        ("MYSQL_PORT", "tcp://10.0.0.1:3306"),
        ("NACOS_SERVER_PORT", "tcp://10.0.0.2:8848"),
        ("NACOS_PASSWORD", "hunter2"),
    ]);

    assert_eq!(config.expect("valid").nacos_image.notices, [""; 0]);
}

#[test]
fn logins_are_asked_for_in_any_spelling_that_nacos_accepts() {
    for (name, value, expected) in [
        ("NACOS_AUTH_ENABLE", "true", true),
        ("NACOS_AUTH_ENABLE", "\"TRUE\"\r", true),
        ("nacos.core.auth.enabled", "on", true),
        ("JAVA_OPT", "-Xmx1g -Dnacos.core.auth.enabled=true", true),
        ("NACOS_AUTH_ENABLE", "false", false),
        ("NACOS_AUTH_CACHE_ENABLE", "true", false),
    ] {
        let found = load(&[(name, value)]).expect("valid").nacos_image;

        assert_eq!(found.login_switch.as_deref(), expected.then_some(name), "{value}");
    }
}

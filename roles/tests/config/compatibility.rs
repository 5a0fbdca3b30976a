//! Configurations without `[access] open`, with the deprecated admin key, or on the default port of another listener.

use rollcall_base::config::{Config, ListenOrOff, Port};

use super::parse;

const EXPOSED: &str = "[session]\nlisten = \"0.0.0.0:9600\"\nhttp = \"0.0.0.0:9603\"\n";
const OPEN_BOLT: &str = "[access]\nopen = [\"bolt\"]\n";

fn valid(text: &str) -> Config {
    parse("file", text).unwrap_or_else(|errors| panic!("{text}\n{errors:#?}"))
}

/// Loads the output of `check-config` and checks that it prints the same again.
fn reloaded(config: &Config) -> Config {
    let again = valid(&config.to_string());
    assert_eq!(again.to_string(), config.to_string());
    again
}

#[test]
fn a_non_loopback_listen_needs_an_access_policy() {
    for address in ["0.0.0.0:9600", "[::]:9600", "10.0.0.5:9600", "0.0.0.0:0"] {
        let listen = format!("[session]\nlisten = \"{address}\"\n");
        let errors = parse("file", &listen).expect_err(address);
        let explicit = valid(&format!("{listen}{OPEN_BOLT}"));

        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].contains("[session] listen") && errors[0].contains("[access] open"));
        assert_eq!(explicit.warnings(), Vec::<String>::new());
        assert_eq!(reloaded(&explicit), explicit);
    }
}

#[test]
fn bolt_is_not_open_for_loopback_an_explicit_open_or_required_certificates() {
    let certificates =
        "[tls]\ncertificate = \"a\"\nkey = \"b\"\nclient_authority = \"c\"\nbolt = \"require\"\n";
    let data_only = "[node]\nroles = \"data\"\n[cluster]\nmeta = [\"127.0.0.2\"]\n";

    for text in [
        "[session]\nlisten = \"127.0.0.1:9600\"\n".to_owned(),
        "[meta]\nhttp = \"0.0.0.0:9615\"\n[data]\nhttp = \"[::]:9622\"\n".to_owned(),
        format!("{EXPOSED}[access]\nopen = []\n"),
        format!("{EXPOSED}[access]\nopen = [\"http\"]\n"),
        format!("{EXPOSED}{certificates}"),
        format!("{EXPOSED}{data_only}"),
    ] {
        let config = valid(&text);

        assert!(!config.access.is_open(Port::Bolt), "{text}");
        assert_eq!(reloaded(&config), config, "{text}");
    }
}

#[test]
fn bind_and_the_nacos_and_dns_ports_need_an_explicit_open() {
    for (more, key) in [
        ("[node]\nbind = \"10.0.0.5\"\n", "[nacos] http"),
        ("[nacos]\nhttp = \"0.0.0.0:8848\"\n", "[nacos] http"),
        ("[nacos]\ngrpc = \"0.0.0.0:9848\"\n", "[nacos] grpc"),
        ("[dns]\nlisten = \"0.0.0.0:9653\"\n", "[dns] listen"),
    ] {
        let errors = parse("file", &format!("{EXPOSED}{OPEN_BOLT}{more}")).expect_err(more);

        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].contains(key) && errors[0].contains("--open"), "{errors:?}");
    }
}

#[test]
fn allow_unauthenticated_admin_is_accepted_with_a_deprecation_warning() {
    for value in [true, false] {
        let key = format!("[admin]\nallow_unauthenticated_admin = {value}\n");
        let (local, exposed) = (valid(&key), valid(&format!("{EXPOSED}{OPEN_BOLT}{key}")));

        let warnings = local.warnings();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("deprecated"), "{warnings:?}");
        assert!(!local.access.requires_keys());
        assert_eq!(reloaded(&local), local);
        assert!(exposed.access.is_open(Port::Bolt));
        assert_eq!(exposed.warnings().len(), 1 + usize::from(value));
        assert_eq!(reloaded(&exposed).admin, exposed.admin);
    }
    valid("[admin]\nallow_unauthenticated_admin = false\ntoken = \"a-token-nobody-guesses\"\n");
}

#[test]
fn a_configured_listener_may_use_the_default_port_of_nacos_or_dns() {
    let config = valid(
        "[session]\nlisten = \"127.0.0.1:9848\"\nhttp = \"127.0.0.1:8848\"\n[data]\nhttp = \"0.0.0.0:9653\"\n",
    );
    let both_configured =
        "[session]\nhttp = \"127.0.0.1:8848\"\n[nacos]\nhttp = \"localhost:8848\"\n";

    let listeners = [config.nacos.http, config.nacos.grpc, config.dns.listen];
    assert_eq!(listeners, [ListenOrOff::Off; 3]);
    assert_eq!(config.warnings().len(), 3, "{:?}", config.warnings());
    assert_eq!(reloaded(&config).nacos, config.nacos);
    parse("file", both_configured).expect_err("two listeners on one port");
}

#[test]
fn a_configured_listener_may_use_the_ipv6_address_of_a_default_port() {
    let config = valid("[data]\nhttp = \"[::1]:9615\"\n");

    assert_eq!(config.meta.http.to_string(), "127.0.0.1:9615");
    assert_eq!(config.session.http.to_string(), "localhost:9603");
    assert_eq!(reloaded(&config), config);
}

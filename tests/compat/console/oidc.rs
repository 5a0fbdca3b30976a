//! The manual's setup for OIDC: nginx, oauth2-proxy and a local provider.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use rollcall_tests::addresses::free_port;
use rollcall_tests::browser::Browser;
use rollcall_tests::{Options, Rollcall, drivers, http};

use super::TOKEN;
use super::sign_ins::access;
use crate::v1_api::proxies::Proxy;

const MANUAL: &str = include_str!("../../../docs/reference/access.md");
/// 32 bytes in Base64, as Entra ID issues them. A key's secret has the same shape.
const SUBJECT: &str = "AAAAAAAAAAAAAAAAAAAAAIkzqFVrSaSaFHy782bbtaQ";
const EMAIL: &str = "ann@example.com";

fn provider() -> Proxy {
    drivers::require("OIDC", &["go", "oauth2-proxy"]);
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/oidc");
    let build = Command::new("go")
        .args(["build", "-o", "target/provider", "."])
        .current_dir(folder)
        .status();
    assert!(build.expect("Go runs").success());
    let address = free_port(Ipv4Addr::LOCALHOST);
    let arguments = [&address.to_string(), SUBJECT, "ann", EMAIL];
    Proxy::start(&format!("{folder}/target/provider"), &arguments, "", address)
}

fn oauth2_proxy(provider: &Proxy) -> Proxy {
    let address = free_port(Ipv4Addr::LOCALHOST);
    let arguments = format!(
        "--set-xauthrequest --provider=oidc --oidc-issuer-url=http://{}/oidc --http-address={address} \
         --client-id=rollcall --client-secret=client-secret --email-domain=* --upstream=static://200 \
         --cookie-secure=false --cookie-secret=0123456789abcdef --request-logging=false",
        provider.address
    );
    Proxy::start("oauth2-proxy", &Vec::from_iter(arguments.split_whitespace()), "", address)
}

/// nginx with the lines of the manual, which pass on this header of oauth2-proxy.
fn nginx(oauth2_proxy: &Proxy, node: SocketAddr, header: &str) -> Proxy {
    let lines = MANUAL.split("```nginx\n").nth(1).and_then(|it| it.split("```").next());
    let lines = lines.expect("the manual has the lines");
    let lines = lines.replace("127.0.0.1:4180", &oauth2_proxy.address.to_string());
    let lines = lines.replace("10.0.0.1:9603", &node.to_string());
    let lines = lines.replace("x_auth_request_email", header);
    let address = free_port(Ipv4Addr::LOCALHOST);
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|it| format!("{it}_temp_path temp;"));
    let config = format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{}}
         http {{ access_log off; {} server {{ listen {address}; {lines} }} }}",
        paths.concat()
    );
    Proxy::start("nginx", &["-p", ".", "-e", "stderr", "-c", "config"], &config, address)
}

#[test]
fn the_lines_of_the_manual_sign_a_user_in_by_an_address_or_by_an_opaque_id() {
    let provider = provider();
    let oauth2_proxy = oauth2_proxy(&provider);
    let mut browser = Browser::start();
    let options = Options::cores(1).with_nacos().set("admin.token", TOKEN);
    let options = options.set("access.trusted_proxies", "127.0.0.1");
    let node = Rollcall::with(options.set("access.console_user_header", "X-Remote-User"));
    access(&node, "add-key operator --may administer", "");

    for (header, name) in [("x_auth_request_email", EMAIL), ("x_auth_request_user", SUBJECT)] {
        let nginx = nginx(&oauth2_proxy, node.addresses.session, header);
        let editor = format!("http://{}/console/config/edit", nginx.address);
        let forged = http::request_with(
            nginx.address,
            "GET",
            "/console",
            &format!("X-Remote-User: {name}\r\n"),
        );
        assert!(
            forged.header("location").is_some_and(|it| it.contains("/oidc/authorize")),
            "{forged:?}"
        );

        browser.clear_cookies();
        browser.open(&editor);
        browser.wait_for("main code", name);
        browser.screenshot("proxy-unknown-user");

        access(&node, &format!("add-key {name} --read-config * --write-config *"), "");
        browser.open(&editor);
        browser.wait_for("#account", name);
        browser.fill("Name (dataId)", header);
        browser.fill("Content", "a: 1");
        browser.click("Review changes");
        browser.click("Publish");
        browser.wait_for("#versions", name);

        access(&node, &format!("remove-key {name}"), "");
        browser.wait_for("main:has-text('not a user') code", name);
    }
}

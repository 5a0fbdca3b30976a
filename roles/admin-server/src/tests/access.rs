//! Who may use which route.

use std::sync::Arc;

use hyper::Method;
use rollcall_base::config::{Config, MaskedString};
use rollcall_cluster::link::Secret;
use rollcall_io::http::Urgency;
use rollcall_io::tls::PeerCertificate;
use rollcall_meta_core::MetaCommand;

use crate::routes::{self, Route};
use rollcall_admin::Role;
use rollcall_admin::auth::access;
use rollcall_admin::auth::route_policy::MemberRule;
use rollcall_base::http::access::AccessPolicy;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{AccessKey, AdminRole};

const FAR: &str = "10.0.0.9:5000";
const NEAR: &str = "127.0.0.1:5000";
const TOKEN: (&str, &str) = ("authorization", "Bearer s3cret");

/// The status with which a request is rejected, if it is.
fn rejection(
    access: &AccessPolicy,
    path: &str,
    peer: &str,
    headers: &[(&'static str, &'static str)],
) -> Option<u16> {
    let mut request = hyper::Request::get(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let head = request.body(()).expect("a request").into_parts().0;
    let found = routes::find(Role::Meta, &Method::GET, head.uri.path()).expect("a path");
    let checked = access::check(
        access,
        found.route.policy,
        &head,
        peer.parse().expect("an address"),
        &MetaState::default(),
    );
    checked.err().map(|error| error.status().as_u16())
}

fn check(
    access: &AccessPolicy,
    peer: &str,
    headers: &[(&'static str, &'static str)],
) -> Option<u16> {
    rejection(access, "/stopPushDataSwitch/open", peer, headers)
}

fn with_token() -> AccessPolicy {
    AccessPolicy {
        token: Some(MaskedString::new("s3cret".to_owned())),
        trust_loopback: false,
        ..AccessPolicy::default()
    }
}

#[test]
fn without_a_token_only_the_host_itself_may_change_things() {
    let access = AccessPolicy::default();

    assert_eq!(check(&access, NEAR, &[]), None);
    assert_eq!(check(&access, "[::1]:5000", &[]), None);
    assert_eq!(check(&access, "[::ffff:127.0.0.1]:5000", &[]), None);
    assert_eq!(check(&access, FAR, &[]), Some(403));
    assert_eq!(check(&access, FAR, &[TOKEN]), Some(401));
}

#[test]
fn the_bind_address_counts_as_local() {
    let variables =
        [("ROLLCALL__NODE__BIND", "10.0.0.1"), ("ROLLCALL__ACCESS__OPEN", "bolt,nacos")];
    let variables = variables.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let config = Config::load(None, variables, []).expect("an address");
    let access = AccessPolicy::from_config(&config);

    assert_eq!(check(&access, "10.0.0.1:5000", &[]), None);
    assert_eq!(check(&access, FAR, &[]), Some(403));
}

#[test]
fn a_configured_token_is_required_from_all_hosts() {
    let access = with_token();

    for peer in [FAR, NEAR] {
        assert_eq!(check(&access, peer, &[]), Some(401));
        assert_eq!(check(&access, peer, &[TOKEN]), None);
        let spaced = ("authorization", "bearer  s3cret");
        assert_eq!(check(&access, peer, &[spaced]), None);
    }
    for wrong in
        ["Bearer s3cre", "Bearer s3crett", "Bearer s3creT", "Basic s3cret", "Bearer ", "s3cret"]
    {
        let wrong = ("authorization", wrong);
        assert_eq!(check(&access, FAR, &[wrong]), Some(401), "{wrong:?}");
    }
}

#[test]
fn an_operator_can_trust_loopback_beside_the_token() {
    let access = AccessPolicy { trust_loopback: true, ..with_token() };

    assert_eq!(check(&access, NEAR, &[]), None);
    assert_eq!(check(&access, FAR, &[]), Some(401));
    let guess = ("authorization", "Bearer guess");
    assert_eq!(check(&access, NEAR, &[guess]), Some(401));
    let forwarded = ("x-forwarded-for", "10.0.0.9");
    assert_eq!(check(&access, NEAR, &[forwarded]), Some(401));
    let anonymous = AccessPolicy { trust_loopback: false, ..AccessPolicy::default() };
    assert_eq!(check(&anonymous, NEAR, &[]), Some(403));
}

#[test]
fn a_forwarded_request_is_not_local() {
    let forwarded = ("forwarded", "for=10.0.0.9");

    assert_eq!(check(&AccessPolicy::default(), NEAR, &[forwarded]), Some(403));
}

#[test]
fn a_browser_may_change_nothing_without_the_token() {
    let open = AccessPolicy { is_open: true, ..AccessPolicy::default() };
    let signs = [
        ("origin", "https://example.org"),
        ("origin", "http://127.0.0.1:9615"),
        ("referer", "http://127.0.0.1:9615/"),
        ("sec-fetch-site", "same-origin"),
        ("sec-fetch-mode", "navigate"),
        ("user-agent", "Mozilla/5.0 (X11; Linux x86_64)"),
    ];

    for sign in signs {
        assert_eq!(check(&AccessPolicy::default(), NEAR, &[sign]), Some(403));
        assert_eq!(check(&open, FAR, &[sign]), Some(403), "{sign:?}");
        assert_eq!(check(&with_token(), NEAR, &[sign, TOKEN]), None);
        let read_rejection =
            rejection(&AccessPolicy::default(), "/digest/pushSwitch", FAR, &[sign]);
        assert_eq!(read_rejection, None);
    }
    assert_eq!(check(&open, FAR, &[("user-agent", "curl/8.5.0")]), None);
}

#[test]
fn an_unknown_host_name_is_rejected() {
    let access =
        AccessPolicy { host_names: vec!["registry.example".into()], ..AccessPolicy::default() };
    let host = |name| [("host", name)];

    for ours in [
        "127.0.0.1:9615",
        "10.0.0.1",
        "[::1]:9615",
        "[fd00::1]",
        "localhost:9615",
        "LOCALHOST",
        "Registry.Example.:9615",
    ] {
        assert_eq!(check(&access, NEAR, &host(ours)), None, "{ours}");
    }
    for theirs in ["evil.example:9615", "127.0.0.1.evil.example", "localhost.evil.example", ""] {
        let changed = check(&access, NEAR, &host(theirs));
        let questioned = rejection(&access, "/digest/pushSwitch", NEAR, &host(theirs));
        assert_eq!((changed, questioned), (Some(421), Some(421)), "{theirs}");
    }
    let proxied = "http://evil.example/digest/pushSwitch";
    assert_eq!(rejection(&access, proxied, NEAR, &host("localhost")), Some(421));
}

#[test]
fn probes_and_token_holders_may_use_any_host_name() {
    let other = ("host", "rollcall-0.registry.svc");

    assert_eq!(rejection(&with_token(), "/livez", FAR, &[other]), None);
    assert_eq!(check(&with_token(), FAR, &[other, TOKEN]), None);
}

#[test]
fn an_open_admin_api_allows_remote_changes() {
    let access = AccessPolicy { is_open: true, ..AccessPolicy::default() };

    assert_eq!(check(&access, FAR, &[]), None);
}

fn configured(key: &str, value: &str) -> AccessPolicy {
    let variable = (format!("ROLLCALL__{key}"), value.to_owned());
    AccessPolicy::from_config(&Config::load(None, [variable], []).expect("a valid setting"))
}

#[test]
fn loopback_is_not_trusted_before_a_node_has_its_first_user_or_the_settings() {
    let first_user = configured("ACCESS__FIRST_PASSWORD", "a-long-password");
    let joining = configured("CLUSTER__META", "127.0.0.1");

    assert_eq!(check(&first_user, NEAR, &[]), Some(401));
    assert_eq!(check(&joining, NEAR, &[]), Some(401));
    assert_eq!(check(&configured("ACCESS__OPEN", ""), NEAR, &[]), None);
}

#[test]
fn allow_unauthenticated_admin_admits_remote_programs_but_no_browser() {
    let key = "ADMIN__ALLOW_UNAUTHENTICATED_ADMIN";
    let (allowed, denied) = (configured(key, "true"), configured(key, "false"));
    let (name, page) = (("host", "registry.example"), ("origin", "http://a.example"));

    assert_eq!(check(&allowed, FAR, &[]), None);
    assert_eq!(check(&allowed, FAR, &[name]), None);
    assert_eq!(check(&allowed, FAR, &[page]), Some(403));
    assert_eq!(check(&allowed, FAR, &[name, page]), Some(421));
    assert!(!allowed.requires_keys);
    assert_eq!(check(&denied, FAR, &[]), Some(403));
    assert_eq!(check(&denied, NEAR, &[name]), Some(421));
}

/// Stores one access key per admin role. Returns each role, key name and bearer header.
fn keys_for_all_roles(root: &Secret) -> (MetaState, Vec<(AdminRole, &'static str, String)>) {
    let mut meta_state = MetaState::default();
    let keys = AdminRole::ALL.map(|admin_role| {
        let (name, key) =
            (admin_role.as_str(), AccessKey::new(Vec::new(), Vec::new(), admin_role, 1));
        let secret = format!("Bearer {name}:{}", key.secret(root, name));
        let put =
            MetaCommand::Put { data_info_id: AccessKey::id(name), version: 1, value: key.value() };
        meta_state.apply(put).expect("there is room");
        (admin_role, name, secret)
    });
    (meta_state, keys.into())
}

/// Checks every route against every kind of caller, so a new route is covered automatically.
#[test]
fn with_keys_every_route_requires_its_admin_role() {
    let root = Secret::new(b"what only the nodes know").expect("long enough");
    let (meta_state, keys) = keys_for_all_roles(&root);
    let access =
        AccessPolicy { root_secret: Some(root), trust_loopback: false, ..AccessPolicy::default() };
    let allows = |route: &Route, headers: &[(&str, &str)], certificate: [&str; 2]| {
        let mut request = hyper::Request::builder()
            .method(route.method.clone())
            .uri(route.path.replace(['{', '}'], ""));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let [name, role] = certificate.map(Into::into);
        let request = request.extension(Arc::new(PeerCertificate { name, role }));
        let head = request.body(()).expect("a request").into_parts().0;
        let peer = FAR.parse().expect("an address");
        access::check(&access, route.policy, &head, peer, &meta_state).is_ok()
    };
    let mut open_to = [0; AdminRole::ALL.len()];
    let routes = [Role::Session, Role::Meta, Role::Data].map(routes::table);
    for route in routes.into_iter().flatten() {
        let (path, needs) = (route.path, route.policy.required_role);
        let is_open = needs == AdminRole::Nothing;
        assert_eq!(is_open, route.policy.urgency == Urgency::Vital, "{path}");
        assert!(!route.policy.is_change || needs >= AdminRole::Operate, "{path}");
        let unknown = ["somebody", "client"];
        for (number, (admin_role, name, secret)) in keys.iter().enumerate() {
            let may = *admin_role >= needs;
            open_to[number] += usize::from(may);
            let by_key = may || route.policy.members == MemberRule::AnyKey;
            let bearer = ("authorization", &**secret);
            let by_page = [("origin", "https://example.org")];
            assert_eq!(allows(route, &[bearer], unknown), by_key, "{path} {name}");
            // The certificate of a key that may do nothing is no credential.
            let by_certificate = may || by_key && *admin_role > AdminRole::Nothing;
            assert_eq!(allows(route, &[], [name, "client"]), by_certificate, "{path} {name}");
            assert_eq!(allows(route, &by_page, [name, "client"]), is_open, "{path}");
        }
        for headers in [
            &[][..],
            &[("authorization", "Bearer administer:")],
            &[("authorization", "Bearer administer")],
            &[("x-forwarded-for", "127.0.0.1")],
            &[("host", "evil.example")],
        ] {
            assert_eq!(allows(route, headers, unknown), is_open, "{path} {headers:?}");
        }
        assert!(allows(route, &[], ["somebody", "operator"]), "{path}");
    }
    assert!(open_to.is_sorted_by(|less, more| less < more), "{open_to:?}");
}

#[test]
fn a_token_does_not_show_in_logs() {
    assert!(!format!("{:?}", with_token()).contains("s3cret"));
}

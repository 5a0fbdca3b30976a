//! Who is signed in to the console: names, the chosen namespace and the header of a proxy.

use rollcall_base::config::MaskedString;
use rollcall_cluster::link::Secret;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::{AccessKey, AccessRole, AdminRole};
use rollcall_protocol::support::networks::Networks;

use super::console::{TOKEN, browser, with_token};
use super::*;

const HEADER: &str = "x-remote-user";
/// `é:1`, in a form.
const ODD_NAME: &str = "%C3%A9%3A1";

/// A server that trusts the peer of [`browser`] as a proxy, and the secrets of `ann` and `é:1`.
fn server() -> (Rc<AdminServer>, [String; 2]) {
    let (node, root) = (golden(), Secret::new(b"what only the nodes know").expect("a secret"));
    let [ann, odd, _] = ["ann", "é:1", "anonymous"].map(|name| {
        let key = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Operate, 1);
        let put =
            MetaCommand::Put { data_info_id: AccessKey::id(name), version: 1, value: key.value() };
        node.apply(put).expect("there is room");
        key.secret(&root, name)
    });
    let access = AccessPolicy {
        token: Some(MaskedString::new(TOKEN.to_owned())),
        root_secret: Some(root),
        host_names: vec!["ops.example".to_owned()],
        trusted_proxies: Networks::parse(["10.0.0.9"].into_iter()).expect("an address"),
        console_user_header: HEADER.parse().ok(),
        ..AccessPolicy::default()
    };
    (AdminServer::new(node, access), [ann, odd])
}

fn cookie(response: &TestResponse) -> Option<&str> {
    response.headers.get("set-cookie")?.to_str().ok()?.split(';').next()
}

fn sign_in(admin: &Rc<AdminServer>, form: &str) -> Option<String> {
    cookie(&browser(admin, "").post("/console/sign-in", form)).map(str::to_owned)
}

/// The name in the header of the services page.
fn account(port: &TestPort) -> Option<String> {
    let page = port.get("/console/services").body;
    Some(page.split_once("title=\"Signed in\">")?.1.split_once('<')?.0.to_owned())
}

#[test]
fn the_form_takes_a_name_and_a_password_or_one_secret() {
    let (admin, [ann, odd]) = server();

    for (form, expected) in [
        (format!("username=+ann&password={ann}"), Some("ann")),
        (format!("username={ODD_NAME}&password={odd}"), Some("é:1")),
        (format!("username=&password={TOKEN}"), Some("admin token")),
        (format!("username=&password=ann:{ann}"), Some("ann")),
        (format!("username=operator&password={TOKEN}"), Some("admin token")),
        (format!("user=operator&secret={TOKEN}"), Some("admin token")),
        (format!("user=operator&secret=ann:{ann}"), Some("ann")),
        (format!("username=ann&password={odd}"), None),
        (format!("username=ann&password={TOKEN}"), None),
        (format!("username=bob&password=ann:{ann}"), None),
    ] {
        let signed_in = sign_in(&admin, &form).and_then(|it| account(&browser(&admin, &it)));
        assert_eq!(signed_in.as_deref(), expected, "{form}");
    }
}

#[test]
fn wrong_passwords_are_throttled_and_not_returned() {
    let (admin, [ann, _]) = server();
    let tried = |password: &str| {
        let page = browser(&admin, "")
            .post("/console/sign-in", &format!("username=ann&password={password}"));
        assert!(page.body.contains("value=\"ann\"") && !page.body.contains(password), "{page:?}");
        page.status.as_u16()
    };

    let statuses: Vec<_> = (0..7).map(|number| tried(&format!("guess-{number}"))).collect();

    assert_eq!(statuses, [401, 401, 401, 401, 401, 401, 429]);
    assert_eq!(tried(&ann), 429);
}

#[test]
fn a_chosen_namespace_applies_to_the_unfiltered_lists_of_the_same_user() {
    let (admin, [ann, _]) = server();
    let ann = sign_in(&admin, &format!("secret=ann:{ann}")).expect("a ticket");
    let other = sign_in(&admin, &format!("secret={TOKEN}")).expect("a ticket");
    let choose = |path| cookie(&browser(&admin, &ann).get(path)).map(str::to_owned);
    let target = |ticket: &str, chosen: &str, path: &str| {
        let response = browser(&admin, &format!("{ticket}; {chosen}")).get(path);
        response.headers.get("location").map(|it| it.to_str().expect("text").to_owned())
    };

    let shop = choose("/console/services?instanceId=shop").expect("a cookie");
    let public = choose("/console/configs?namespace=public").expect("a cookie");
    let all = choose("/console/configs?namespace=").expect("a cookie");

    for (chosen, path, expected) in [
        (&shop, "/console/configs", "?namespace=shop"),
        (&shop, "/console/configs?done=true", "&namespace=shop"),
        (&shop, "/console/config/history", "?namespace=shop"),
        (&shop, "/console/history", "?instanceId=shop"),
        (&public, "/console/services", "?instanceId=DEFAULT%5FINSTANCE%5FID"),
    ] {
        assert_eq!(target(&ann, chosen, path), Some(format!("{path}{expected}")));
        assert_eq!(target(&ann, &all, path), None);
        assert_eq!(target(&other, chosen, path), None);
    }
    assert_eq!(target(&ann, &shop, "/console/services?address=10.0.0.1"), None);
    assert_eq!(choose("/console/history?service=a&instanceId=dev"), None);
}

#[test]
fn a_trusted_proxy_names_an_existing_user_of_the_console() {
    let (admin, _) = server();
    let named = |name| browser(&admin, "").with(HEADER, name);
    let mut repeated = named("ann");
    repeated.headers.append(HEADER, "ann".parse().expect("a value"));

    assert_eq!(account(&named("ann")).as_deref(), Some("ann"));
    assert_eq!(account(&named("é:1")).as_deref(), Some("é:1"));
    assert_eq!(account(&named("ann").between("10.0.0.8:1", "127.0.0.1:9615")), None);
    assert_eq!(named("ann").get("/api/operators").status, StatusCode::FORBIDDEN);
    assert!(repeated.get("/console").body.contains("is repeated"));
    for name in ["bob", "", "anonymous", "admin token", TOKEN] {
        let page = named(name).get("/console/services");
        assert!(page.status == 403 && page.body.contains("not a user"), "{name}: {page:?}");
        assert_eq!(named(name).get("/console/style.css").status, StatusCode::OK);
    }
}

#[test]
fn the_header_of_a_proxy_does_not_count_for_other_sites() {
    let (admin, _) = server();
    let named = || browser(&admin, "").with(HEADER, "ann");
    let stop = |port: TestPort| port.post("/console/pushing/stop", "").status;

    assert_eq!(named().with("host", "other.example").get("/console").status, 421);
    for origin in ["null", "http://other.example", "http://127.0.0.1:1", "http://ops.example:1"] {
        assert_eq!(stop(named().with("origin", origin)), StatusCode::FORBIDDEN, "{origin}");
    }
    assert_eq!(stop(named()), StatusCode::SEE_OTHER);
}

#[test]
fn users_and_roles_come_in_pages_and_their_names_stay_text() {
    let node = empty();
    let store = |data_info_id, value| {
        node.apply(MetaCommand::Put { data_info_id, version: 1, value }).expect("there is room");
    };
    let users: Vec<Box<str>> = (0..2_000).map(|number| format!("<u>{number:04}").into()).collect();
    for name in &users {
        store(AccessKey::id(name), AccessKey::default().value());
    }
    for (number, team) in users.chunks(10).enumerate() {
        let role = AccessRole { members: team.iter().cloned().collect(), ..AccessRole::default() };
        store(AccessRole::id(&format!("team-{number}")), role.value());
    }
    let role = AccessRole { members: users.into_iter().collect(), ..AccessRole::default() };
    store(AccessRole::id("<i>"), role.value());
    let admin = with_token(&node);
    let port = browser(&admin, &sign_in(&admin, &format!("secret={TOKEN}")).expect("a ticket"));
    let page = |path: &str| {
        let page = port.get(&path.replace("&amp;", "&"));
        assert!(
            page.status == 200 && !page.body.contains("<u>") && !page.body.contains("<i>"),
            "{page:?}"
        );
        page.body
    };

    for list in ["/console/users?", "/console/role?role=%3Ci%3E&"] {
        let first = page(list);
        let next = first.split("rel=\"next\" href=\"").nth(1).and_then(|it| it.split('#').next());
        let (second, found) = (page(next.expect("a link")), page(&format!("{list}users=1999")));
        let names = |page: &String| {
            ["0000", "0050", "1999"].map(|it| page.contains(&format!("&lt;u&gt;{it}</a>")))
        };
        let expected = [[true, false, false], [false, true, false], [false, false, true]];
        assert_eq!([&first, &second, &found].map(names), expected, "{list}");
    }
    for path in ["/console/roles", "/console/user?user=%3Cu%3E0007"] {
        assert!(page(path).contains("&lt;i&gt;</a>"), "{path}");
    }
}

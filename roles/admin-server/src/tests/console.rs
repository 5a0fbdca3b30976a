//! The console's pages, sign-in and actions.

use rollcall_base::config::MaskedString;
use rollcall_cluster::link::Secret;
use rollcall_core::query::DatumRow;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::{AccessKey, AdminRole};
use rollcall_protocol::model::names::DataInfoId;

use super::*;

pub(super) const TOKEN: &str = "correct-horse-battery";
const HOSTILE: &str = "<script>alert('1')</script>\"&";
const HOST: (&str, &str) = ("host", "127.0.0.1:9615");
const ORIGIN: (&str, &str) = ("origin", "http://127.0.0.1:9615");

/// The port as a browser uses it, with a cookie if it has one.
pub(super) fn browser(admin: &Rc<AdminServer>, cookie: &str) -> TestPort {
    let mut headers = HeaderMap::new();
    for (name, value) in [HOST, ORIGIN, ("user-agent", "Mozilla/5.0"), ("cookie", cookie)] {
        headers.insert(name, value.parse().expect("a header value"));
    }
    TestPort {
        has_executor: false,
        admin: Rc::clone(admin),
        role: META,
        peer: at("10.0.0.9:40000"),
        local: at("127.0.0.1:9615"),
        is_tls: false,
        headers,
    }
}

pub(super) fn with_token(node: &Rc<FakeNode>) -> Rc<AdminServer> {
    let access = AccessPolicy {
        token: Some(MaskedString::new(TOKEN.to_owned())),
        root_secret: Secret::new(b"what only the nodes know").ok(),
        ..AccessPolicy::default()
    };
    AdminServer::new(node.clone(), access)
}

/// Signs in and returns the cookie.
fn sign_in(admin: &Rc<AdminServer>, secret: &str) -> Option<String> {
    let form = format!("secret={secret}&next=%2Fconsole%2Fservices%3Fnamed%3Da");
    let response = browser(admin, "").post("/console/sign-in", &form);
    let cookie = response.headers.get("set-cookie")?.to_str().expect("text");
    assert_eq!(response.status, StatusCode::SEE_OTHER);
    assert_eq!(response.headers["location"], "/console/services?named=a");
    cookie.split(';').next().map(str::to_owned)
}

#[test]
fn client_supplied_names_are_escaped_on_every_page() {
    let node = golden();
    {
        let mut cores = node.cores.borrow_mut();
        let id = fake::id(HOSTILE);
        cores[0].datums.push(DatumRow {
            data_info_id: id.clone(),
            version: 8_162_278_206_996_480,
            publishers: 1,
            is_listed_at_stop: None,
        });
        let mut publisher = cores[0].publishers[0].clone();
        publisher.registration.data_info_id = id;
        publisher.registration.app = Some(HOSTILE.into());
        publisher.registration.zone = Some(HOSTILE.into());
        publisher.boxes = vec![HOSTILE.into(), format!("10.0.0.1:80?{HOSTILE}={HOSTILE}")];
        cores[0].publishers.push(publisher);
        let connection = &mut cores[0].connections[0];
        (connection.app, connection.zone) = (Some(HOSTILE.into()), Some(HOSTILE.into()));
    }
    let put =
        MetaCommand::Put { data_info_id: fake::id(HOSTILE), version: 1, value: HOSTILE.into() };
    node.apply(put).expect("there is room");
    let port = browser(&with_token(&node), "");
    let encoded = "%3Cscript%3Ealert(%271%27)%3C%2Fscript%3E%22%26";

    for path in [
        "/console/services".to_owned(),
        format!("/console/services?named={encoded}"),
        format!("/console/services?address={encoded}&group={encoded}&instanceId={encoded}"),
        format!("/console/service?id={encoded}%23%40%23a%23%40%23b"),
        format!("/console/service?id={encoded}%23%40%23%23%40%23"),
        format!("/console/instance?service={encoded}&address=10.0.0.1:80"),
        format!("/console/instance/offline?service={encoded}&address=10.0.0.1:80"),
        "/console/connections".to_owned(),
        format!("/console/connections?app={encoded}&zone={encoded}"),
        "/console/operators".to_owned(),
        format!("/console/clients/off?ips={encoded}&app={encoded}"),
        format!("/console/sign-in?next={encoded}"),
    ] {
        let response = port.get(&path);
        assert!(response.body.contains("&lt;script&gt;alert"), "{path}: {}", response.body);
        assert!(!response.body.contains("<script>alert"), "{path}: {}", response.body);
        assert!(!response.body.contains("</script>\"&"), "{path}: {}", response.body);
        let policy = response.headers["content-security-policy"].to_str();
        assert!(policy.is_ok_and(|it| it.contains("script-src 'self'") && !it.contains("unsafe")));
    }
}

#[test]
fn a_page_has_no_script_or_style_of_its_own() {
    let port = browser(&with_token(&golden()), "");

    for path in ["", "/services", "/connections", "/operators", "/sign-in"] {
        let page = port.get(&format!("/console{path}"));
        assert!(page.status == StatusCode::OK && page.body.contains("<h1"), "{page:?}");
        for inline in [" style=", "<style", " onclick=", "javascript:"] {
            assert!(!page.body.contains(inline), "{path}: {inline}");
        }
        for outside in ["http://", "https://", "//"] {
            assert!(!page.body.contains(&format!("=\"{outside}")), "{path}: {outside}");
        }
    }
    for file in ["style.css", "live.js", "icon.svg"] {
        assert_eq!(port.get(&format!("/console/{file}")).status, StatusCode::OK);
    }
}

#[test]
fn services_are_found_by_a_part_of_their_name_and_come_in_pages() {
    let node = empty();
    let datum = |number: i64| DatumRow {
        data_info_id: fake::id(&format!("com.example.Service{number:04}")),
        version: 8_162_278_206_996_480 + number,
        publishers: 3,
        is_listed_at_stop: None,
    };
    let services: Vec<_> = (0..1_000).map(datum).collect();
    for (index, service) in services.iter().rev().enumerate() {
        node.cores.borrow_mut()[index % 2].datums.push(service.clone());
    }
    let port = browser(&with_token(&node), "");
    let mut path = "/console/services?named=SERVICE01".to_owned();
    let mut found = Vec::new();

    for pages in 1.. {
        let page = port.get(&path);
        let rows = page.body.split("Service0").skip(1);
        let rows = rows.filter_map(|row| row.get(..3)?.parse::<u32>().ok());
        found.extend(rows);
        let next = page.body.split("rel=\"next\" href=\"").nth(1);
        let Some(next) = next.and_then(|next| next.split('"').next()) else {
            assert_eq!(pages, 2);
            break;
        };
        path = next.replace("&amp;", "&");
    }

    found.dedup();
    assert_eq!(found, (100..200).collect::<Vec<_>>());
}

#[test]
fn services_are_filtered_sorted_and_totaled() {
    let node = golden();
    for (name, namespace, group, publishers) in [("Few", "dev", "", 2), ("Many", "", "east", 40)] {
        node.cores.borrow_mut()[1].datums.push(DatumRow {
            data_info_id: DataInfoId::new(name, namespace, group),
            version: 8_162_278_206_996_480 + publishers,
            publishers: publishers.unsigned_abs(),
            is_listed_at_stop: None,
        });
    }
    let port = TestPort::of(&node, SESSION);

    for (query, expected) in [
        ("", &["Few", "Many", "Echo"][..]),
        ("sort=publishers", &["Many", "Few", "Echo"]),
        ("sort=changed&reverse=true", &["Echo", "Few", "Many"]),
        ("sort=subscribers", &["Echo", "Few", "Many"]),
        ("instanceId=dev", &["Few"]),
        ("instanceId=public&group=east", &["Many"]),
        ("address=10.0.0.1", &["Echo"]),
        ("address=10.0.0.1:1", &[]),
    ] {
        let page = port.get(&format!("/console/services?{query}")).body;
        let mut shown = vec!["Echo", "Few", "Many"];
        let position = |name: &&str| page.find(&format!("{name}</a>"));
        shown.retain(|name| position(name).is_some());
        shown.sort_by_key(position);
        assert_eq!(shown, expected, "{query}");
        let api = port.get(&format!("/api/services?{query}")).json();
        assert_eq!(api["totals"]["services"], expected.len(), "{query}");
    }
    let page = port.get("/console/services").body;
    assert!(page.contains("<b>43</b> publishers") && page.contains("dev (1)"));
    for query in ["sort=size", "offset=-1", "reverse=perhaps"] {
        let refused = port.get(&format!("/console/services?{query}"));
        assert_eq!(refused.status, StatusCode::BAD_REQUEST, "{query}");
    }
    let beyond = port.get(&format!("/console/services?offset={}", usize::MAX));
    assert_eq!(beyond.status, StatusCode::OK);
}

#[test]
fn a_browser_changes_nothing_before_sign_in() {
    let node = golden();
    let admin = with_token(&node);
    let off =
        |cookie: &str| browser(&admin, cookie).post("/console/clients/off", "ips=10.0.0.7&app=pay");

    let confirmation = browser(&admin, "").get("/console/clients/off?ips=10.0.0.7&app=pay");
    assert!(!confirmation.body.contains("Disable clients</button>"), "{}", confirmation.body);
    assert_eq!(off("").status, StatusCode::FORBIDDEN);
    assert!(!node.is_off("10.0.0.7", "pay"));

    assert_eq!(sign_in(&admin, "another-horse-battery"), None);
    let cookie = sign_in(&admin, TOKEN).expect("the right secret");
    let confirmation = browser(&admin, &cookie).get("/console/clients/off?ips=10.0.0.7&app=pay");
    assert!(confirmation.body.contains("Disable clients</button>"), "{}", confirmation.body);
    assert!(!node.is_off("10.0.0.7", "pay"), "it only asks");

    let done = off(&cookie);
    assert_eq!(done.status, StatusCode::SEE_OTHER);
    assert!(node.is_off("10.0.0.7", "pay"));
    let page = browser(&admin, &cookie).get(done.headers["location"].to_str().expect("text"));
    for expected in
        ["2 clients affected", "/console/clients/off", "ips=10.0.0.7", "by token from 10.0.0.9"]
    {
        assert!(page.body.contains(expected), "{expected}: {}", page.body);
    }

    // A page on another port of this host also sends the cookie.
    let elsewhere = browser(&admin, &cookie).with("origin", "http://127.0.0.1:8080");
    let on = elsewhere.post("/console/clients/on", "ips=10.0.0.7&app=pay");
    assert_eq!(on.status, StatusCode::FORBIDDEN);
    let out = browser(&admin, &cookie).post("/console/sign-out", "");
    let out = out.headers["set-cookie"].to_str().expect("text");
    assert!(out.starts_with("rollcall=;") && out.contains("Max-Age=0"));
}

#[test]
fn where_readers_need_a_key_a_browser_is_asked_to_sign_in() {
    let node = golden();
    let admin = with_token(&node);
    let root = admin.access.root_secret.as_ref().expect("it was given");
    let secrets = AdminRole::ALL.map(|admin_role| {
        let key = AccessKey::new(Vec::new(), Vec::new(), admin_role, 1);
        let put = MetaCommand::Put {
            data_info_id: AccessKey::id(admin_role.as_str()),
            version: 1,
            value: key.value(),
        };
        node.apply(put).expect("there is room");
        key.secret(root, admin_role.as_str())
    });
    let [nothing, reads, operates, _] = AdminRole::ALL;

    let sent = browser(&admin, "").get("/console/services?named=a");

    assert_eq!(sent.status, StatusCode::SEE_OTHER);
    let form = "/console/sign-in?next=%2Fconsole%2Fservices%3Fnamed%3Da";
    assert_eq!(sent.headers["location"], form);
    for open in [form, "/console/style.css"] {
        assert_eq!(browser(&admin, "").get(open).status, StatusCode::OK);
    }
    let cookie = |admin_role: AdminRole, secret: &str| {
        sign_in(&admin, &format!("{}%3A{secret}", admin_role.as_str()))
    };
    assert_eq!(cookie(nothing, &secrets[0]), None);
    for (admin_role, secret) in [(reads, &secrets[1]), (operates, &secrets[2])] {
        let cookie = cookie(admin_role, secret).expect("the secret of the key");
        let response = |path| browser(&admin, &cookie).get(path);
        let page = response("/console/operators");
        assert_eq!(page.status, StatusCode::OK);
        assert!(!page.body.contains(secret) && page.body.contains("administer"));
        assert_eq!(page.body.contains("Turn off…"), admin_role == operates);
        assert_eq!(response("/api/operators").status, StatusCode::FORBIDDEN);
        let done = browser(&admin, &cookie).post("/console/pushing/stop", "");
        assert_eq!(done.status == StatusCode::SEE_OTHER, admin_role == operates);
        assert_eq!(node.meta.borrow().is_push_stopped(), admin_role == operates);
    }
}

#[test]
fn failed_sign_ins_are_throttled() {
    let admin = with_token(&golden());
    let tried = |number: u32| {
        let form = format!("secret=guess-{number}");
        browser(&admin, "").post("/console/sign-in", &form).status
    };

    let tries: Vec<_> = (0..8).map(tried).collect();

    assert_eq!(tries[..6], [StatusCode::UNAUTHORIZED; 6]);
    assert_eq!(tries[6..], [StatusCode::TOO_MANY_REQUESTS; 2]);
    assert_eq!(sign_in(&admin, TOKEN), None, "also with the right one");
}

#[test]
fn a_form_is_returned_with_its_text_when_the_sign_in_has_ended() {
    let node = empty();
    let admin = with_token(&node);
    let form = "dataId=a&md5=&content=%3Cprecious%3E";
    let port = || {
        browser(&admin, "rollcall=1.expired.")
            .with("content-type", "application/x-www-form-urlencoded")
            .with("content-length", &form.len().to_string())
    };

    for path in ["/console/config/review", "/console/config/edit?seen=1", "/console/namespaces"] {
        let page = port().post(path, form);

        assert!(matches!(page.status.as_u16(), 401 | 403), "{}", page.body);
        assert!(page.body.contains("\n&lt;precious&gt;</textarea>"), "{}", page.body);
        assert!(page.body.contains(&format!("action=\"{path}\"")), "{}", page.body);
        for (name, value) in [("origin", "http://127.0.0.1:1"), ("content-length", "2000000")] {
            assert!(!port().with(name, value).post(path, form).body.contains("precious"));
        }
    }
}

//! Two teams on three nodes: a key without an admin role uses the console and the commands.

use rollcall_tests::access::Key;
use rollcall_tests::cluster::Cluster;
use rollcall_tests::http::{self, Reply};
use rollcall_tests::{Cli, Rollcall, eventually};

/// So many that every node owns some, and that one team's changes fill a short history.
const SERVICES: usize = 8;

/// Creates a team's key, which registers its services and stores an entry.
fn team(nodes: &[Rollcall], name: &str) -> Key {
    let pattern = format!("*#@#{name}");
    let flags = ["--publish", "--subscribe", "--read-config", "--write-config"];
    let key = Key::add(&nodes[0], name, flags.map(|it| [it, &*pattern]).as_flattened());
    for number in 0..SERVICES {
        let path = format!("/v1/services/{name}-{number}/{name}-host:80?instanceId={name}&ttl=600");
        let session = nodes[number % nodes.len()].addresses.session;
        eventually("the key registers", || {
            http::request_with(session, "PUT", &path, &key.bearer()).status == 200
        });
    }
    let path = format!("/api/config/set?namespace={name}&dataId={name}-entry");
    let headers = key.bearer() + "Content-Type: application/json\r\n";
    let stored = http::send(nodes[0].addresses.meta, "POST", &path, &headers, r#"{"content":"a"}"#);
    assert_eq!(stored.status, 200, "{stored:?}");
    key
}

/// A browser that has signed in.
pub(crate) struct Browser<'a> {
    node: &'a Rollcall,
    headers: String,
}

impl<'a> Browser<'a> {
    pub(crate) fn sign_in(node: &'a Rollcall, key: &Key) -> Self {
        let origin = node.addresses.meta;
        let headers = format!(
            "Origin: http://{origin}\r\nContent-Type: application/x-www-form-urlencoded\r\n"
        );
        let mut browser = Self { node, headers };
        let reply =
            browser.post("/console/sign-in", &format!("secret={}:{}", key.name, key.secret));
        let cookie = reply.header("set-cookie").and_then(|it| it.split(';').next());
        browser.headers += &format!("Cookie: {}\r\n", cookie.expect("a ticket"));
        browser
    }

    pub(crate) fn get(&self, path: &str) -> Reply {
        http::send(self.node.addresses.meta, "GET", path, &self.headers, "")
    }

    pub(super) fn post(&self, path: &str, form: &str) -> Reply {
        http::send(self.node.addresses.meta, "POST", path, &self.headers, form)
    }
}

#[test]
fn a_member_sees_and_changes_only_its_own_in_the_console() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let (shop, _) = (team(&nodes, "shop"), team(&nodes, "payroll"));
    let colleague = Key::add(&nodes[0], "colleague", &["--publish", "*#@#shop"]);
    let browser = Browser::sign_in(&nodes[2], &shop);
    let service = "/console/service?id=shop-1%23%40%23shop%23%40%23DEFAULT_GROUP";
    let instance = |team| format!("?service={team}-1&instanceId={team}&address={team}-host:80");
    let (edit, lift) =
        (|team| format!("/console/instance{}", instance(team)), "/console/instance/lift");

    assert_eq!(browser.get("/console").header("location"), Some("/console/services"));
    for (path, own) in [
        ("/console/services", "<b>8</b> services"),
        ("/console/history", "shop-7"),
        ("/console/configs", "shop-entry"),
        (service, "shop-host:80"),
    ] {
        eventually(path, || browser.get(path).body.contains(own));
        let page = browser.get(path).body;
        for absent in [
            "payroll",
            "Incomplete",
            "may be missing",
            "/console/connections",
            "/console/operators",
        ] {
            assert!(!page.contains(absent), "{path} has {absent}: {page}");
        }
    }
    for path in ["/console/operators", "/console/connections", &service.replace("shop", "payroll")]
    {
        let refused = browser.get(path);
        assert!(refused.status == 403 && refused.body.contains("permission denied"), "{refused:?}");
    }

    assert_eq!(browser.post(&edit("payroll"), "enabled=false").status, 403);
    assert_eq!(browser.post(&edit("shop"), "enabled=false&pinned=true").status, 403);
    let refused = Browser::sign_in(&nodes[0], &colleague).post(&edit("shop"), "enabled=false");
    assert!(refused.status == 403 && refused.body.contains("another access key"), "{refused:?}");
    assert_eq!(browser.post(&edit("shop"), "enabled=false&weight=3").status, 303);
    let listed = || {
        Cli::line("instance list shop-1 --namespace shop")
            .key(Some(&shop))
            .at(nodes[1].addresses.session)
            .ok()
    };
    eventually("the instance is offline", || listed().contains("offline"));
    assert_eq!(browser.post(&format!("{lift}{}", instance("shop")), "").status, 303);
    eventually("the override is lifted", || listed().contains("online"));
}

#[test]
fn the_commands_follow_the_permissions_of_a_key() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let (shop, _) = (team(&nodes, "shop"), team(&nodes, "payroll"));
    // Both outputs. The meta port does not serve `/v1`.
    let run = |line: &str| {
        let output = Cli::line(line).key(Some(&shop)).at(nodes[1].addresses.meta).output();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).expect("text"),
        )
    };
    eventually("all services are listed", || run("list").1.lines().count() == SERVICES);

    for (line, expected) in [
        ("list", "shop-7 --instance-id shop"),
        ("show shop-3", "shop-host:80"),
        ("show shop-33", "shop-3 "),
        ("list --named payrol", "no service matches"),
        ("history --limit 1", "shop-host:80"),
        ("history shop-3", "shop-host:80"),
        ("instance weight shop-3 shop-host:80 5 --namespace shop", "has weight 5"),
        ("instance overrides", "shop-3"),
        ("instance lift shop-3 shop-host:80 --namespace shop", "lifted"),
        ("config list", "shop-entry"),
    ] {
        let (is_ok, printed) = run(line);
        assert!(is_ok && printed.contains(expected), "{line}: {printed}");
        assert!(!printed.contains("payroll") && !printed.contains("denied"), "{line}: {printed}");
    }
    for line in [
        "show NAME",
        "show NAME --namespace payroll --group DEFAULT_GROUP",
        "history NAME --namespace payroll",
        "instance list NAME --namespace payroll",
        "instance offline NAME payroll-host:80 --namespace payroll",
    ] {
        let [hidden, missing] = ["payroll-1", "payroll-9"].map(|name| {
            let (is_ok, printed) = run(&line.replace("NAME", name));
            (is_ok, printed.replace(name, "NAME"))
        });
        assert_eq!(hidden, missing, "{line}");
    }
    for line in ["status", "clients", "access list"] {
        let (is_ok, printed) = run(line);
        assert!(!is_ok && printed.contains("permission denied"), "{line}: {printed}");
    }
}

//! Access keys and the permissions that they give clients and operators.

use rollcall_tests::access::add_key;
use rollcall_tests::{Options, Rollcall, eventually, http};

#[test]
fn where_keys_are_demanded_nobody_gets_in_before_there_is_one() {
    let node = Rollcall::with(Options::cores(1).with_nacos().set("access.open", ""));
    let register = |shown: &str| {
        let path = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=80";
        http::request(node.nacos(), "POST", &format!("{path}{shown}"), None).status
    };
    assert_eq!(register(""), 403);

    let secret = add_key(&node, "orders", &["--publish", "orders"]);

    let shown = format!("&username=orders&password={secret}");
    eventually("the key counts", || register(&shown) == 200);
    assert_eq!(register(""), 403);

    // Another key with the same permission on the service may not change an instance that it does
    // not own.
    let secret = add_key(&node, "others", &["--publish", "orders"]);
    let others = format!("&username=others&password={secret}");
    eventually("it is not let", || register(&others) == 403);
    let elsewhere = others.replace("&username", "0&username");
    eventually("but to its own port", || register(&elsewhere) == 200);
    assert_eq!(register(&shown), 200);
}

#[test]
fn who_registered_without_a_key_keeps_its_address_whoever_else_speaks_of_it() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    add_key(&node, "anonymous", &["--publish", "*"]);
    let secret = add_key(&node, "orders", &["--publish", "orders"]);
    let register = |service: &str, shown: &str| {
        let path = format!("/nacos/v1/ns/instance?serviceName={service}&ip=10.0.0.1&port=80");
        http::request(node.nacos(), "POST", &format!("{path}{shown}"), None).status
    };
    eventually("keys count", || register("shop", "") == 200);

    let shown = format!("&username=orders&password={secret}");
    assert_eq!(register("shop", &shown), 200);

    assert_eq!(register("shop", ""), 200);
}

#[test]
fn whoever_has_a_key_for_it_gives_orders_and_nobody_else() {
    let options = Options::cores(1).set("admin.token", "the-first-of-all-tokens");
    let node = Rollcall::with(options);
    let ask = |path: &str, shown: &str| {
        let authorization = format!("Authorization: Bearer {shown}\r\n");
        http::request_with(node.addresses.meta, "POST", path, &authorization)
    };
    let read = |path| http::get(node.addresses.meta, path).status;
    let add = "/api/access/add?name=chief&may=administer";
    assert_eq!((ask(add, "guess").status, read("/api/access")), (401, 200));
    let secret = ask(add, "the-first-of-all-tokens").json()["data"]["secretKey"].take();
    let secret = secret.as_str().expect("a secret").to_owned();
    let by_key = format!("chief:{secret}");

    let made = ask("/api/access/add?name=clerk&publish=*", &by_key).json();
    let clerk = made["data"]["secretKey"].as_str().expect("a secret");

    // If clients need a key, reading their data needs one too. Probes and metrics scrapers need
    // none.
    assert_eq!(
        ["/api/access", "/livez", "/metrics"].map(read),
        [401, 200, 200]
    );

    // A key that may only publish cannot run admin commands, and a key name with another key's
    // secret is rejected.
    for (wrong, status) in [
        (format!("clerk:{clerk}"), 403),
        (format!("chief:{clerk}"), 401),
        ("chief:".to_owned(), 401),
    ] {
        assert_eq!(ask(add, &wrong).status, status, "{wrong}");
    }
    // Changing a key's permissions keeps its secret.
    assert_eq!(ask(add, &by_key).json()["data"]["secretKey"], secret);
    assert_eq!(ask("/api/access/remove?name=chief", &by_key).status, 200);
    assert_eq!(ask(add, &by_key).status, 401);
}

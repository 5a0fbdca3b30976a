//! Users, roles and passwords in the console.

mod namespace_reuse;
mod sign_outs;

use std::net::SocketAddr;

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::{Options, Rollcall, eventually, http};
use serde_json::json;

use super::grpc_client;
use super::passwords::{user, with_file};

const ADMIN_PASSWORD: &str = "the-first-password";

/// A browser that has signed in.
struct Console {
    address: SocketAddr,
    cookie: String,
}

impl Console {
    fn sign_in(node: &Rollcall, name: &str, password: &str) -> Option<Self> {
        let mut console = Self { address: node.addresses.session, cookie: "a=b".to_owned() };
        let reply = console.post("sign-in", &format!("username={name}&password={password}"));
        (reply.status == 303).then_some(console)
    }

    fn get(&self, path: &str) -> http::Reply {
        let headers = format!("User-Agent: Mozilla/5.0\r\nCookie: {}\r\n", self.cookie);
        http::request_with(self.address, "GET", &format!("/console/{path}"), &headers)
    }

    fn post(&mut self, path: &str, form: &str) -> http::Reply {
        let Self { address, cookie } = self;
        let headers = format!(
            "Origin: http://{address}\r\nCookie: {cookie}\r\nContent-Type: application/x-www-form-urlencoded\r\n"
        );
        let reply = http::send(*address, "POST", &format!("/console/{path}"), &headers, form);
        if let Some(next) = reply.header("set-cookie").and_then(|it| it.split(';').next()) {
            next.clone_into(cookie);
        }
        reply
    }

    #[track_caller]
    fn change(&mut self, path: &str, form: &str) {
        let reply = self.post(path, form);
        assert!(reply.status == 303 || reply.body.contains("Done."), "{reply:?}");
    }

    fn is_signed_in(&self) -> bool {
        self.get("password").body.contains("Sign out")
    }
}

fn twice(password: &str) -> String {
    format!("password={password}&repeatedPassword={password}")
}

/// A node with the role `shop` and its member `ann`, and the administrator's console.
fn node_with_a_team() -> (Rollcall, Console) {
    let options = Options::cores(1).with_nacos().set("access.first_password", ADMIN_PASSWORD);
    let node = Rollcall::with(options);
    let mut admin = Console::sign_in(&node, "nacos", ADMIN_PASSWORD).expect("the first user");
    admin.change("roles/add", "role=shop");
    admin.change(
        "roles/grant",
        "role=shop&namespace=public&group=*&kind=naming&name=shop*&access=rw",
    );
    admin.change("users/add", &format!("user=ann&role=shop&{}", twice("hush-1")));
    (node, admin)
}

#[track_caller]
fn assert_page(reply: &http::Reply, status: u16, text: &str) {
    let is_expected = reply.status == status && reply.body.contains(text);
    assert!(is_expected && !reply.body.contains("hush"), "{reply:?}");
}

#[test]
fn an_administrator_sees_whom_a_change_cuts_off_before_making_it() {
    let (node, mut admin) = node_with_a_team();
    let mut client = grpc_client(&node, &user("ann", "hush-1"));
    let mut register = |service| {
        client.register(service, &json!({"ip": "a.invalid", "port": 80}))["resultCode"] == 200
    };
    assert_eq!([register("shop"), register("payroll")], [true, false]);
    let revocation = "role=shop&resource=:*:naming/shop*&access=rw";

    for page in [
        "users/remove?user=ann",
        "roles/remove?role=shop",
        "roles/unbind?role=shop&user=ann",
        &format!("roles/revoke?{revocation}"),
    ] {
        assert_page(&admin.get(page), 200, "loses its registration of shop");
    }
    assert_page(&admin.get("users/password?user=ann"), 200, "key ann");
    assert_page(&admin.post("roles/add", "role=shop"), 409, "already exists");
    assert!(register("shop"));

    admin.change("roles/revoke", revocation);
    assert!(!register("shop"));
    admin.change("roles/remove", "role=shop");
    admin.change("users/remove", "user=ann");
    assert_eq!([admin.get("role?role=shop").status, admin.get("user?user=ann").status], [404; 2]);
    for refused in
        [admin.get("users/remove?user=nacos"), admin.post("users/remove", "user=nacos&anyway=true")]
    {
        assert_page(&refused, 409, "administrator");
    }
}

#[test]
fn only_an_administrator_sets_passwords_and_none_is_returned_or_logged() {
    let (node, mut admin) = node_with_a_team();
    let mut ann = Console::sign_in(&node, "ann", "hush-1").expect("a member");
    let reset = format!("user=ann&{}", twice("hush-2"));

    assert_page(&ann.get("users"), 403, "permission denied");
    assert_page(&ann.post("users/password", &reset), 403, "permission denied");
    assert_page(&admin.post("users/add", &reset), 409, "value=\"ann\"");
    assert_page(
        &admin.post("users/password", "user=ann&password=hush-2&repeatedPassword=hush-3"),
        400,
        "differ",
    );
    assert_page(
        &admin.post("users/password", "user=ann&password=hush%ff"),
        400,
        "not a valid form",
    );
    admin.change("users/password", &reset);
    admin.change("users/add", &format!("user=%C3%A9:1&role=shop&{}", twice("hush:4")));

    assert!(!ann.is_signed_in());
    assert!(Console::sign_in(&node, "ann", "hush-2").is_some());
    let odd = Console::sign_in(&node, "%C3%A9:1", "hush:4").expect("a name with a colon");
    assert_page(&odd.get("services"), 200, "é:1");
    assert_page(&admin.get("operators"), 200, "/console/users/password</code> user=ann");
    assert!(!node.log().concat().contains("hush"));
}

#[test]
fn changing_the_own_password_ends_the_other_sign_ins() {
    let (node, _) = node_with_a_team();
    let [mut here, mut elsewhere] =
        [(); 2].map(|()| Console::sign_in(&node, "ann", "hush-1").expect("a member"));
    let form = |current: &str| format!("currentPassword={current}&{}", twice("hush-2"));

    here.change("password", &form("hush-1"));

    assert_eq!([here.is_signed_in(), elsewhere.is_signed_in()], [true, false]);
    assert_page(&elsewhere.post("password", &form("hush-1")), 403, "Request failed");
    assert_eq!(
        ["hush-1", "hush-2"].map(|it| user("ann", it).log_in(&node).is_some()),
        [false, true]
    );
    let mut guesses =
        (0..20).map(|number| here.post("password", &form(&format!("guess-{number}"))).status);
    assert_eq!(guesses.find(|it| *it != 403), Some(429));
    assert!(!node.log().concat().contains("hush"));
}

#[test]
fn neither_a_replaced_password_nor_a_generated_secret_sets_a_password() {
    let (node, _) = node_with_a_team();
    with_file("hush-2", |file| {
        run_access_ok(&node, &["rotate-key", "ann", "--overlap=1h", "--password-file", file])
    });
    let program = Key::add(&node, "program", &["--subscribe", "*"]);

    for (key, why) in
        [(user("ann", "hush-1"), "current password is wrong"), (program, "generated secret")]
    {
        let mut console = Console::sign_in(&node, &key.name, &key.secret).expect("a valid secret");
        let form = format!("currentPassword={}&{}", key.secret, twice("hush-3"));
        assert_page(&console.post("password", &form), 403, why);
    }
}

#[test]
fn the_user_header_counts_from_an_http_proxy_and_not_through_a_tcp_proxy() {
    let options = Options::cores(1).set("access.first_password", ADMIN_PASSWORD);
    let options = options.set("access.trusted_proxies", "127.0.0.1");
    let node = Rollcall::with(options.set("access.console_user_header", "X-Remote-User"));
    let status = |start: &str, headers: &str| {
        let request = format!(
            "{start}GET /console/users HTTP/1.1\r\nHost: localhost\r\nUser-Agent: Mozilla/5.0\r\n\
             X-Remote-User: nacos\r\n{headers}Connection: close\r\n\r\n"
        );
        http::exchange(node.addresses.session, &request).status
    };

    assert_eq!([status("", ""), status("", "X-Forwarded-For: 192.0.2.9\r\n")], [200; 2]);
    for client in ["192.0.2.9", "127.0.0.1"] {
        assert_eq!(status(&format!("PROXY TCP4 {client} 127.0.0.1 1 2\r\n"), ""), 303);
    }
}

#[test]
fn the_cookies_and_the_token_of_a_gateway_neither_end_a_sign_in_nor_count_as_guesses() {
    const TOKEN: &str = "correct-horse-battery";
    let options = Options::cores(1).set("access.first_password", ADMIN_PASSWORD);
    let node = Rollcall::with(options.set("admin.token", TOKEN));
    let Console { address, cookie } =
        Console::sign_in(&node, "nacos", ADMIN_PASSWORD).expect("the first user");

    for number in 0..10 {
        for given in [
            format!("Bearer opaque-{number}"),
            format!("Bearer nacos:{number}"),
            "Basic YTpi".into(),
        ] {
            let gateway = format!("User-Agent: Mozilla/5.0\r\nAuthorization: {given}\r\n");
            assert_eq!(
                http::request_with(address, "GET", "/console/sign-in", &gateway).status,
                200
            );
            let headers =
                format!("{gateway}Cookie: city=杭州; {cookie}; rollcall-language=zh-CN\r\n");
            assert_page(
                &http::request_with(address, "GET", "/console/users", &headers),
                200,
                "登出",
            );
        }
    }

    for (name, password) in [("", TOKEN), ("nacos", ADMIN_PASSWORD)] {
        assert!(Console::sign_in(&node, name, password).is_some(), "{name}");
    }
}

#[test]
fn an_opaque_id_from_a_proxy_is_named_and_can_be_a_user_but_a_secret_cannot() {
    const ID: &str = "AAAAAAAAAAAAAAAAAAAAAIkzqFVrSaSaFHy782bbtaQ";
    let options = Options::cores(1).set("access.first_password", ADMIN_PASSWORD);
    let options =
        options.set("access.trusted_proxies", "127.0.0.1").set("admin.trust_loopback", true);
    let mut node = Rollcall::with(options.set("access.console_user_header", "X-Remote-User"));
    let visit = |node: &Rollcall, name: &str| {
        let headers = format!("User-Agent: Mozilla/5.0\r\nX-Remote-User: {name}\r\n");
        http::request_with(node.addresses.session, "GET", "/console/services", &headers)
    };
    let secret = Key::add(&node, "program", &["--subscribe", "*"]).secret;

    assert_eq!(visit(&node, &secret).status, 403);
    assert_page(&visit(&node, "<b>张三"), 403, "<code>&lt;b&gt;张三</code>");
    assert!(!visit(&node, &"x".repeat(3_000)).body.contains(&"x".repeat(2_000)));
    assert_page(&visit(&node, ID), 403, ID);
    eventually("the log names the id", || node.log().concat().contains(ID));
    assert!(!node.log().concat().contains(&secret));

    let mut admin = Console::sign_in(&node, "nacos", ADMIN_PASSWORD).expect("the first user");
    let refused = admin.post("users/add", &format!("user=id-of.{secret}&{}", twice("hush-1")));
    assert!(
        refused.status >= 400 && refused.body.contains("must not contain a secret"),
        "{refused:?}"
    );
    Key::add(&node, ID, &["--subscribe", "*"]);
    node.kill();
    node.restart();
    assert_page(&visit(&node, ID), 200, ID);
    admin.change("users/remove", &format!("user={ID}"));
    assert_page(&admin.get("operators"), 200, &format!("user={ID}"));
}

#[test]
fn the_answers_to_wrong_passwords_do_not_show_whether_a_user_exists() {
    let answers = |name: &str, is_in_console: bool| {
        let (node, _) = node_with_a_team();
        let mut guesser = Console { address: node.addresses.session, cookie: "a=b".to_owned() };
        let mut guess = |name: &str, number| match is_in_console {
            true => {
                guesser.post("sign-in", &format!("username={name}&password=guess-{number}")).status
            }
            false => {
                let headers = user(name, &format!("guess-{number}")).bearer();
                http::request_with(node.addresses.session, "GET", "/api/cluster", &headers).status
            }
        };
        assert!((0..50).any(|number| guess(name, number) == 429), "{name}");
        // The block applies to the name, whether or not the user exists.
        ["nacos", "nobody"].map(|other| guess(other, 0))
    };

    for is_in_console in [true, false] {
        assert_eq!(["ann", "bob"].map(|name| answers(name, is_in_console)), [[401; 2]; 2]);
    }
}

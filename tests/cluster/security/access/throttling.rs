//! Every wrong secret slows down the next guess, and every refusal is counted and logged.

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Options, Registration, Rollcall, eventually, http};

use super::logins::{EVERYTHING, add, early_token};
use super::passwords::{PASSWORD, user};
use super::{ALL, send};

const GUESSES: usize = 40;
const LIST: &str = "/nacos/v1/ns/instance/list?serviceName=shop";

fn wrong(name: &str, number: usize) -> Key {
    Key { name: name.to_owned(), secret: format!("wrong-{number}") }
}

fn forged_token(key: &Key) -> String {
    format!("{}:99999999999999:{}", key.name, key.secret)
}

fn refused(node: &Rollcall, protocol: &str, kind: &str) -> u64 {
    node.metric(&format!(
        r#"rollcall_requests_refused_total{{protocol="{protocol}",kind="{kind}"}}"#
    ))
}

/// Tries a secret on one path.
type Guess = fn(&Rollcall, &Key);

/// Each way to present a secret, with its protocol.
const PATHS: [(&str, Guess); 9] = [
    ("v1", |node, key| drop(send(node, key, "GET", "/v1/services/shop"))),
    ("nacos_http", |node, key| drop(key.log_in(node))),
    ("nacos_http", |node, key| {
        let path = format!("{LIST}&username={}&password={}", key.name, key.secret);
        http::get(node.nacos(), &path);
    }),
    ("nacos_http", |node, key| {
        http::get(node.nacos(), &format!("{LIST}&accessToken={}", forged_token(key)));
    }),
    ("nacos_grpc", |node, key| {
        let mut client = NacosGrpcClient::connect(node.nacos_grpc());
        client.token = Some(forged_token(key));
        client.subscribe("shop");
    }),
    ("bolt", |node, key| {
        let subscription = Registration::new("shop", "s").signed(key);
        node.client().register(&subscription.subscribe("global"));
    }),
    ("admin", |node, key| {
        http::request_with(node.addresses.meta, "GET", "/api/access", &key.bearer());
    }),
    ("admin", |node, key| {
        let head = format!("Host: other.invalid\r\nConnection: close\r\n{}", key.bearer());
        http::exchange(node.addresses.meta, &format!("GET /api/access HTTP/1.1\r\n{head}\r\n"));
    }),
    ("admin", |node, key| {
        let (server, form) =
            (node.addresses.session, format!("secret={}:{}", key.name, key.secret));
        let request = format!(
            "POST /console/sign-in HTTP/1.1\r\nHost: {server}\r\nOrigin: http://{server}\r\nConnection: close\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        );
        http::exchange(server, &request);
    }),
];

#[test]
fn guesses_are_throttled_counted_and_logged_on_every_path() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    for (number, (protocol, guess)) in PATHS.into_iter().enumerate() {
        let name = Key::add(&node, &format!("key{number}"), ALL).name;
        let counts = || ["denied", "throttled"].map(|kind| refused(&node, protocol, kind));
        let before = counts();

        (0..GUESSES).for_each(|number| guess(&node, &wrong(&name, number)));

        let after = counts();
        assert!(after[0] > before[0] && after[1] > before[1], "path {number}: {after:?}");
    }
    let lines = || {
        let lines =
            node.logged("request refused (repeats from this address are counted, not logged)");
        let lines = lines.into_iter().map(|line| line.to_string());
        lines.filter(|line| line.contains("throttled")).count()
    };
    eventually("a refusal is logged for each protocol but Bolt", || lines() == 4);
}

#[test]
fn all_ports_and_cores_share_one_throttle() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    Key::add(&node, "orders", ALL);
    let protocols = ["v1", "nacos_http", "nacos_grpc", "bolt", "admin"];
    let throttled = || protocols.map(|it| refused(&node, it, "throttled")) != [0; 5];

    // No path gets more than the free attempts.
    for number in 0..2 * PATHS.len() {
        PATHS[number % PATHS.len()].1(&node, &wrong("orders", number));
    }

    assert!(throttled());
}

#[test]
fn a_guesser_locks_out_neither_an_established_client_nor_other_keys_at_its_address() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let [established, other] = ["established", "other"].map(|it| Key::add(&node, it, ALL));
    let status = |key: &Key| send(&node, key, "GET", "/v1/services/shop").status;
    assert_eq!(status(&established), 200);
    for number in 0..GUESSES {
        let expired = format!("{LIST}&accessToken=other:{number}:proof");
        assert_eq!(http::get(node.nacos(), &expired).status, 403);
    }

    assert!((0..GUESSES).any(|number| status(&wrong("established", number)) == 429));

    assert_eq!([status(&established), status(&other)], [200, 200]);
}

fn login_status(node: &Rollcall, key: &Key) -> u16 {
    let form = format!("username={}&password={}", key.name, key.secret);
    http::post_form(node.nacos(), "/nacos/v1/auth/login", &form).status
}

#[test]
fn a_block_does_not_show_whether_a_user_exists() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let paths: [fn(&Rollcall, &Key) -> u16; 3] = [
        login_status,
        |node, key| send(node, key, "GET", "/v1/services/shop").status,
        |node, key| {
            http::request_with(node.addresses.meta, "GET", "/api/access", &key.bearer()).status
        },
    ];
    for (number, status) in paths.into_iter().enumerate() {
        let names = ["user", "key", "nobody", "no-one"].map(|it| format!("{it}{number}"));
        add(&node, &user(&names[0], PASSWORD));
        Key::add(&node, &names[1], ALL);

        // A block of one name leaves the next one its free attempts.
        let free_attempts = names.map(|name| {
            // bcrypt reads only the start of a password, so the first eight are one guess.
            let long = (0..8).map(|guess| user(&name, &format!("{}{guess}", "x".repeat(80))));
            let guesses = long.chain((1..6).map(|guess| wrong(&name, guess)));
            let statuses = Vec::from_iter(guesses.map(|it| status(&node, &it)));
            assert!((6..GUESSES).any(|guess| status(&node, &wrong(&name, guess)) == 429), "{name}");
            statuses
        });

        assert!(!free_attempts[0].contains(&429), "path {number}: {free_attempts:?}");
        assert!(free_attempts.iter().all(|it| *it == free_attempts[0]), "{free_attempts:?}");
    }
}

#[test]
fn a_guess_with_other_whitespace_is_another_guess_for_every_name() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    add(&node, &user("user", PASSWORD));

    for name in ["user", "nobody"] {
        let mut guesses = (0..GUESSES).map(|it| user(name, &format!("wrong{}", "%20".repeat(it))));

        assert!(guesses.any(|it| login_status(&node, &it) == 429), "{name}");
    }
}

#[test]
fn a_blocked_login_before_its_key_is_told_to_wait_and_gets_no_useless_token() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    Key::add(&node, "anonymous", EVERYTHING);
    let users = [user("known", PASSWORD), user("late", PASSWORD)];
    early_token(&node, &users[0]);
    let block = |name| (0..GUESSES).any(|guess| login_status(&node, &wrong(name, guess)) == 429);

    assert!(block("known"));
    let of_known = users[0].log_in(&node).expect("its password is no further guess");
    assert!(block("late"));
    let mut of_late = None;
    eventually("the block ends", || {
        of_late = users[1].log_in(&node);
        of_late.is_some()
    });

    users.iter().for_each(|it| add(&node, it));
    run_access_ok(&node, &["remove-key", "anonymous"]);
    for token in of_late.into_iter().chain([of_known]) {
        eventually("the token stands for its key", || {
            http::get(node.nacos(), &format!("{LIST}&accessToken={token}")).status == 200
        });
    }
}

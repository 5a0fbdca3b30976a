//! A team that gets the id of a deleted namespace.

use rollcall_tests::access::Key;
use rollcall_tests::{Rollcall, eventually, http};
use serde_json::Value;

use super::{ADMIN_PASSWORD, Console, node_with_a_team};

const ENTRY: &str = "namespace=team&group=G&dataId=db";
const NACOS_ENTRY: &str = "tenant=team&namespaceId=team&group=G&groupName=G&dataId=db";
const NAMESPACE: &str =
    "/nacos/v1/console/namespaces?namespaceId=team&customNamespaceId=team&namespaceName=Team";

/// Sends `METHOD PATH` to the port of the path.
fn call(node: &Rollcall, user: &str, line: &str, body: &str) -> http::Reply {
    let (method, path) = line.split_once(' ').expect("a method");
    let port = if path.starts_with("/nacos") { node.nacos() } else { node.addresses.session };
    let password = if user == "ann" { "hush-1" } else { ADMIN_PASSWORD };
    let headers =
        format!("Authorization: Bearer {user}:{password}\r\nContent-Type: application/json\r\n");
    http::send(port, method, path, &headers, body)
}

#[track_caller]
fn change(node: &Rollcall, line: &str, content: &str) {
    let body =
        if content.is_empty() { String::new() } else { format!("{{\"content\":\"{content}\"}}") };
    let reply = call(node, "nacos", line, &body);
    assert_eq!(reply.status, 200, "{line}: {reply:?}");
}

/// A node on which `ann` has the namespace `team`, whose entry has had two contents.
fn node_with_history() -> (Rollcall, Console) {
    let (node, mut admin) = node_with_a_team();
    change(&node, &format!("POST {NAMESPACE}"), "");
    change(&node, "POST /nacos/v1/auth/permissions?role=shop&resource=team:*:*&action=rw", "");
    for content in ["former-1", "former-2"] {
        change(&node, &format!("POST /api/config/set?{ENTRY}"), content);
    }
    admin.change("namespaces", "id=other&name=Other");
    change(&node, "POST /api/config/set?namespace=other&dataId=kept", "kept");
    (node, admin)
}

/// The numbers of the versions that `ann` can list. No route returns anything of the first team.
#[track_caller]
fn visible_versions(node: &Rollcall) -> Vec<Value> {
    let ann = Console::sign_in(node, "ann", "hush-1").expect("a member");
    let get = |path: &str| call(node, "ann", &format!("GET {path}"), "");
    for id in 1..10 {
        for reply in [
            get(&format!("/api/config/version?{ENTRY}&version={id}")),
            get(&format!("/api/config/version?{ENTRY}")),
            get(&format!("/nacos/v1/cs/history?{NACOS_ENTRY}&nid={id}")),
            get(&format!("/nacos/v1/cs/history/previous?{NACOS_ENTRY}&id={id}")),
            get(&format!("/nacos/v3/admin/cs/history?{NACOS_ENTRY}&nid={id}")),
            ann.get(&format!("config/version?{ENTRY}&version={id}")),
            ann.get(&format!("config/rollback?{ENTRY}&version={id}")),
        ] {
            assert!(reply.status < 500 && !reply.body.contains("former"), "{reply:?}");
        }
    }
    let [of_entry, of_all] = [ENTRY, "limit=2"].map(|query| {
        let page = get(&format!("/api/config/history?{query}")).json();
        Vec::from_iter(
            page["versions"].as_array().expect("a list").iter().map(|it| it["version"].clone()),
        )
    });
    let nacos = get(&format!("/nacos/v1/cs/history?search=accurate&{NACOS_ENTRY}")).json();
    assert_eq!((&of_all, &nacos["totalCount"]), (&of_entry, &of_entry.len().into()));
    of_entry
}

#[test]
fn the_next_team_reads_only_its_own_history_and_no_draft_or_gray_version() {
    let (mut node, mut admin) = node_with_history();
    change(&node, &format!("POST /api/config/delete?{ENTRY}"), "");
    change(&node, &format!("POST /api/config/draft/propose?{ENTRY}"), "former-3");
    let gray = "/nacos/v1/cs/configs?tenant=team&group=G&dataId=db&content=former-4&tag=canary";
    change(&node, &format!("POST {gray}"), "");
    let instance = "/nacos/v1/ns/instance?namespaceId=team&serviceName=shop&ip=10.9.8.7&port=80";
    ["POST", "DELETE"].iter().for_each(|method| change(&node, &format!("{method} {instance}"), ""));
    let sees = |node: &Rollcall, path, text| {
        call(node, "ann", &format!("GET {path}"), "").body.contains(text)
    };
    let leftovers = [
        ("/api/history?instanceId=team", "10.9.8.7"),
        ("/api/configs?namespace=team", "canary"),
        ("/api/configs/drafts", "\"db\""),
        ("/api/config/history?deleted=true", "\"db\""),
    ];
    for (path, text) in leftovers {
        eventually(&format!("the first team sees {path}"), || sees(&node, path, text));
    }

    change(&node, &format!("DELETE {NAMESPACE}"), "");

    assert!(visible_versions(&node).is_empty());
    admin.change("namespaces", "id=team&name=Next");
    node.kill();
    node.restart();
    for (path, text) in leftovers {
        assert!(!sees(&node, path, text), "{path}");
    }
    for query in ["", "&version=1", "&version=4"] {
        assert_eq!(
            call(&node, "ann", &format!("POST /api/config/rollback?{ENTRY}{query}"), "").status,
            404
        );
    }
    change(&node, &format!("POST /api/config/set?{ENTRY}"), "next");
    change(&node, &format!("POST /api/config/delete?{ENTRY}"), "");
    assert_eq!(visible_versions(&node).len(), 2);
    assert!(call(&node, "nacos", "GET /api/config/history", "").body.contains("kept"));
}

#[test]
fn entries_that_are_deleted_after_their_namespace_leave_no_history() {
    let (node, _) = node_with_history();

    change(&node, &format!("DELETE {NAMESPACE}"), "");
    change(&node, &format!("POST /api/config/set?{ENTRY}"), "former-3");
    change(&node, &format!("POST /api/config/delete?{ENTRY}"), "");

    assert!(visible_versions(&node).is_empty());
    change(&node, &format!("POST /api/config/set?{ENTRY}"), "between");
    assert_eq!(visible_versions(&node).len(), 1);
    change(&node, &format!("POST {NAMESPACE}"), "");
    assert!(visible_versions(&node).is_empty());
}

#[test]
fn an_operator_who_deletes_a_namespace_takes_no_history_and_no_draft_from_an_administrator() {
    let (node, _) = node_with_history();
    let operator = Key::add(&node, "operator", &["--may=operate"]);
    let delete = |id: &str| {
        let path = format!("/nacos/v1/console/namespaces?namespaceId={id}");
        http::request_with(node.nacos(), "DELETE", &path, &operator.bearer()).status
    };
    change(&node, "POST /api/config/draft/propose?namespace=other&dataId=db", "two");
    let count = |user, path: &str, list: &str| {
        call(&node, user, &format!("GET {path}"), "").json()[list].as_array().expect("a list").len()
    };

    assert_eq!(["team", "other"].map(delete), [200, 403]);

    assert_eq!(count("ann", &format!("/api/config/history?{ENTRY}"), "versions"), 0);
    assert_eq!(count("nacos", &format!("/api/config/history?{ENTRY}"), "versions"), 2);
    assert_eq!(count("nacos", "/api/configs/drafts", "drafts"), 1);
    change(&node, &format!("POST /api/config/rollback?{ENTRY}"), "");
}

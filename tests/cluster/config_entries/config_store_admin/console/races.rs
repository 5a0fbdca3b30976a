//! Imports and rollbacks beside other writers.

use std::sync::Barrier;
use std::thread;

use rollcall_tests::Cluster;
use serde_json::{Value, json};

use super::*;

/// More than one batch.
const ENTRIES: usize = 300;

/// Runs `work` on all nodes at the same moment.
fn together<T: Send>(nodes: &[Rollcall], work: impl Fn(Addresses) -> T + Sync) -> Vec<T> {
    let (gate, work) = (&Barrier::new(nodes.len()), &work);
    thread::scope(|scope| {
        let threads = nodes.iter().map(|node| {
            let addresses = Addresses { admin: node.addresses.meta, nacos: node.nacos() };
            scope.spawn(move || {
                gate.wait();
                work(addresses)
            })
        });
        Vec::from_iter(threads).into_iter().map(|it| it.join().expect("no panic")).collect()
    })
}

#[derive(Clone, Copy)]
struct Addresses {
    admin: std::net::SocketAddr,
    nacos: std::net::SocketAddr,
}

#[test]
fn of_simultaneous_imports_only_one_reports_that_it_has_created_an_entry() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let names: Vec<_> = (0..ENTRIES).map(|number| format!("G/{number}")).collect();
    let zip = zipped(&Vec::from_iter(names.iter().map(|it| (it.as_str(), &b"1"[..]))));

    for policy in ["abort", "skip", "overwrite"] {
        let record = |number: usize| json!({"namespace": policy, "dataId": number.to_string(), "content": "1"});
        let body = json!({"configs": Value::from_iter((0..ENTRIES).map(record))}).to_string();
        let path = format!("/api/configs/import?onConflict={policy}");

        let reports = together(&nodes, |at| http::post(at.admin, &path, &body).json());

        let actions = reports.iter().flat_map(|it| it["data"]["actions"].as_array().expect(policy));
        let count = |action: &str| actions.clone().filter(|it| *it == action).count();
        assert_eq!(["create", "unchanged"].map(count), [ENTRIES, (nodes.len() - 1) * ENTRIES]);
    }
    for policy in ["ABORT", "SKIP"] {
        let query = format!("namespace={policy}&policy={policy}");

        let reports =
            together(&nodes, |at| config_store::import(at.nacos, &query, "", &zip).json());

        let created = reports.iter().map(|it| it["data"]["succCount"].as_u64().expect(policy));
        let query = format!(
            "{}?search=blur&dataId=&group=&pageNo=1&pageSize=1&tenant={policy}",
            config_store::V1
        );
        let created: u64 = created.sum();
        eventually(policy, || http::get(nodes[0].nacos(), &query).json()["totalCount"] == created);
    }
}

#[test]
fn a_rollback_in_the_console_keeps_an_attribute_that_it_has_not_shown() {
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    admin.succeeds("config set a 1", b"");
    admin.succeeds("config set a 2", b"");
    let action = || {
        let page = admin.opens("/console/config/rollback?dataId=a&version=1").body;
        let (_, rest) = page.split_once("action=\"/console/config/rollback").expect(&page);
        let (query, _) = rest.split_once('"').expect("a quote");
        format!("/console/config/rollback{}", query.replace("&amp;", "&"))
    };
    let outdated = action();

    admin.succeeds("config set a 2 --description theirs", b"");

    assert_page(&admin.submits(&outdated, "", &[]), 409, "changed meanwhile");
    assert_eq!(admin.json("config get a --json")["description"], "theirs");
    assert_page(&admin.submits(&action(), "", &[]), 303, "");
    assert_eq!(admin.succeeds("config get a", b""), "1");
}

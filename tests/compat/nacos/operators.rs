//! The Nacos operator APIs, with third-party clients.

use rollcall_tests::{ClientKind, Rollcall, SimClient, eventually, http};

use super::{NEWEST, node};

/// A client that reconnects when asked to, and one that does not understand the request.
const MOVED: [ClientKind; 2] = [NEWEST, ClientKind::NacosPython];

/// Sends a request to the Nacos port and follows the redirect to the admin port.
fn ask(node: &Rollcall, method: &str, path: &str) -> http::Reply {
    let reply = http::request(node.nacos(), method, path, None);
    if reply.status != 307 {
        return reply;
    }
    let mut headers = reply.headers.iter();
    let (_, to) = headers.find(|(name, _)| name == "location").expect("a Location header");
    let (at, _) = to["http://".len()..].split_once('/').expect("a path");
    assert_eq!(at, node.addresses.session.to_string());
    http::request(node.addresses.session, method, path, None)
}

#[test]
fn operators_list_and_reconnect_clients_and_no_list_shrinks() {
    let node = node(2);
    let clients = MOVED.map(|kind| SimClient::connected_to(kind, &node));
    let mut clients: Vec<_> = clients.into();
    let mut observer = SimClient::connected_to(NEWEST, &node);
    observer.subscribe("sees", "shop", "");
    let all = ["10.0.0.1:80", "10.0.0.2:80"];
    for (client, instance) in clients.iter_mut().zip(all) {
        client.publish("serves", "shop", &[instance.into()]);
    }
    observer.lists_until_strings("sees", &all);
    let publishers = || {
        let path = "/nacos/v2/ns/client/service/publisher/list?serviceName=shop";
        let publishers = ask(&node, "GET", path).json()["data"].take();
        let publishers = publishers.as_array().expect("a list").clone();
        publishers.into_iter().map(|mut it| it["clientId"].take())
    };
    let before: Vec<_> = publishers().collect();
    assert_eq!(before.len(), 2);
    let current = ask(&node, "GET", "/nacos/v2/core/loader/current").json();
    let known = current.as_object().expect("an object").values();
    let known: Vec<_> = known.map(|it| &it["metaInfo"]["version"]).collect();
    assert!(known.len() >= 3 && known.iter().all(|it| it.is_string()), "{current}");

    for client in &before {
        let client = client.as_str().expect("a name");
        let published = format!("/nacos/v3/admin/ns/client/publish/list?clientId={client}");
        assert_eq!(ask(&node, "GET", &published).json()["data"][0]["serviceName"], "shop");
        let entry = ask(&node, "GET", &published).json()["data"][0].take();
        assert_eq!(
            [&entry["namespaceId"], &entry["publisherInfo"]["clusterName"]],
            ["public", "DEFAULT"]
        );
        let to = node.nacos();
        let away = format!(
            "/nacos/v2/core/loader/reloadClient?connectionId={client}&redirectAddress={to}"
        );
        assert_eq!(ask(&node, "GET", &away).body, "success");
    }

    // The id of a closed connection loses its timestamp, so only the address identifies it.
    let address = |id: &serde_json::Value| Some(id.as_str()?.split_once('_')?.1.to_owned());
    let before: Vec<_> = before.iter().map(address).collect();
    eventually("both clients reconnect", || {
        publishers().len() == 2 && publishers().all(|client| !before.contains(&address(&client)))
    });
    let seen = observer.peek("sees");
    assert_eq!(seen["DEFAULT"].len(), 2);
    clients[0].republish("serves", &["10.0.0.1:81".into()]);
    // The instances of the old connection are removed unless the new one takes them over.
    let seen = observer.lists_until_strings("sees", &["10.0.0.1:81", "10.0.0.2:80"]);
    assert!(seen.iter().all(|list| list.strings().len() >= 2), "{seen:?}");
}

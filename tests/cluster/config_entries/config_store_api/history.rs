//! The history API of Nacos.

use super::*;

#[test]
fn a_record_has_the_replaced_content_and_belongs_to_one_entry() {
    let api = Api::start(Options::cores(2));
    let get = |path: &str, more: &str| api.send("GET", &format!("/nacos/{path}"), "a", "", more);
    api.send("POST", V1, "a", "", "content=a%3D1&type=yaml&config_tags=x");
    assert_eq!(get("v1/cs/history/previous", "id=1").body, "");
    config_store::publish(&api.node, "a", "bad");
    assert_eq!(get("v1/cs/history/previous", "id=1").json()["md5"], MD5);
    api.send("DELETE", V1, "a", "", "");
    config_store::publish(&api.node, "other", "hunter2");

    let page = get("v1/cs/history", "search=accurate").json();

    assert_eq!(page["totalCount"], 3);
    let nid =
        |index: usize| format!("nid={}", page["pageItems"][index]["id"].as_str().expect("an id"));
    for (index, expected) in [["D", "bad"], ["U", "a=1"], ["I", "a=1"]].into_iter().enumerate() {
        let later = ["v2", "v3/admin", "v3/console"]
            .map(|it| get(&format!("{it}/cs/history"), &nid(index)).json()["data"].take());
        for record in later.into_iter().chain([get("v1/cs/history", &nid(index)).json()]) {
            assert_eq!([&record["opType"], &record["content"]], expected);
            assert_eq!(record["srcIp"], "127.0.0.1");
        }
    }
    let sides = get("v2/cs/history/detail", &nid(1)).json()["data"].take();
    assert_eq!([&sides["originalContent"], &sides["updatedContent"]], ["a=1", "bad"]);
    let attributes = serde_json::from_str(sides["originalExtInfo"].as_str().expect("text"));
    assert_eq!(attributes.ok(), Some(json!({"type": "yaml", "config_tags": "x"})));
    let last = get("v3/admin/cs/history/list", "pageNo=2&pageSize=2").json()["data"].take();
    assert_eq!(
        (&last["pagesAvailable"], &last["pageItems"][0]["opType"]),
        (&json!(2), &json!("I"))
    );
    let of_other = sides["id"].as_u64().expect("an id") + 2;
    for id in [0, of_other, u64::MAX] {
        assert_eq!(codes(&get("v2/cs/history", &format!("nid={id}"))), (404, json!(20_004)));
    }
    assert_eq!(codes(&get("v2/cs/history", "")), (400, json!(10_000)));
}

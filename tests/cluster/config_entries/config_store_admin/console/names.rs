//! The other names of the default namespace.

use super::*;

fn start_with_nacos() -> Rollcall {
    Rollcall::with(Options::cores(1).with_nacos().set("admin.token", TOKEN))
}

fn read_as_client(node: &Rollcall, tenant: &str, data_id: &str) -> String {
    let path = format!("{}?group=G&dataId={data_id}&tenant={tenant}", config_store::V1);
    http::get(node.nacos(), &path).body
}

#[test]
fn no_route_creates_a_namespace_that_clients_take_for_the_default_one() {
    let node = start_with_nacos();
    let admin = Operator::of(&node).with(TOKEN);

    for id in ["Public", "null", "NULL", "DEFAULT_INSTANCE_ID"] {
        let reply = admin.submits(NAMESPACES, &format!("name=Unwanted&id={id}"), &[]);
        assert_page(&reply, 409, "the default namespace");
        for path in [
            "v1/console/namespaces?customNamespaceId",
            "v2/console/namespace?namespaceId",
            "v3/admin/core/namespace?namespaceId",
        ] {
            let path = format!("/nacos/{path}={id}&namespaceName=Unwanted");
            let reply = http::post_form(node.nacos(), &path, "");
            assert!(
                reply.body.contains("the default namespace") || reply.body == "false",
                "{path}: {reply:?}"
            );
        }
        let dump = format!(
            "INSERT INTO tenant_info (tenant_id, tenant_name) VALUES ('{id}', 'Unwanted');"
        );
        admin.warns(
            "config import INPUT",
            &[dump.as_bytes(), DUMP].concat(),
            "the default namespace",
        );
        let body = format!(r#"{{"configs":[],"namespaces":{{"{id}":{{"name":"Unwanted"}}}}}}"#);
        let report = admin.posts("/api/configs/import", &body).json();
        assert!(
            report["success"] == true && report["data"]["createdNamespaces"].is_null(),
            "{report}"
        );
    }

    assert!(!admin.opens(NAMESPACES).body.contains("Unwanted"));
}

#[test]
fn operators_mean_the_same_namespace_as_clients() {
    let node = start_with_nacos();
    let admin = Operator::of(&node).with(TOKEN);
    let dump = b"INSERT INTO config_info (data_id, group_id, tenant_id, content) VALUES ('dump', 'G', 'NULL', '1');";

    admin.succeeds("config set set 1 --group G --namespace Public", b"");
    let report =
        admin.succeeds("config import INPUT --namespace null", &zipped(&[("G/zip", b"1")]));
    admin.confirms(IMPORT, "", &[("a.sql", dump)]);
    admin.confirms(IMPORT, "group=G&namespace=PUBLIC", &[("file", b"1")]);
    admin.succeeds("config set copy 1 --group G --namespace dev", b"");
    admin.confirms(COPY, "entry=dev/G/copy&namespace=null", &[]);
    admin.submits("/console/config/edit", "namespace=Null&group=G&dataId=edit&content=1", &[]);

    assert_eq!(report, "Imported into namespace public: 1 created\n");
    let names = ["copy", "dump", "edit", "file", "set", "zip"].map(|it| format!("G/{it}"));
    for id in ["public", "Public", "null"] {
        assert_eq!(admin.names(&format!("--namespace {id}")), names, "{id}");
        assert_eq!(read_as_client(&node, id, "dump"), "1", "{id}");
    }
}

#[test]
fn the_entries_of_an_earlier_namespace_with_such_a_name_stay_reachable() {
    let node = start_with_nacos();
    let admin = Operator::of(&node).with(TOKEN);
    let backup = br#"{"values":[],"clientsOff":[],"configs":[
        {"namespace":"Public","group":"G","dataId":"a","createdMs":1,"modifiedMs":1,"content":"own"},
        {"namespace":"public","group":"G","dataId":"a","createdMs":1,"modifiedMs":1,"content":"default"}]}"#;
    let run =
        |line: &str| admin.succeeds(&format!("config {line} --group G --namespace Public"), b"");

    admin.succeeds("restore INPUT", backup);
    admin.succeeds("config import INPUT --namespace Public", &zipped(&[("G/b", b"1")]));

    assert_eq!([run("get a"), read_as_client(&node, "Public", "a")], ["own", "own"]);
    assert_eq!(admin.names("--namespace public"), ["G/a"]);
    for line in ["delete b", "delete a"] {
        run(line);
    }
    admin.run("config delete a --group G --namespace Public", b"");
    admin.submits("/console/config/delete?namespace=Public&group=G&dataId=a", "", &[]);
    run("rollback a");
    assert_eq!(["Public", "public"].map(|it| read_as_client(&node, it, "a")), ["own", "default"]);
}

#[test]
fn a_key_for_a_few_entries_neither_splits_off_an_alias_nor_confirms_a_guess() {
    let node = start_with_nacos();
    let admin = Operator::of(&node).with(TOKEN);
    admin.succeeds("config set orders secret --group G", b"");
    let md5 = admin.json("config get orders --group G --json")["md5"].take();
    let key = add_key(admin, "narrow", "--write-config orders*");
    let entry = r#"{"namespace":"null","group":"G","dataId":"orders.x","createdMs":1,"modifiedMs":1,"content":"1"}"#;

    let imported =
        admin.with(&key).posts("/api/configs/import", &format!(r#"{{"configs":[{entry}]}}"#));

    assert_eq!(imported.status, 200, "{imported:?}");
    assert_eq!(admin.names("--namespace null"), ["G/orders", "G/orders.x"]);
    let right = md5.as_str().expect("an MD5");
    for (guess, status) in [(right, 403), (&"0".repeat(right.len()), 403), ("", 200)] {
        let path =
            format!("{}?group=G&dataId=orders&content=secret&casMd5={guess}", config_store::V1);
        let reply = http::request_with(
            node.nacos(),
            "POST",
            &path,
            &format!("Authorization: Bearer {key}\r\n"),
        );
        assert_eq!(reply.status, status, "{reply:?}");
    }
}

//! The permissions and errors of the console's imports, copies, exports and namespaces.

mod daily;
mod drafts;
mod members;
mod names;
mod proposers;
mod races;
mod uploads;

use rollcall_tests::http::{self, Reply};
use rollcall_tests::{Options, Rollcall, config_store, eventually};

use super::permissions::{TOKEN, add_key};
use super::{AWKWARD, Operator, zipped};

const IMPORT: &str = "/console/configs/import";
const COPY: &str = "/console/configs/copy";
const NAMESPACES: &str = "/console/namespaces";
const DUMP: &[u8] = b"INSERT INTO config_info (data_id, group_id, tenant_id, content) VALUES ('d', 'G', 'dev', '1');
    INSERT INTO tenant_info (kp, tenant_id, tenant_name) VALUES ('1', 'dev', 'Development');";

type Files<'a> = &'a [(&'a str, &'a [u8])];

impl Operator<'_> {
    fn browser_headers(self) -> String {
        let bearer = self.token.map(|it| format!("Authorization: Bearer {it}\r\n"));
        format!("Origin: http://{}\r\n{}", self.node.addresses.meta, bearer.unwrap_or_default())
    }

    fn opens(self, path: &str) -> Reply {
        http::request_with(self.node.addresses.meta, "GET", path, &self.browser_headers())
    }

    fn submits(self, path: &str, fields: &str, files: Files<'_>) -> Reply {
        let (server, headers) = (self.node.addresses.meta, self.browser_headers());
        if path.starts_with(IMPORT) {
            return config_store::upload(server, path, &headers, fields, files);
        }
        let headers = headers + "Content-Type: application/x-www-form-urlencoded\r\n";
        http::send(server, "POST", path, &headers, fields)
    }

    pub(super) fn posts(self, path: &str, json: &str) -> Reply {
        let headers = self.browser_headers() + "Content-Type: application/json\r\n";
        http::send(self.node.addresses.meta, "POST", path, &headers, json)
    }

    pub(super) fn previews(self, path: &str, fields: &str, files: Files<'_>) -> Reply {
        self.submits(&format!("{path}/preview"), fields, files)
    }

    /// The fields with the checksum of their preview.
    #[track_caller]
    fn reviewed(self, path: &str, fields: &str, files: Files<'_>) -> String {
        let page = self.previews(path, fields, files).body;
        let (_, rest) = page.split_once("name=\"reviewed\" value=\"").expect(&page);
        format!("{fields}&reviewed={}", &rest[..16])
    }

    #[track_caller]
    pub(super) fn confirms(self, path: &str, fields: &str, files: Files<'_>) {
        assert_page(&self.submits(path, &self.reviewed(path, fields, files), files), 303, "");
    }
}

#[track_caller]
fn assert_page(reply: &Reply, status: u16, text: &str) {
    assert!(reply.status == status && reply.body.contains(text), "{status} {text}: {reply:?}");
}

pub(super) fn start() -> Rollcall {
    Rollcall::with(Options::cores(1).set("admin.token", TOKEN))
}

#[test]
fn an_import_stores_only_what_was_previewed() {
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    admin.succeeds("config set a old --group G", b"");
    let zip = zipped(&[("G/a", b"hunter2"), ("G/b", b"1"), ("G/c", b"\xff")]);
    let files: Files<'_> = &[("export.zip", &zip)];
    let broken = [DUMP, b"\nINSERT INTO config_info (data_id) VALUES ('hunter2"].concat();
    for (fields, files, status, text) in [
        ("", &[][..], 400, "choose the files"),
        ("", &[("a.yml", &b"1"[..])], 400, "group"),
        ("", &[("export.zip", &zip[..40])], 400, "export.zip"),
        ("", &[("export.zip", &zip[..]), ("a.sql", &broken[..])], 400, "a.sql: line 3"),
        ("namespace=a b", files, 400, "namespace"),
        ("onConflict=merge", files, 400, "onConflict"),
        ("onConflict=skip", files, 409, "some entries are invalid"),
        ("skipInvalid=true", files, 409, "exist and differ"),
    ] {
        assert_page(&admin.submits(IMPORT, fields, files), status, text);
    }
    let fields = admin.reviewed(IMPORT, "onConflict=overwrite&skipInvalid=true", files);
    assert_page(&admin.submits(IMPORT, &fields.replace("true", "false"), files), 409, "invalid");
    let other = zipped(&[("G/a", b"other"), ("G/b", b"1")]);
    assert_page(
        &admin.submits(IMPORT, &fields, &[("export.zip", &other)]),
        409,
        "since the preview",
    );
    admin.succeeds("config set a theirs --group G", b"");
    assert_page(&admin.submits(IMPORT, &fields, files), 409, "since the preview");
    assert_eq!(admin.names(""), ["G/a"]);

    for (policy, content) in [("skip", "theirs"), ("overwrite", "hunter2")] {
        admin.confirms(IMPORT, &format!("onConflict={policy}&skipInvalid=true"), files);
        assert_eq!(admin.succeeds("config get a --group G", b""), content);
    }

    assert!(admin.succeeds("config history b --group G", b"").contains("console"));
    let is_audited = |line: &String| {
        line.contains(IMPORT) && line.contains("public/G/b") && line.contains("\"applied\":true")
    };
    eventually("the import is logged", || node.log().iter().any(is_audited));
    assert!(!node.log().concat().contains("hunter2"));
}

#[test]
fn imports_copies_and_exports_need_the_permissions_of_the_commands() {
    let node = start();
    let (nobody, admin) = (Operator::of(&node), Operator::of(&node).with(TOKEN));
    admin.succeeds("config set secret hunter2 --group G --namespace dev", b"");
    admin.succeeds(
        "config set shop --group G --namespace dev --type yaml --app cart",
        AWKWARD.as_bytes(),
    );
    let operates = add_key(admin, "operates", "--may operate");
    let shop = add_key(admin, "shop", "--may read --read-config shop --write-config *#@#dev");
    let (operates, shop) = (admin.with(&operates), admin.with(&shop));
    let download = "/console/configs/download?namespace=dev";
    for user in [nobody, operates] {
        for path in [IMPORT, COPY] {
            assert_page(&user.previews(path, "", &[]), 403, "");
            assert_page(&user.submits(path, "", &[]), 403, "");
        }
        assert_page(&user.opens(download), 303, "");
    }

    let files: Files<'_> = &[("secret", b"mine")];
    assert_page(&shop.submits(IMPORT, "group=G", files), 403, "the permission to write");
    let diffs = [admin, shop].map(|it| it.previews(IMPORT, "group=G&namespace=dev", files));
    assert_eq!(
        diffs.map(|it| (it.status, it.body.contains("hunter2"))),
        [(200, true), (200, false)]
    );
    for (fields, status, text) in [
        (
            "entry=dev/G/shop&entry=dev/G/secret&namespace=dev&group=H",
            403,
            "the permission to read",
        ),
        ("entry=dev/G/shop&namespace=prod", 403, "the permission to write"),
        ("entry=dev/H/shop&namespace=dev", 404, "no config entry"),
        ("entry=dev/G/shop&namespace=", 400, "namespace is missing"),
        ("entry=shop&namespace=dev", 400, "select the entries"),
    ] {
        assert_page(&shop.submits(COPY, fields, &[]), status, text);
    }
    shop.confirms(COPY, "entry=dev/G/shop&namespace=dev&group=H", &[]);
    let both = "entry=dev/G/shop&entry=dev/H/shop&namespace=dev&group=I";
    assert_page(&shop.previews(COPY, both, &[]), 400, "repeated");

    assert_page(&shop.opens("/console/configs/export?namespace=dev"), 200, "may not read them: 1");
    assert_page(&shop.opens("/console/configs/download"), 404, "no entry to export");
    let zip = config_store::download(node.addresses.meta, download, &shop.browser_headers());
    admin.succeeds("config import INPUT --namespace prod", &zip);
    assert_eq!(admin.names("--namespace prod"), ["G/shop", "H/shop"]);
    let copy = admin.json("config get shop --group H --namespace prod --json");
    assert_eq!([&copy["content"], &copy["type"], &copy["app"]], [AWKWARD, "yaml", "cart"]);
}

#[test]
fn a_namespace_is_created_once_and_only_with_the_permission() {
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    let writer = add_key(admin, "writer", "--may read --write-config d");
    let (writer, dump) = (admin.with(&writer), &[("nacos.sql", DUMP)]);
    for user in [Operator::of(&node), writer] {
        assert_page(&user.submits(NAMESPACES, "name=Development&id=dev", &[]), 403, "");
    }
    assert_page(&writer.previews(IMPORT, "", dump), 200, "no display name");
    writer.confirms(IMPORT, "", dump);
    assert!(!writer.opens(NAMESPACES).body.contains("Development"));

    admin.confirms(IMPORT, "", dump);
    for (fields, status, text) in [
        ("name=Other&id=dev", 409, "already exists"),
        ("name=Other&id=public", 409, "already exists"),
        ("name=Other&id=a/b", 400, "invalid namespace id"),
        ("id=test", 400, "invalid namespace name"),
        ("name=<Random>", 303, ""),
    ] {
        assert_page(&admin.submits(NAMESPACES, fields, &[]), status, text);
    }

    let page = writer.opens(NAMESPACES).body;
    assert_eq!(
        ["Development", "&lt;Random&gt;", "Other"].map(|it| page.contains(it)),
        [true, true, false]
    );
}

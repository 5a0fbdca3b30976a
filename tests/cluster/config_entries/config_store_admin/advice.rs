//! What the command and the console say about dumps and exports that are not as expected.

use super::console::start;
use super::permissions::TOKEN;
use super::{Operator, zipped};

const ROW: &str = "INSERT INTO config_info (data_id, group_id, content) VALUES ('a', 'G', '1');\n";
const SAVE_MODE: &str = "/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='' */;\n";

impl Operator<'_> {
    fn preview_of(self, name: &str, bytes: &[u8]) -> String {
        self.previews("/console/configs/import", "", &[(name, bytes)]).body
    }
}

#[test]
fn the_refusal_of_a_dump_names_its_cause_under_any_file_name() {
    let node = start();
    let operator = Operator::of(&node).with(TOKEN);
    let warned = format!("mysqldump: [Warning] Using a password on the command line\n{ROW}");
    let plain = r"INSERT INTO config_info (content, md5) VALUES ('\d', 'db67067ff09aa53777934fc90dd388b8');";
    let tar = |name: &str| format!("{name:\0<257}ustar").into_bytes();

    for (bytes, why) in [
        (warned.into_bytes(), "password warning"),
        (plain.into(), "NO_BACKSLASH_ESCAPES"),
        (b"--\n-- PostgreSQL database dump\n".into(), "pg_dump --column-inserts"),
        (b"PGDMP\x01\x0e\0\x04".into(), "pg_dump --column-inserts"),
        (tar("toc.dat"), "pg_dump --column-inserts"),
        (tar("nacos.sql"), "packed with tar; unpack"),
        (b"\x1f\x8b\x08".into(), "packed with gzip; unpack"),
        (b"\xfd7zXZ\0".into(), "packed with xz; unpack"),
        (zipped(&[("nacos.sql", ROW.as_bytes())]), "unpack the zip file"),
        (zipped(&[("backup/nacos.sql", ROW.as_bytes())]), "unpack the zip file"),
    ] {
        operator.fails("config import INPUT", &bytes, 64, &[why]);
        for name in ["nacos.sql", "nacos.bak"] {
            let page = operator.preview_of(name, &bytes);
            assert!(page.contains(why) && !page.contains("as one entry"), "{why}: {page}");
        }
    }
    assert_eq!(operator.names(""), [""; 0]);
}

#[test]
fn only_a_dump_without_its_end_is_reported_as_incomplete() {
    let node = start();
    let operator = Operator::of(&node).with(TOKEN);
    let aborted = format!("{SAVE_MODE}{ROW}");
    let whole = format!("{aborted}/*!40101 SET SQL_MODE=IFNULL(@OLD_SQL_MODE, '') */;\n");

    let output = operator.run("config import INPUT", whole.as_bytes());

    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    assert_eq!(operator.names(""), ["G/a"]);
    let other = aborted.replace("'a'", "'b'");
    operator.fails("config import INPUT", other.as_bytes(), 64, &["has no end", "--skip-invalid"]);
    assert_eq!(operator.names(""), ["G/a"]);
    operator.warns("config import INPUT --skip-invalid", other.as_bytes(), "may be incomplete");
    assert_eq!(operator.names(""), ["G/a", "G/b"]);
    let pages = [whole, aborted].map(|it| operator.preview_of("nacos.sql", it.as_bytes()));
    assert_eq!(pages.map(|it| it.contains("may be incomplete")), [false, true]);
}

#[test]
fn an_export_without_metadata_is_not_sent_to_the_default_group() {
    let node = start();
    let operator = Operator::of(&node).with(TOKEN);
    let usual = zipped(&[("SHOP_GROUP/a.yml", b"a: 1"), ("shop/query", b"SELECT 1")]);
    let unusual = zipped(&[("shop/a.yml", b"a: 1")]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    for name in ["x/PAY_GROUP", "y/pay", "nacos_config_export_1/pay"] {
        let folder = directory.path().join(name);
        std::fs::create_dir_all(&folder).expect("a new folder");
        std::fs::write(folder.join("b"), "1").expect("a writable file");
    }
    let import = |folder: &str| format!("config import {}/{folder}", directory.path().display());

    let folders = ["x", "x/PAY_GROUP", "nacos_config_export_1"].map(import);
    for line in folders.iter().map(String::as_str).chain(["config import INPUT"]) {
        let output = operator.run(line, &usual);
        assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
    }

    let mut names = operator.names("");
    names.sort();
    assert_eq!(names, ["PAY_GROUP/b", "SHOP_GROUP/a.yml", "pay/b", "shop/query"]);
    operator.fails(&import("y"), b"", 64, &["for an export, import the zip file", "--group NAME"]);
    operator.warns("config import INPUT --dry-run", &unusual, "which is right for an export");
    operator.warns("config import INPUT --dry-run --group G", &usual, "omit --group");
    for (name, zip) in [("a.zip", &usual), ("nacos_config_export_1.zip", &unusual)] {
        let page = operator.preview_of(name, zip);
        assert!(page.contains("a.yml") && !page.contains("--group"), "{page}");
    }
}

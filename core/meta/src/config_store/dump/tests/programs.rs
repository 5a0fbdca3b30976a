//! What dump programs write: whole, aborted, with their messages, and for other databases.

use md5::{Digest, Md5};
use rollcall_protocol::message::ToMessage;

use super::{INSERT, outcome, read};

const SAVE_MODE: &str =
    "/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */;\n";
const RESTORE_MODE: &str = "/*!40101 SET SQL_MODE=@OLD_SQL_MODE */;\n";
const HEIDI_END: &str = "/*!40103 SET TIME_ZONE=IFNULL(@OLD_TIME_ZONE, 'system') */;\r
/*!40101 SET SQL_MODE=IFNULL(@OLD_SQL_MODE, '') */;\r
/*!40014 SET FOREIGN_KEY_CHECKS=IF(@OLD_FOREIGN_KEY_CHECKS IS NULL, 1, @OLD_FOREIGN_KEY_CHECKS) */;\r
/*!40111 SET SQL_NOTES=IFNULL(@OLD_SQL_NOTES, 1) */;\r\n";
const HEADER: &str = "-- MySQL dump 10.13  Distrib 8.0.36, for Linux (x86_64)\n";
const TRAILER: &str = "-- Dump completed on 2026-01-01 12:00:00\n";
const NAVICAT: &str = "/*\r\n Navicat Premium Data Transfer\r\n*/\r\n";
const ROWS: &str = "$I ('a', 'G', '1'),('b', 'G', '2');\nINSERT INTO users VALUES (1),(2);\n";

/// The warnings, or else the error.
fn remarks(script: &str) -> String {
    match read(&mut script.replace("$I", INSERT).as_bytes(), &mut |_| true) {
        Ok(dump) => {
            dump.warnings.iter().map(|it| format!("warning: {}\n", it.to_message())).collect()
        }
        Err(error) => format!("error: {}", error.to_message()),
    }
}

/// A row whose `md5` is that of `meant`.
fn row(literal: &str, meant: &str) -> String {
    let md5 = u128::from_be_bytes(Md5::digest(meant).into());
    format!(
        "INSERT INTO config_info (data_id, content, md5) VALUES ('a', {literal}, '{md5:032x}');"
    )
}

#[test]
fn heidisql_restores_the_saved_mode_or_else_the_default() {
    let plain = "SET sql_mode = 'NO_BACKSLASH_ESCAPES';";
    for (before, content) in [
        (SAVE_MODE.to_owned(), "\n"),
        (plain.to_owned(), "\n"),
        (format!("{plain} SET @OLD_SQL_MODE = NULL;"), "\n"),
        (format!("{plain} {SAVE_MODE}"), r"\n"),
    ] {
        let script = format!(r"{before}{HEIDI_END}$I ('a', 'G', '\n');");

        assert_eq!(outcome(&script), format!("a={content}"), "{before}");
    }
}

#[test]
fn a_dump_that_is_cut_anywhere_in_its_rows_is_reported() {
    let charset = "/*!40101 SET @OLD_CHARACTER_SET_CLIENT=@@CHARACTER_SET_CLIENT */;\n";
    let checks = format!("{NAVICAT}SET NAMES utf8mb4;\r\nSET FOREIGN_KEY_CHECKS = 0;\r\n");
    for (beginning, end) in [
        (&*format!("{HEADER}{SAVE_MODE}"), &*format!("{RESTORE_MODE}{TRAILER}")),
        ("-- MariaDB dump 10.19  Distrib 10.11.6-MariaDB\n", "-- Dump completed\n"),
        (SAVE_MODE, RESTORE_MODE),
        (&format!("{charset}{SAVE_MODE}"), HEIDI_END),
        (charset, "/*!40101 SET CHARACTER_SET_CLIENT=@OLD_CHARACTER_SET_CLIENT */;"),
        (&checks, "SET FOREIGN_KEY_CHECKS = 1;"),
        ("LOCK TABLES `config_info` WRITE;\n", "UNLOCK TABLES;"),
    ] {
        let rows = ROWS.replace("$I", INSERT);
        assert_eq!(remarks(&format!("{beginning}{rows}{end}")), "");
        for length in 0..=rows.len() {
            let cut = format!("{beginning}{}", &rows[..length]);

            assert!(remarks(&cut).contains("may be incomplete"), "{cut}: {}", remarks(&cut));
        }
    }
}

#[test]
fn a_whole_dump_does_not_hide_an_aborted_one_before_it() {
    let joined = format!("{HEADER}{ROWS}{HEADER}{TRAILER}");

    assert!(remarks(&joined).starts_with("warning: line 1: the dump that begins here has no end"));
}

#[test]
fn a_script_without_markers_is_incomplete_only_within_a_statement() {
    let old_navicat = format!("{NAVICAT}SET FOREIGN_KEY_CHECKS=0;\n");
    for beginning in ["", "SET FOREIGN_KEY_CHECKS = 0;\n", &old_navicat, "USE nacos\n"] {
        assert_eq!(remarks(&format!("{beginning}{ROWS}")), "", "{beginning}");
    }
    for last in ["$I ('c', 'G', '3')", "INSERT INTO users VALUES (3),\n", "DROP TABLE IF EX"] {
        let remarks = remarks(&format!("{ROWS}{last}"));

        assert!(remarks.starts_with("warning: line 3: the last statement"), "{remarks}");
    }
}

#[test]
fn an_md5_that_proves_plain_backslashes_is_an_error_whose_advice_works() {
    for (literal, meant) in [
        (r"'^1\d{10}$'", r"^1\d{10}$"),
        (r"N'C:\\temp\new ''x'' 100\%'", r"C:\\temp\new 'x' 100\%"),
        ("'a\r\nb=\\\"\\\r\nc'", "a\nb=\\\"\\\nc"),
    ] {
        let error = remarks(&row(literal, meant));

        assert!(error.starts_with("error: line 1: the row's md5 shows"), "{error}");
        let advised =
            error.split('`').nth(1).expect("a statement").to_owned() + &row(literal, meant);
        assert_eq!((outcome(&advised), remarks(&advised)), (format!("a={meant}"), String::new()));
    }
    assert!(remarks(&row("'a\r\n\\n'", "a\r\n\\n")).contains("md5 shows"));
    assert!(remarks(&row(r"'C:\'", r"C:\")).contains("NO_BACKSLASH_ESCAPES"));
    let update =
        r"UPDATE config_info SET md5 = 'DB67067FF09AA53777934FC90DD388B8', content = '\d';";
    assert!(remarks(update).contains("md5 shows"));
}

#[test]
fn a_stale_md5_is_no_error_and_only_an_unusual_escape_is_a_warning() {
    for (literal, meant, is_reported) in [
        (r#"'a\r\n\\d\'\"\%'"#, "stale", false),
        ("'a\r\nb'", "a\r\nb", false),
        (r"'\d'", "d", false),
        (r"'\d'", "stale", true),
    ] {
        let remarks = remarks(&row(literal, meant));

        assert_eq!(remarks.starts_with("warning: line 1: as in MySQL"), is_reported, "{remarks}");
        assert_eq!(remarks.is_empty(), !is_reported, "{remarks}");
    }
    assert!(remarks(r"$I ('a', 'G', '\u5546');").contains("loses a backslash"));
}

#[test]
fn text_that_is_not_for_mysql_is_named_in_any_encoding() {
    let message = "a message of the dump program";
    for (text, why) in [
        ("mysqldump: [Warning] Using a password on the command line interface", message),
        ("mysql: [Warning] Using a password on the command line interface", message),
        ("Warning: Using a password on the command line interface", message),
        ("mysqldump.exe : mysqldump: [Warning] Using a password\r\nAt line:1 char:1", message),
        ("/usr/bin/mysqldump: Deprecated program name. Use '/usr/bin/mariadb-dump'", message),
        ("Enter password: ", message),
        ("SET NAMES utf8;\nmariadb-dump: Error 2013: Lost connection to server", message),
        ("--\n-- PostgreSQL database dump\n--", "dump of PostgreSQL"),
        ("\\restrict key", "dump of PostgreSQL"),
        ("SET standard_conforming_strings = on;", "dump of PostgreSQL"),
        ("PGDMP\x01\x0e\0", "dump of PostgreSQL"),
    ] {
        let script = format!("\u{feff}{text}\r\n{INSERT} ('a', 'G', '1');");
        let utf16: Vec<_> = script.encode_utf16().flat_map(u16::to_le_bytes).collect();

        for mut bytes in [script.as_bytes(), &utf16] {
            let error = read(&mut bytes, &mut |_| true).err().expect(text);

            assert!(error.is_dump && error.why.contains(why), "{text}: {error:?}");
        }
    }
    assert_eq!(remarks("-- mysqldump: notes\n$I ('a', 'G', '/mysql: 1');"), "");
    assert!(read(&mut &b"mysql:\n  port: 1"[..], &mut |_| true).is_err_and(|it| !it.is_dump));
}

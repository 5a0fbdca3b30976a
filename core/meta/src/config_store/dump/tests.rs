//! Tests of whole scripts.

mod programs;
mod properties;

use super::*;
use rollcall_protocol::message::ToMessage;

const INSERT: &str = "INSERT INTO config_info (data_id, group_id, content) VALUES";

/// The rows as `data_id=content`, or the error. `$I` in the script stands for [`INSERT`].
fn outcome(script: &str) -> String {
    let text = |value: &SqlValue| value.as_deref().unwrap_or("NULL").to_owned();
    let row = |it: &ConfigInfoRow| text(&it.key[2]) + "=" + &text(&it.content);
    match read(&mut script.replace("$I", INSERT).as_bytes(), &mut |_| true) {
        Ok(dump) => dump.configs.iter().map(row).collect::<Vec<_>>().join(" "),
        Err(error) => error.to_message().into(),
    }
}

#[test]
fn a_literal_has_the_value_that_mysql_stores() {
    for (literal, value) in [
        (r"'\0\b\n\r\t\Z\\\'\d\%\_'", "\0\x08\n\r\t\x1a\\'d\\%\\_"),
        (r#"'a''b""' "c""d''""#, "a'b\"\"c\"d''"),
        ("'a\r\n-- b;\r/* c */\n# d'", "a\n-- b;\r/* c */\n# d"),
        ("_utf8mb4 0xE69C8D", "服"),
        ("CONCAT(x'4a', N'b', 007)", "Jb7"),
        ("CONCAT('a', NULL)", "NULL"),
    ] {
        assert_eq!(outcome(&format!("$I ('a', 'G', {literal})")), format!("a={value}"));
    }
}

#[test]
fn every_kind_of_line_break_gives_the_same_text_and_line() {
    for line_break in ["\n", "\r\n", "\r"] {
        let script = "-- note\n$I ('a', 'G', '1\n2');\n".replace('\n', line_break);

        assert_eq!(outcome(&script), "a=1\n2");
        assert!(outcome(&(script + "nonsense")).starts_with("line 4: "));
    }
}

#[test]
fn later_statements_change_the_rows() {
    for (statements, rows) in [
        ("UPDATE config_info SET content = REPLACE(content, '1', 'x') WHERE id = 1", "a=x b=2"),
        (
            "DELETE FROM config_info WHERE data_id IN ('A', 'b ') AND (id = 9 OR type IS NULL)",
            "a=1",
        ),
        ("REPLACE config_info SET data_id = 'a', group_id = 'G', content = '3'", "b=2 a=3"),
        ("INSERT IGNORE config_info (id, data_id, content) VALUE (2, 'c', '3')", "a=1 b=2"),
        ("$I ('a', 'G', '3') ON DUPLICATE KEY UPDATE content = VALUES(content)", "a=3 b=2"),
        ("TRUNCATE config_info; SET @c := 'x'; $I ('a', 'G', @c)", "a=x"),
        ("DROP TABLE IF EXISTS users, config_info", ""),
        ("SET @n = 1, @d = 'b'; DELETE FROM config_info WHERE id = @n OR data_id = @d", ""),
        ("INSERT INTO old SELECT REPLACE(content, '1', '2') FROM config_info", "a=1 b=2"),
        ("UPDATE users SET source = 'x\ny' WHERE a AND source = users.source", "a=1 b=2"),
        ("CHANGE REPLICATION SOURCE TO SOURCE_LOG_POS = 4; GRANT EXECUTE ON a TO b", "a=1 b=2"),
        ("SET @a = 'x'; SET @a = 'y', @b = @a; $I (@a, 'G', @b)", "a=1 b=2 y=x"),
        ("CREATE TRIGGER t BEFORE INSERT ON config_info FOR EACH ROW SET @a = 1", "a=1 b=2"),
        (r"SET sql_mode = (SELECT 'NO_BACKSLASH_ESCAPES'); $I ('c', 'G', '\n')", r"a=1 b=2 c=\n"),
        ("DROP DATABASE `n-1`", ""),
        ("/*!40000 DELETE FROM `n-1`.config_info */", ""),
        ("INSERT INTO old SELECT * FROM config_info; LOCK TABLES config_info WRITE", "a=1 b=2"),
        ("SET sql_mode = 'NO_BACKSLASH_ESCAPES'; $I ('c', 'G', '\\')", "a=1 b=2 c=\\"),
    ] {
        let script = format!("USE n-1\n$I ('a', 'G', '1'), ('b', 'G', '2');\n{statements};");

        assert_eq!(outcome(&script), rows, "{statements}");
    }
}

#[test]
fn a_duplicate_leaves_its_id_to_the_next_row_of_the_statement() {
    let script = "$I ('a', 'G', '1');
        $I ('a', 'G', '2'), ('b', 'G', '2') ON DUPLICATE KEY UPDATE content = '3';
        $I ('c', 'G', '4');
        UPDATE config_info SET content = 'x' WHERE id IN (2, 4)";

    assert_eq!(outcome(script), "a=3 b=x c=x");
}

#[test]
fn the_definition_gives_the_order_the_defaults_and_the_collation() {
    let script = "CREATE TABLE config_info (id int, content text DEFAULT 'x', KEY (id));
        ALTER TABLE config_info ADD COLUMN data_id varchar(9) AFTER id, ADD KEY k (id, data_id);
        ALTER TABLE config_info ADD COLUMN IF NOT EXISTS content text DEFAULT 'y' FIRST;
        INSERT INTO config_info VALUES (1, 'a', DEFAULT), (2, 'b', '2');
        DELETE FROM config_info WHERE data_id = 'B'";

    assert_eq!(outcome(script), "a=x");
}

#[test]
fn the_collation_of_another_column_does_not_merge_keys() {
    let script = "CREATE TABLE config_info (id int, data_id text, group_id text,
            content text COLLATE utf8mb4_general_ci) COLLATE = utf8_bin;
        $I ('a', 'G', '1'), ('A', 'G', '2')";

    assert_eq!(outcome(script), "a=1 A=2");
}

#[test]
fn a_statement_that_cannot_be_applied_is_an_error_with_its_line() {
    for (statement, why) in [
        ("$I ('b', 'G')", "2 values for 3 columns"),
        ("$I ('b', 'G', 'it's secret')", "expected `,` or `)`"),
        ("$I ('b', 'G', 'secret\n\n", "not closed"),
        ("$I ('b', 'G', '1'),", "the file ends"),
        ("$I ('b', 'G', LOAD_FILE('secret'))", "cannot compute content"),
        ("SET @a = 1; SELECT 2 INTO @a; $I ('b', 'G', @a)", "cannot compute content"),
        ("SET @a = 1; SELECT (@a := 2); $I ('b', 'G', @a)", "cannot compute content"),
        ("SET @a = 1, @b = @a; $I ('b', 'G', @b)", "cannot compute content"),
        ("SET @a = 1; SET @b = (@a := 2), @c = @a; $I ('b', 'G', @c)", "cannot compute content"),
        ("SET sql_mode = (SELECT LOWER('ANSI'))", "cannot compute sql_mode"),
        ("CREATE TRIGGER t BEFORE INSERT ON config_info; $I ('b', 'G', '2')", "runs a trigger"),
        ("$I ('a', 'G', '2')", "as the row on line 1"),
        ("('b', 'G', '2')", "expected a supported statement"),
        ("INSERT INTO users VALUES (1) $I ('b', 'G', '2')", "`;` is missing"),
        ("INSERT INTO config_info SELECT * FROM old", "expected `VALUES`"),
        ("INSERT INTO config_info (tenant) VALUES ('x')", "names a column"),
        ("INSERT INTO\u{a0}config_info VALUES (1)", "not ASCII"),
        ("INSERT INTO \"CONFIG_INFO\" VALUES (1)", "ANSI_QUOTES"),
        ("LOAD DATA INFILE 'x' INTO TABLE tenant_info", "not supported"),
        ("RENAME TABLE old TO config_info", "not supported"),
        ("DELETE FROM config_info WHERE id > 0", "a condition can only"),
        ("DELETE FROM users WHERE 1 REPLACE config_info SET data_id = 'b'", "`;` is missing"),
        ("SELECT 1 DELETE FROM config_info", "`;` is missing"),
        ("SET @n=0; DELETE FROM config_info WHERE data_id=@n", "a condition can only"),
        ("SET @n=0; SET @m=@n; DELETE FROM config_info WHERE type IN (@m)", "a condition can only"),
        ("DELETE FROM config_info WHERE id = 0x31", "a condition can only"),
        ("DELETE FROM config_info LIMIT 1", "expected the end"),
        ("ALTER TABLE config_info DROP content", "ALTER TABLE can only"),
        ("BEGIN; $I ('b', 'G', '2');", "no COMMIT"),
        ("SET autocommit = 0; $I ('b', 'G', '2'); ROLLBACK", "ROLLBACK"),
        ("USE other; DROP TABLE config_info", "a second database"),
        ("SET NAMES latin1; $I ('b', 'G', 'é')", "character set"),
        ("INSERT\u{a0}INTO config_info VALUES (1)", "not ASCII"),
        ("source other.sql", "expected a supported statement"),
        ("INSERT INTO users VALUES (1) source other.sql", "SOURCE is not supported"),
        ("SET NAMES utf8 source /other", "SOURCE is not supported"),
        ("COMMIT EXECUTE IMMEDIATE 'secret'", "EXECUTE is not supported"),
        ("CREATE TABLE tenant_info (id int) source other.sql", "expected the end"),
        ("INSERT users VALUE ('it's');\n$I ('b', 'G', '2');\nDO ('it's')", "check its quotes"),
        ("/* secret", "does not end"),
    ] {
        let error = outcome(&format!("USE n; $I ('a', 'G', '1\r\n');\n{statement}"));

        assert!(error.starts_with("line 3: ") && error.contains(why), "{statement}: {error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn a_dropped_database_may_be_the_one_that_the_script_does_not_name() {
    assert!(outcome("$I ('a', 'G', '1'); DROP DATABASE nacos").contains("with USE"));
}

#[test]
fn the_first_of_each_kind_of_statement_without_effect_is_reported() {
    let script = "INSERT INTO users VALUES (1);
        INSERT INTO config_ifno VALUES (1);
        INSERT INTO config_info_beta VALUES (1);
        INSERT INTO config_info_gray VALUES (1);
        UPDATE config_info SET content = 'a';";

    let dump = read(&mut script.as_bytes(), &mut |_| true).expect("a script");

    assert!(dump.warnings.iter().map(|it| it.line).eq([2, 3, 5]));
}

#[test]
fn a_short_script_cannot_take_much_memory_or_stack() {
    let doubling = "SET @a = 'x';".to_owned() + &"SET @a = CONCAT(@a, @a);".repeat(40);
    let nested = "SET @a = ".to_owned() + &"CONCAT(".repeat(10_000);
    let condition = "DELETE FROM config_info WHERE ".to_owned() + &"(".repeat(10_000);

    assert!(outcome(&doubling).contains("too long"));
    assert!(outcome(&nested).contains("too deep") && outcome(&condition).contains("too deep"));
}

#[test]
fn only_the_rows_of_the_two_tables_take_memory() {
    let rows = format!("{INSERT} ('a', 'G', '{}');", "x".repeat(1 << 20));
    let fits = |script: &str| {
        let mut reserved = 0;
        let mut reserve = |bytes| {
            reserved += bytes;
            reserved < 64 << 10
        };
        read(&mut script.as_bytes(), &mut reserve).is_ok()
    };

    assert!(fits(&rows.replace("config_info", "his_config_info")) && !fits(&rows));
}

#[test]
fn utf16_is_decoded_across_chunks() {
    let content = "🙂x".repeat(20_000);
    let script = format!("\u{feff}{INSERT} ('a', 'G', '{content}')");
    let bytes: Vec<_> = script.encode_utf16().flat_map(u16::to_le_bytes).collect();

    let dump = read(&mut &bytes[..], &mut |_| true).expect("a script");

    assert!(dump.configs[0].content == Some(content.into()));
}

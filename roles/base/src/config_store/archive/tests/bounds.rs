//! A small archive takes little memory and time, or is refused.

use super::*;

/// Reads an archive as a node with the least memory does. Returns also the bytes that it asked for.
fn read_on_small_node(zip: &[u8]) -> (Result<Export, ArchiveError>, usize) {
    let mut reserved = 0;
    let export = read_within(Cursor::new(zip), "", UnlistedFiles::Skip, &mut |bytes| {
        reserved += bytes;
        reserved <= limits::TRANSFER_MEMORY_BYTES_MIN
    });
    (export, reserved)
}

fn numbered(count: usize, text: impl Fn(usize) -> String) -> String {
    (0..count).map(text).collect()
}

#[test]
fn metadata_that_would_take_much_memory_or_time_is_refused_early() {
    let (ones, long) = ("1,".repeat(100_000), "a".repeat(100_000));
    let fields = numbered(100, |it| format!("  f{it}: x\n"));
    let tag = format!("%TAG !a! {}\n---\nmetadata:\n- group: !a!b G", &long[..1_000]);

    for (name, text, why) in [
        (YAML_METADATA, format!("[{ones}]"), "too long"),
        (YAML_METADATA, format!("metadata:\n- [{ones}]"), "too long"),
        (YAML_METADATA, format!("metadata:\n- desc: {long}"), "too long"),
        (YAML_METADATA, format!("{{\"metadata\":[{ones}]}}"), "expected an item"),
        (YAML_METADATA, "[".repeat(100_000), "invalid YAML"),
        (YAML_METADATA, format!("metadata:\n{}", "- ".repeat(100_000)), "expected an item"),
        (YAML_METADATA, format!("metadata:\n- group: G\n{fields}"), "limit is 32"),
        (YAML_METADATA, "metadata:\n- &a {group: G, dataId: a}".to_owned(), "anchor"),
        (YAML_METADATA, tag, "tag"),
        (APP_METADATA, format!("G.a.app={long}"), "line 1 is too long"),
    ] {
        let (export, _) = read_on_small_node(&zipped(&[(name, text.as_bytes())]));

        let error = export.err().expect(why).why;
        assert!(error.contains(why), "{why}: {error}");
    }
}

#[test]
fn the_tokens_that_the_parser_holds_are_reserved() {
    let text = format!("[{}]", "1,".repeat(20_000));

    let (_, reserved) = read_on_small_node(&zipped(&[(YAML_METADATA, text.as_bytes())]));

    assert!(reserved > 200 * text.len(), "{reserved}");
}

#[test]
fn the_items_of_the_metadata_and_the_warnings_about_them_are_reserved() {
    let (count, long) = (1_000, "a".repeat(limits::CONFIG_DATA_ID_BYTES_MAX));
    let items = numbered(count, |it| format!("- group: G\n  dataId: {it}\n"));
    let fields = numbered(30, |it| format!("  {it}: x\n"));

    for (name, text, bytes_min) in [
        (YAML_METADATA, format!("metadata:\n{items}"), count * 512),
        (YAML_METADATA, format!("metadata:\n- group: G\n  dataId: {long}\n{fields}"), 30 * 256),
        (APP_METADATA, numbered(count, |it| format!("{it}.app=\n")), count * 160),
    ] {
        let zip = zipped(&[(name, text.as_bytes()), (&format!("G/{long}"), b"1")]);

        let (export, reserved) = read_on_small_node(&zip);

        assert!(export.is_ok() && reserved > bytes_min, "{reserved} for {text:.30}");
    }
}

#[test]
fn long_metadata_is_read_as_yaml_and_as_json() {
    let description = "d".repeat(1_000);
    let item = |it| format!(r#"{{"group":"G","dataId":"{it}","desc":"{description}"}}"#);
    let items: Vec<_> = (0..2_000).map(item).collect();

    for text in [
        format!("metadata:\n- {}", items.join("\n- ")),
        format!("{{\n\"metadata\": [{}]}}", items.join(",")),
    ] {
        let zip = zipped(&[(YAML_METADATA, text.as_bytes()), ("G/1999", b"1")]);

        let (export, _) = read_on_small_node(&zip);

        assert_eq!(export.expect("an archive").entries[0].description(), description);
    }
}

#[test]
fn a_skipped_file_takes_no_memory() {
    let zip = zipped(&[("G/a", &vec![b'a'; 2 << 20]), (YAML_METADATA, b"metadata: []")]);

    assert!(read_on_small_node(&zip).1 < 1 << 20);
}

#[test]
fn a_long_name_is_shortened_in_the_report() {
    let zip = zipped(&[(&format!("G/{}", "a".repeat(60_000)), b"1")]);

    let invalid = read(Cursor::new(zip), "").expect("an archive").invalid;

    assert!(invalid[0].len() < 1_000 && invalid[0].contains("limit is"));
}

#[test]
fn files_that_share_their_data_are_refused() {
    let digits = numbered(1_000, |it| it.to_string());
    let mut zip = zipped(&[("G/a", digits.as_bytes()), ("G/b", b"1")]);
    let records: Vec<_> =
        (0..zip.len()).filter(|at| zip[*at..].starts_with(b"PK\x01\x02")).collect();
    // The second record of the directory becomes a copy of the first, apart from the name.
    zip.copy_within(records[0]..records[0] + 46, records[1]);

    let error = read(Cursor::new(zip), "").err();

    assert_eq!(error.as_deref(), Some("its files overlap"));
}

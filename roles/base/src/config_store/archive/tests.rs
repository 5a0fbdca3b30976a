//! Tests of whole archives.

mod bounds;
mod names;
mod properties;

use std::io::{Cursor, Write};

use rollcall_meta_core::config_store::ConfigAttributes;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::*;

fn zipped(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in files {
        let started = zip.start_file(*name, SimpleFileOptions::default());
        started.expect("a new name");
        zip.write_all(content).expect("memory");
    }
    zip.finish().expect("memory").into_inner()
}

#[test]
fn a_false_size_does_not_lift_the_limit() {
    let large = vec![b'a'; 2 << 20];
    let mut zip = zipped(&[("G/a", &large)]);
    let stated = (large.len() as u32).to_le_bytes();
    while let Some(at) = zip.windows(4).rposition(|it| it == stated) {
        zip[at..at + 4].copy_from_slice(&[9, 0, 0, 0]);
    }

    let export = read(Cursor::new(zip), "public").expect("an archive");

    assert_eq!((export.entries.len(), export.invalid.len()), (0, 1));
}

#[test]
fn a_damaged_archive_never_yields_other_content() {
    let metadata = b"metadata:\n- {dataId: a, group: G, type: yaml}\n";
    let zip = zipped(&[("G/a", b"port: 8080\n"), (YAML_METADATA, metadata)]);

    for at in 0..zip.len() {
        let mut flipped = zip.clone();
        flipped[at] ^= 0x55;
        for bytes in [&flipped[..], &zip[..at]] {
            let entries = read(Cursor::new(bytes), "").unwrap_or_default().entries;
            assert!(entries.iter().all(|it| &**it.content() == "port: 8080\n"));
        }
    }
}

#[test]
fn an_entry_survives_an_export_if_there_is_memory_for_it() {
    let key = ConfigKey::new("dev", "null", "cipher-商店.yml").expect("a valid key");
    let attributes = ConfigAttributes {
        kind: "json".into(),
        app: "007".into(),
        description: " \"a\": \\ #\r\n\0\u{85}\u{2028}\u{feff}😀".into(),
    };
    let entry = ConfigEntry::new(key, "a\r\n".into(), attributes, 0)
        .and_then(|it| it.with_tags("a,b")?.with_data_key("k=="));
    let entry = entry.expect("a small entry");

    let [older, newer] = [ExportFormat::V1, ExportFormat::V2].map(|format| {
        let mut zip = Vec::new();
        write(&mut zip, [&entry], format).expect("memory");
        let refused = read_within(Cursor::new(&zip), "dev", UnlistedFiles::Skip, &mut |_| false);
        assert!(refused.is_err());
        read(Cursor::new(zip), "dev").expect("an archive").entries
    });

    assert_eq!((older[0].app(), older[0].md5()), ("007", entry.md5()));
    assert_eq!(newer, [entry]);
}

#[test]
fn two_spellings_of_one_path_are_refused() {
    let zip = zipped(&[("G/a", b"1"), ("G\\a", b"2")]);

    let error = read(Cursor::new(zip), "").err();

    assert_eq!(error.as_deref(), Some("it has several files named G/a"));
}

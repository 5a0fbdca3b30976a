//! Segments with valid checksums and extreme values.

use super::*;

#[test]
fn an_oversized_record_is_skipped_as_damage() {
    let name = "x".repeat(crate::limits::JOURNAL_RECORD_BYTES_MAX);
    let service = rollcall_protocol::model::names::DataInfoId::new(&name, "", "");
    let mut bytes = Vec::new();
    let mut writer = SegmentWriter::new(&header(), &mut bytes);
    writer.append(&JournalEntry::empty(&service, DatumVersion::new(8)), &mut bytes);
    writer.append(&JournalEntry::Sealed, &mut bytes);
    writer.close(&mut bytes);

    let found = scan(&bytes);

    assert_eq!((found.records.len(), found.damages.len()), (1, 1));
    assert_eq!(found.tail, Tail::Sealed);
}

#[test]
fn a_fragment_with_the_largest_sequence_number_is_read() {
    let salt = header().salt;
    let mut bytes = Vec::new();
    header().encode(&mut bytes);
    // The first block is damaged, so the reader takes the sequence number from the head of the second.
    bytes.resize(BLOCK_BYTES, 0xff);
    let sequence = u64::MAX.to_le_bytes();
    bytes.extend(sequence);
    bytes.extend(head_crc(salt, 1, &sequence).to_le_bytes());
    let mut fragment = vec![2, 0, FragmentKind::Full as u8, 1];
    JournalEntry::Sealed.encode(&mut Default::default(), &mut fragment);
    bytes.extend(fragment_crc(salt, u64::MAX, &fragment).to_le_bytes());
    bytes.extend(fragment);

    assert_eq!(scan(&bytes).tail, Tail::Sealed);
}

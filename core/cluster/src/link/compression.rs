//! Compression of the slot changes that meta nodes distribute. The reports of a failover name
//! thousands of slots, differ in little else, and go to every node.
//!
//! Nothing else is compressed, so the length of a message reveals nothing about stored values.

use zstd::zstd_safe::get_frame_content_size;

use crate::limits;

/// The fastest zstd level.
const LEVEL: i32 = 1;

/// Compresses an encoded message. Returns `None` if it is too short or too long for that to pay.
pub fn compress(message: &[u8]) -> Option<Vec<u8>> {
    let range = limits::LINK_COMPRESS_BYTES_MIN..=limits::LINK_COMPRESS_BYTES_MAX;
    if !range.contains(&message.len()) {
        return None;
    }
    zstd::bulk::compress(message, LEVEL).ok()
}

/// Reverses [`compress`]. The declared size is checked before memory is allocated.
pub fn decompress(compressed: &[u8]) -> Option<Vec<u8>> {
    let bytes = usize::try_from(get_frame_content_size(compressed).ok()??).ok()?;
    if bytes > limits::LINK_COMPRESS_BYTES_MAX {
        return None;
    }
    zstd::bulk::decompress(compressed, bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slots::{Epoch, InSyncReport, Slot, TableChange, TableVersion};
    use rollcall_protocol::model::names::{Incarnation, NodeId, mix};

    #[test]
    fn the_reports_of_a_failover_shrink_to_an_eighth() {
        let report = |number: u16| InSyncReport {
            slot: Slot(3 * number),
            epoch: Epoch(2),
            learner: NodeId(mix(1)),
            incarnation: Incarnation(mix(2)),
            since: TableVersion::default(),
        };
        let change = TableChange::InSync((0..1_024).map(report).collect());
        let message = bincode::serialize(&change).expect("plain data");

        let compressed = compress(&message).expect("it is long enough");

        assert!(compressed.len() < message.len() / 8, "{}", compressed.len());
        assert_eq!(decompress(&compressed), Some(message));
    }

    #[test]
    fn damaged_or_oversized_input_is_refused() {
        let long = vec![0; limits::LINK_COMPRESS_BYTES_MAX + 1];
        let oversized = zstd::bulk::compress(&long, LEVEL).expect("enough memory");
        let valid = compress(&long[1..]).expect("it is within the limit");

        assert_eq!(compress(&long), None);
        assert_eq!(decompress(&oversized), None);
        assert!((0..valid.len()).all(|end| decompress(&valid[..end]).is_none()));
    }
}

//! The id of a node: generated once and kept in its data directory. An empty directory makes a new
//! node.

use std::path::{Path, PathBuf};

use rollcall_io::file::{check_regular_file, read_if_exists, replace};
use rollcall_io::host::random_bytes;
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::raft::RaftFile;

/// The file with the id and its checksum, in hexadecimal.
pub(crate) const FILE: &str = "node";

/// Why the node id cannot be read or saved.
#[derive(Debug, thiserror::Error)]
#[error("the node id file {file} {why}; restore the file, or remove it to join as a new node")]
pub(crate) struct NodeIdError {
    file: PathBuf,
    why: String,
}

/// Reads the id from `directory`. If there is none, generates one and fsyncs it before use.
///
/// A meta node without any Raft state also gets a new id. With its old one, it could vote again after it has lost its vote and its log.
pub(crate) fn load_or_create(directory: &Path, runs_meta: bool) -> Result<NodeId, NodeIdError> {
    let file = directory.join(FILE);
    let wrong = |why: String| NodeIdError { file: file.clone(), why };
    let keeps_id = !(runs_meta && RaftFile::is_absent_from(directory));
    if let Some(stored) = read(&file)?.filter(|_| keeps_id) {
        return parse_file(&file, &stored);
    }
    let node = NodeId((u64::from_le_bytes(random_bytes()) >> 1).max(1));
    let written = replace(&file, text(node).as_bytes());
    written.map_err(|error| wrong(format!("cannot be written: {error}")))?;
    Ok(node)
}

/// The id in `directory`, if it has one.
pub(crate) fn load(directory: &Path) -> Result<Option<NodeId>, NodeIdError> {
    let file = directory.join(FILE);
    read(&file)?.map(|stored| parse_file(&file, &stored)).transpose()
}

fn read(file: &Path) -> Result<Option<Vec<u8>>, NodeIdError> {
    let stored = check_regular_file(file).and_then(|()| read_if_exists(file));
    stored.map_err(|error| NodeIdError {
        file: file.to_owned(),
        why: format!("cannot be read: {error}"),
    })
}

fn parse_file(file: &Path, stored: &[u8]) -> Result<NodeId, NodeIdError> {
    parse(stored).ok_or_else(|| NodeIdError { file: file.to_owned(), why: "is damaged".to_owned() })
}

fn text(node: NodeId) -> String {
    let id = format!("{:016x}", node.0);
    format!("{id} {:08x}\n", crc32fast::hash(id.as_bytes()))
}

fn parse(stored: &[u8]) -> Option<NodeId> {
    let id = std::str::from_utf8(stored.get(..16)?).ok()?;
    let node = NodeId(u64::from_str_radix(id, 16).ok()?);
    (text(node).as_bytes() == stored).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_stays_with_its_directory_and_a_damaged_one_is_refused() {
        let [one, other] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary folder"));
        let id = load_or_create(one.path(), false).expect("a folder of ours");

        assert_eq!(load_or_create(one.path(), false).expect("written"), id);
        assert_ne!(load_or_create(other.path(), false).expect("a folder of ours"), id);
        assert!(id.0 > 0 && id.0 < 1 << 63);
        let file = one.path().join(FILE);
        let sound = std::fs::read(&file).expect("written");
        for bit in 0..sound.len() * 8 {
            let mut damaged = sound.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&file, damaged).expect("a folder of ours");
            assert!(load_or_create(one.path(), false).is_err(), "bit {bit}");
        }
        std::fs::write(&file, &sound[..20]).expect("a folder of ours");
        let refused = load_or_create(one.path(), false).expect_err("cut").to_string();
        assert!(refused.contains("is damaged; restore the file"), "{refused}");
    }

    #[test]
    fn a_meta_node_keeps_its_id_only_with_its_raft_state() {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let load = || load_or_create(directory.path(), true).expect("a folder of ours");
        let id = load();
        drop(RaftFile::open(directory.path(), id.0, &Default::default()).expect("a new file"));
        assert_eq!(load(), id);

        RaftFile::remove(directory.path()).expect("both files exist");

        assert_ne!(load(), id);
    }

    #[test]
    fn the_checksum_of_the_id_is_as_specified() {
        assert_eq!(text(NodeId(0xabc)), "0000000000000abc b591107b\n");
    }
}

//! What each release stored opens. The process tier has the clusters, power losses and backups.

use rollcall_tests::recordings::assert_standalone_nodes_open_whole;

#[test]
fn the_data_directory_of_a_standalone_node_opens_whole() {
    assert_standalone_nodes_open_whole("single", 2);
}

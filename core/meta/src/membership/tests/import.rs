//! A node that ran alone dies while it imports its settings.

use super::*;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

#[test]
fn a_new_cluster_waits_for_an_interrupted_import_which_then_resumes() {
    for last in NAMES {
        let mut nodes = [0, 1, 2].map(options);
        for name in NAMES {
            nodes[2].standalone_settings.apply(put(name)).expect("room");
        }
        let mut cluster = TestCluster::unstarted(nodes.clone());
        cluster.nodes[2].dies_at = Some(ClusterCommand::Admin(put(last)));

        cluster.run_with_owners(30_000);
        assert_eq!(problem(&cluster, 0), Some(Problem::Importing));
        assert!(!cluster.is_member(0) && !cluster.is_member(1));

        cluster.commit(ClusterCommand::Admin(put("meanwhile")));
        cluster.restart(nodes[2].clone());
        cluster.run_with_owners(5_000);

        assert_healthy(&cluster);
        assert_eq!(
            cluster.state.settings().values_in(DataInfoId::new("a", "", "").group()).count(),
            5
        );
        assert_eq!(cluster.nodes[2].backups, 0);
    }
}

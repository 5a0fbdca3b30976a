//! Reads the memory limit that cgroups put on this process.

use std::fs;
use std::path::{Path, PathBuf};

use crate::host::cgroup;

/// The files with a group's own limits. Above `memory.high` the kernel throttles a process so hard
/// that a node misses its heartbeats, so that is a limit too.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The lowest limit in bytes. Cgroup v1 reports a very large number if there is none.
pub(crate) fn of_this_process() -> Option<u64> {
    lowest(&cgroup::own_groups(), &cgroup::mount_table())
}

fn lowest(groups: &str, mounts: &str) -> Option<u64> {
    let directories = cgroup::directories("memory", groups, mounts);
    let applying = directories.iter().filter(|it| applies(it, &directories));
    applying.flat_map(|it| limits_of(it)).min()
}

/// With cgroup v1 on kernels before 5.11, a group can exempt its children from its limit.
fn applies(group: &Path, all: &[PathBuf]) -> bool {
    let is_ancestor = all.iter().any(|it| it != group && it.starts_with(group));
    !is_ancestor || read_number(&group.join("memory.use_hierarchy")) != Some(0)
}

fn limits_of(group: &Path) -> impl Iterator<Item = u64> {
    let own = LIMIT_FILES.iter().filter_map(|name| read_number(&group.join(name)));
    own.chain(inherited_limit(group))
}

/// Cgroup v1 reports the lowest limit of all ancestors, including those that a container's mount
/// hides. Cgroup v2 has no such value.
fn inherited_limit(group: &Path) -> Option<u64> {
    let statistics = fs::read_to_string(group.join("memory.stat")).ok()?;
    statistics.lines().find_map(|it| it.strip_prefix("hierarchical_memory_limit ")?.parse().ok())
}

/// `max` does not parse, and means no limit.
fn read_number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "@/v1 rw - cgroup cgroup rw,memory";
    const V2: &str = "@/v2 rw - cgroup2 cgroup2 rw";
    const V1_UNLIMITED: &str = "9223372036854771712";

    /// The limit in a tree of these files. Each mount shows the group `root`, and `@` is the tree.
    fn limit(groups: &str, root: &str, mounts: &[&str], files: &[(&str, &str)]) -> Option<u64> {
        let tree = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let file = tree.path().join(name);
            fs::create_dir_all(file.parent().expect("a group")).expect("writable");
            fs::write(file, format!("{text}\n")).expect("writable");
        }
        let mounts = Vec::from_iter(mounts.iter().map(|it| format!("33 32 0:30 {root} {it}")));
        lowest(groups, &mounts.join("\n").replace('@', &tree.path().to_string_lossy()))
    }

    #[test]
    fn the_lowest_maximum_or_throttling_limit_of_a_v2_group_and_its_ancestors_applies() {
        for ([parent_max, parent_high, max, high], expected) in [
            (["max", "max", "max", "max"], None),
            (["max", "max", "900", "800"], Some(800)),
            (["max", "max", "700", "800"], Some(700)),
            (["600", "max", "900", "max"], Some(600)),
            (["max", "500", "900", "800"], Some(500)),
        ] {
            let files = [
                ("v2/pod/memory.max", parent_max),
                ("v2/pod/memory.high", parent_high),
                ("v2/pod/node/memory.max", max),
                ("v2/pod/node/memory.high", high),
                ("v2/pod/other/memory.max", "1"),
            ];

            assert_eq!(limit("0::/pod/node", "/", &[V2], &files), expected, "{files:?}");
        }
    }

    #[test]
    fn the_limit_of_a_v1_parent_applies_unless_it_exempts_its_children() {
        for (use_hierarchy, expected) in [("1", 600), ("0", 900)] {
            let files = [
                ("v1/pod/memory.limit_in_bytes", "600"),
                ("v1/pod/memory.use_hierarchy", use_hierarchy),
                ("v1/pod/node/memory.limit_in_bytes", "900"),
                ("v1/pod/node/memory.use_hierarchy", use_hierarchy),
            ];

            assert_eq!(limit("4:memory:/pod/node", "/", &[V1], &files), Some(expected));
        }
    }

    #[test]
    fn a_v1_container_finds_the_limit_of_a_parent_that_its_mount_hides() {
        let statistics = "cache 1\nhierarchical_memory_limit 600\nhierarchical_memsw_limit 700";
        let files = [("v1/memory.limit_in_bytes", V1_UNLIMITED), ("v1/memory.stat", statistics)];

        // Without and with a cgroup namespace.
        for group in ["/pod/node", "/"] {
            assert_eq!(limit(&format!("4:memory:{group}"), group, &[V1], &files), Some(600));
        }
    }

    #[test]
    fn a_v2_container_finds_the_limits_within_its_mount() {
        let files = [("v2/memory.high", "600"), ("v2/unit/memory.max", "900")];

        assert_eq!(limit("0::/pod/node/unit", "/pod/node", &[V2], &files), Some(600));
        assert_eq!(limit("0::/unit", "/", &[V2], &files), Some(600));
    }

    #[test]
    fn a_hybrid_host_has_the_limit_in_the_hierarchy_with_the_memory_controller() {
        let in_v1 = [("v1/a/memory.limit_in_bytes", "600"), ("v2/b/cgroup.procs", "1")];
        let in_v2 = [("v1/a/memory.limit_in_bytes", "1"), ("v2/b/memory.high", "700")];

        assert_eq!(limit("4:memory:/a\n1:cpu:/b\n0::/b", "/", &[V1, V2], &in_v1), Some(600));
        assert_eq!(limit("1:cpu:/a\n0::/b", "/", &[V1, V2], &in_v2), Some(700));
    }
}

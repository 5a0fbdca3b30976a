//! Finds the directories of this process's cgroups, from its own group up to the root.
//!
//! The name of a mount point does not follow from its controllers: `cpuacct,cpu` may be mounted at
//! `cpu,cpuacct`, at `cpu` or outside `/sys`. The mount table has the answer.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const USUAL_ROOT: &str = "/sys/fs/cgroup";

/// This process's groups, with one line for each hierarchy.
pub(crate) fn own_groups() -> String {
    read_text("/proc/self/cgroup")
}

pub(crate) fn mount_table() -> String {
    read_text("/proc/self/mountinfo")
}

/// The directories of `groups` and their ancestors, in the hierarchies that may have `controller`.
pub(crate) fn directories(controller: &str, groups: &str, mounts: &str) -> Vec<PathBuf> {
    let groups = groups.lines().filter_map(|line| Group::parse(line, controller));
    groups.flat_map(|it| it.directories(mounts, Path::new(USUAL_ROOT))).collect()
}

fn read_text(path: &str) -> String {
    // The name of an unrelated mount need not be UTF-8.
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// This process's group in one hierarchy.
struct Group<'a> {
    /// Empty for cgroup v2.
    controllers: Vec<&'a str>,
    path: &'a Path,
}

/// Where a hierarchy is visible.
struct Mount {
    /// The group at the mount point. A container may see only its own.
    root: PathBuf,
    point: PathBuf,
}

impl<'a> Group<'a> {
    /// Parses a line such as `4:cpu,cpuacct:/docker/1`, unless its hierarchy lacks `controller`.
    fn parse(line: &'a str, controller: &str) -> Option<Self> {
        let mut fields = line.splitn(3, ':').skip(1);
        let group = Self {
            controllers: fields.next()?.split_terminator(',').collect(),
            path: Path::new(fields.next()?),
        };
        (group.is_v2() || group.controllers.contains(&controller)).then_some(group)
    }

    fn is_v2(&self) -> bool {
        self.controllers.is_empty()
    }

    fn directories(&self, mounts: &str, usual: &Path) -> BTreeSet<PathBuf> {
        let listed = mounts.lines().filter_map(|line| self.parse_mount(line));
        let found: BTreeSet<_> = listed.flat_map(|it| self.directories_in(it)).collect();
        if !found.is_empty() {
            return found;
        }
        self.usual_mounts(usual).flat_map(|it| self.directories_in(it)).collect()
    }

    fn directories_in(&self, mount: Mount) -> impl Iterator<Item = PathBuf> {
        let groups = self.path.strip_prefix(&mount.root).into_iter().flat_map(Path::ancestors);
        groups.map(move |it| mount.point.join(it)).filter(|it| it.is_dir())
    }

    /// Parses a line of the mount table, if it is a mount of this hierarchy.
    fn parse_mount(&self, line: &str) -> Option<Mount> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut fields = file_system.split(' ');
        let (kind, options) = (fields.next()?, fields.nth(1)?);
        let is_this_hierarchy = match self.controllers.first() {
            None => kind == "cgroup2",
            Some(controller) => kind == "cgroup" && options.split(',').any(|it| it == *controller),
        };
        let mut paths = mount.split(' ').skip(3).map(unescape);
        let (root, point) = (paths.next()?, paths.next()?);
        is_this_hierarchy.then_some(Mount { root, point })
    }

    /// The conventional mounts, for a sandbox whose mount table is missing or names other groups.
    fn usual_mounts(&self, usual: &Path) -> impl Iterator<Item = Mount> {
        let mut names: Vec<_> = self.controllers.iter().rev().map(|&it| it.to_owned()).collect();
        names.extend([names.join(","), self.controllers.join(",")]);
        names.into_iter().map(move |name| Mount { root: "/".into(), point: usual.join(name) })
    }
}

/// Decodes a path of the mount table. The names of systemd's groups often contain backslashes.
fn unescape(path: &str) -> PathBuf {
    path.replace("\\040", " ").replace("\\134", "\\").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit of `group`, given the limits by directory. `@` in `mount` is their parent.
    fn limit(group: &str, mount: &str, limits: &[(&str, u32)]) -> Option<u32> {
        let root = tempfile::tempdir().expect("a directory");
        for (directory, limit) in limits {
            let directory = root.path().join(directory);
            fs::create_dir_all(&directory).expect("writable");
            fs::write(directory.join("limit"), limit.to_string()).expect("writable");
        }
        let mounts = format!("33 32 0:30 {mount}").replace('@', &root.path().to_string_lossy());
        let groups = Group::parse(group, "cpu")?.directories(&mounts, root.path());
        groups
            .iter()
            .filter_map(|group| fs::read_to_string(group.join("limit")).ok()?.parse().ok())
            .min()
    }

    #[test]
    fn the_mount_table_locates_a_hierarchy() {
        let limits = [("any name/a", 2), ("any name/a/b", 3), ("any name/c", 1)];
        for (group, file_system, expected) in [
            ("4:cpuacct,cpu:/a/b", "cgroup none rw,cpu,cpuacct", Some(2)),
            ("0::/a/b", "cgroup2 cgroup2 rw", Some(2)),
            ("0::/a/b", "cgroup cgroup rw,cpu", None),
            ("4:cpu:/a/b", "cgroup cgroup rw,cpuset", None),
            ("4:cpuset:/a/b", "cgroup cgroup rw,cpuset", None),
        ] {
            let mount = format!(r"/ @/any\040name rw shared:9 - {file_system}");

            assert_eq!(limit(group, &mount, &limits), expected, "{group} {mount}");
        }
    }

    #[test]
    fn a_container_sees_its_own_group_at_the_mount_point() {
        let mount = r"/a\134x2db @/cpu ro - cgroup cgroup rw,cpu";
        let limits = [("cpu", 4), ("cpu/unit", 2)];

        assert_eq!(limit(r"1:cpu:/a\x2db", mount, &limits), Some(4));
        assert_eq!(limit(r"1:cpu:/a\x2db/unit", mount, &limits), Some(2));
    }

    #[test]
    fn the_usual_names_need_no_mount_table() {
        for name in ["cpu", "cpu,cpuacct", "cpuacct,cpu"] {
            assert_eq!(limit("4:cpu,cpuacct:/a", "", &[(name, 2)]), Some(2));
        }
        assert_eq!(limit("0::/a", "", &[("a", 2)]), Some(2));
    }
}

//! The GitHub workflows, which run nowhere else: their actions, and the conditions of a release.

use std::process::Command;

use yaml_rust2::{Yaml, YamlLoader};

/// The first major version of each action whose `action.yml` has `using: node24`.
const NODE_24_ACTIONS: [(&str, u32); 3] =
    [("actions/checkout", 5), ("actions/upload-artifact", 6), ("actions/download-artifact", 7)];

fn jobs(workflow: &str) -> Yaml {
    let text = crate::read(&format!(".github/workflows/{workflow}.yml"));
    YamlLoader::load_from_str(&text).expect("valid YAML")[0]["jobs"].clone()
}

/// The values of a key in the steps of a job.
fn step_values<'a>(job: &'a Yaml, key: &str) -> Vec<&'a str> {
    job["steps"].as_vec().expect("steps").iter().filter_map(|it| it[key].as_str()).collect()
}

#[test]
fn no_action_needs_node_20() {
    let workflows = ["quick", "release"].map(jobs);
    let jobs = workflows.iter().flat_map(|it| it.as_hash().expect("jobs").values());
    let actions: Vec<_> = jobs.flat_map(|job| step_values(job, "uses")).collect();

    assert!(!actions.is_empty());
    for action in actions {
        let (name, major) = action.split_once("@v").expect(action);
        let (_, first) = NODE_24_ACTIONS.into_iter().find(|it| it.0 == name).expect(action);
        assert!(major.parse::<u32>().expect(action) >= first, "{action}");
    }
}

#[test]
fn a_release_needs_the_right_tag_but_not_every_platform() {
    let jobs = jobs("release");
    let script = step_values(&jobs["version"], "run").concat();
    let accepts = |tag: &str| {
        let mut shell = Command::new("bash");
        shell.args(["-e", "-c", &script]).env("GITHUB_REF_NAME", tag).current_dir(crate::root());
        shell.output().expect("bash starts").status.success()
    };
    let version = env!("CARGO_PKG_VERSION");

    assert!(accepts(version) && accepts(&format!("v{version}")));
    assert!(!accepts("v0.0.1") && !accepts(&format!("v{version}-rc1")) && !accepts("v"));
    assert_eq!(jobs["build"]["strategy"]["fail-fast"].as_bool(), Some(false));
    let needs = ["version", "build"].map(Yaml::from_str).to_vec();
    assert_eq!(jobs["publish"]["needs"].as_vec(), Some(&needs));
    let condition = "${{ !cancelled() && needs.version.result == 'success' }}";
    assert_eq!(jobs["publish"]["if"].as_str(), Some(condition));
}

//! No key of the file is overridden silently, and the data directory of a unit is only a default.

use std::fs;
use std::path::Path;

use rollcall_base::config::{Config, FlagValue, RawSettings};

use super::variable;

const UNITS: [&str; 2] = [
    include_str!("../../../tuning/systemd/rollcall.service"),
    include_str!("../../../tuning/systemd/rollcall@.service"),
];

fn load(file: &str, variables: &[(&str, &str)], flag: Option<FlagValue>) -> Config {
    let mut settings = RawSettings::default();
    settings.add_text("file", file);
    settings.add_environment(variables.iter().map(|it| variable(it.0, it.1)));
    settings.add_flags(flag);
    Config::read(settings).expect("valid")
}

/// Loads a file with this `data_dir` as `unit` does, with `state` as its state directory.
fn under(unit: &str, state: &Path, data_dir: &Path) -> Config {
    let name = unit.lines().find_map(|it| it.strip_prefix("StateDirectory="));
    let shipped = format!("/var/lib/{}", name.expect("a state directory"));
    let unit = unit.replace(&shipped, &state.to_string_lossy());
    let variables = unit.lines().filter_map(|it| it.strip_prefix("Environment=")?.split_once('='));
    let value = unit.split(' ').skip_while(|it| *it != "--data-dir").nth(1);
    let flag = value.map(|value| FlagValue {
        flag: "--data-dir",
        section: "node",
        key: "data_dir",
        value: value.to_owned(),
    });
    let file = format!("[node]\ndata_dir = '{}'", data_dir.display());
    load(&file, &variables.collect::<Vec<_>>(), flag)
}

#[test]
fn under_a_unit_the_file_chooses_the_directory_unless_data_would_stay_behind() {
    for unit in UNITS {
        let root = tempfile::tempdir().expect("a directory");
        let [state, disk, link] = ["state", "disk", "link"].map(|it| root.path().join(it));
        let chosen = |data_dir: &Path| {
            let config = under(unit, &state, data_dir);
            assert_eq!(config.overridden_keys, [""; 0]);
            (config.node.data_dir, config.input_warnings.len())
        };

        fs::create_dir_all(state.join("lost+found")).expect("writable");
        assert_eq!(chosen(&disk), (disk.clone(), 0));
        assert_eq!(chosen(Path::new("rollcall.data")), (state.clone(), 1));

        fs::create_dir(state.join("journal")).expect("writable");
        assert_eq!(chosen(&disk), (state.clone(), 1));
        fs::create_dir_all(disk.join("journal")).expect("writable");
        assert_eq!(chosen(&disk), (state.clone(), 1));
        std::os::unix::fs::symlink(&state, &link).expect("writable");
        assert_eq!(chosen(&link), (state.clone(), 0));
    }
}

#[test]
fn a_variable_that_is_not_the_default_overrides_the_directory_of_the_file() {
    for default in ["", "/state"] {
        let variables =
            [("ROLLCALL_DEFAULT_DATA_DIR", default), ("ROLLCALL__NODE__DATA_DIR", "/given")];
        let config = load("[node]\ndata_dir = '/disk'", &variables, None);

        assert_eq!(config.node.data_dir, Path::new("/given"));
        let line = "file: [node] data_dir is ignored, because the variable ROLLCALL__NODE__DATA_DIR overrides it";
        assert_eq!(config.overridden_keys, [line]);
    }
}

#[test]
fn only_a_different_value_is_reported_and_never_shown() {
    let file =
        "session.drain_ms = '5s'\naccess.open = ['bolt', 'nacos']\nadmin.token_file = 'token'";
    let variables = [
        ("ROLLCALL__SESSION__DRAIN_MS", "5000"),
        ("ROLLCALL__ACCESS__OPEN", "bolt, nacos"),
        ("ROLLCALL__NODE__CORES", "1"),
        ("ROLLCALL__ADMIN__TOKEN", "correct-horse-battery"),
    ];

    let line = "file: [admin] token_file is ignored, because the variable ROLLCALL__ADMIN__TOKEN overrides it";
    assert_eq!(load(file, &variables, None).overridden_keys, [line]);
}

//! The package build warns when its execution profile was recorded from other code.

use std::fs;
use std::path::Path;
use std::process::Command;

const SERVER_FILES: [&str; 5] =
    ["Cargo.toml", "Cargo.lock", "core/src/lib.rs", "io/Cargo.toml", "roles/node/src/lib.rs"];
const OTHER_FILES: [&str; 4] =
    ["core/src/data/tests.rs", "roles/tests/config.rs", "core/README.md", "bench/src/main.rs"];

/// Runs the script in `checkout`, and returns its warnings.
fn profile_source(checkout: &Path, action: &str) -> String {
    let output = Command::new(crate::root().join("tuning/package/profile-source"))
        .args([action, "server.profdata.gz"])
        .current_dir(checkout)
        .output()
        .expect("the script starts");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn write(file: &Path, text: &str) {
    fs::create_dir_all(file.parent().expect("a folder")).expect("the folder is created");
    fs::write(file, text).expect("the file is written");
}

#[test]
fn only_a_change_of_the_server_outdates_the_profile() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let checkout = folder.path();
    for file in SERVER_FILES.iter().chain(&OTHER_FILES) {
        write(&checkout.join(file), "old");
    }

    for file in SERVER_FILES.iter().chain(&OTHER_FILES) {
        profile_source(checkout, "record");
        write(&checkout.join(file), "new");

        let has_warned = profile_source(checkout, "check").contains("run tuning/package/train");
        assert_eq!(has_warned, SERVER_FILES.contains(file), "{file}");
    }
}

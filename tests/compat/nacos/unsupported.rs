//! The Java SDK calls features that Rollcall lacks.

use rollcall_tests::drivers::nacos_3_program;

use super::node;

#[test]
fn each_unsupported_call_of_java_fails_as_not_implemented() {
    let node = node(1);
    let home = tempfile::tempdir().expect("a directory");
    let mut java = nacos_3_program("UnsupportedCalls.java");
    java.env("JAVA_TOOL_OPTIONS", format!("-Duser.home={}", home.path().display()));

    let output = java.arg(node.nacos().to_string()).output().expect("Java runs");

    let printed = String::from_utf8_lossy(&output.stdout);
    for call in ["skill", "lock"] {
        let start = format!("{call} 501 ");
        assert!(printed.lines().any(|line| line.starts_with(&start)), "{call}: {output:?}");
    }
}

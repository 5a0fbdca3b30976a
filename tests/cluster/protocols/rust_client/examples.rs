//! The examples of the manual and of the API documentation, run against a node.

#[expect(dead_code, reason = "the test replaces `main`")]
#[path = "../../../../roles/client/examples/bolt_request.rs"]
mod bolt_request;
#[expect(dead_code, reason = "the test replaces `main`")]
#[path = "../../../../roles/client/examples/call_styles.rs"]
mod call_styles;
#[expect(dead_code, reason = "the test replaces `main`")]
#[path = "../../../../roles/client/examples/pool.rs"]
mod pool;
#[expect(dead_code, reason = "the test replaces `main`")]
#[path = "../../../../roles/client/examples/snappy.rs"]
mod snappy;
#[expect(dead_code, reason = "the test replaces `main`")]
#[path = "../../../../roles/client/examples/trace_calls.rs"]
mod trace_calls;

use std::path::Path;

use super::{Error, Rollcall, eventually};

/// Repeats an example that times out, because its default timeout is short for a busy host.
fn assert_succeeds(run: fn(&str) -> Result<(), Error>, node: &str) {
    eventually("the example succeeds", || match run(node) {
        Ok(()) => true,
        Err(Error::NotTaken { .. } | Error::TimedOut { .. }) => false,
        Err(error) => panic!("{error}"),
    });
}

#[test]
fn the_examples_run() {
    let node = Rollcall::start(1);
    let discovery = node.addresses.session.to_string();

    for run in [call_styles::run, pool::run, snappy::run, trace_calls::run] {
        assert_succeeds(run, &discovery);
    }
    assert_succeeds(bolt_request::run, &node.addresses.bolt.to_string());

    eventually("all connections are closed", || node.addresses.connections("").is_empty());
}

#[test]
fn the_manual_shows_the_code_of_the_examples() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |path: &str| std::fs::read_to_string(root.join(path)).expect("a file");
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let page = read("docs/getting-started/rust.md");

    let sections: Vec<_> = page.split("\nFrom [`").skip(1).collect();

    assert_eq!(sections.len(), 5);
    for section in sections {
        let (file, rest) = section.split_once('`').expect("a file name");
        let shown = rest.split("```").nth(1).and_then(|it| it.strip_prefix("rust"));
        let example = read(&format!("roles/client/examples/{file}"));
        assert!(words(&example).contains(&words(shown.expect("code"))), "{file}");
    }
}

//! Checks that log targets do not depend on module paths, because operators' filters name them.

use std::collections::BTreeSet;

use super::{SERVER, read, rust_sources, tidy};

const PAGE: &str = "docs/reference/log-targets.md";
/// The last is the call inside `audit!`.
const MACROS: [&str; 6] = ["trace", "debug", "info", "warn", "error", "$level"];

#[test]
fn every_log_call_names_a_documented_target() {
    let page = read(PAGE);
    let rows = page.lines().filter(|line| line.starts_with('|'));
    let quoted = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    let documented: BTreeSet<_> = quoted.filter(|it| it.starts_with("rollcall")).collect();

    let sources = rust_sources();
    let (mut used, mut faults) = (BTreeSet::new(), Vec::new());
    for source in sources.iter().filter(|it| it.is_in(SERVER)) {
        let (path, program) = (&source.path, source.program());
        if program.contains("use tracing::") {
            faults.push(format!("{path}: write `tracing::` at each log call"));
        }
        for level in MACROS {
            for arguments in program.split(&format!("tracing::{level}!(")).skip(1) {
                match target(arguments) {
                    Some(target) => drop(used.insert(target)),
                    None => faults.push(format!("{path}: a call of {level}! has no `target:`")),
                }
            }
        }
    }
    let missing = used.difference(&documented);
    faults.extend(missing.map(|target| format!("{PAGE}: {target} is missing")));
    let unused = documented.difference(&used);
    faults.extend(unused.map(|target| format!("{PAGE}: nothing logs to {target}")));

    assert!(used.len() > 20, "too few log calls were found");
    tidy(faults);
}

fn target(arguments: &str) -> Option<&str> {
    let rest = arguments.trim_start().strip_prefix("target: \"")?;
    rest.split('"').next()
}

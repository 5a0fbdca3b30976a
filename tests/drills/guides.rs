//! Builds and runs the programs of the SDK guides, with the files and commands on their pages.
//!
//! The first commands of a page download the SDK and build the program. All others run in a network namespace.

use std::fs;
use std::path::Path;
use std::process::Command;

use rollcall_tests::drivers::run;
use rollcall_tests::manual::{README, Reader, Step};
use tempfile::TempDir;

/// Saves each block of source code under the name that ends the sentence before it.
fn write_files(page: &str, directory: &Path) {
    let parts: Vec<_> = page.split("```").collect();
    for [prose, block] in parts.as_chunks::<2>().0 {
        let (language, content) = block.split_once('\n').expect("a fenced block");
        if matches!(language, "sh" | "text") {
            continue;
        }
        let sentence = prose.trim_end().strip_suffix("`:");
        let name = sentence.and_then(|it| it.rsplit('`').next());
        let path = directory.join(name.expect("a file name before the code"));
        fs::create_dir_all(path.parent().expect("a folder")).expect("a writable directory");
        fs::write(path, content).expect("a writable directory");
    }
}

fn follow(page: &'static str) {
    let steps = Step::all_of(page);
    let (build, steps) = steps.split_first().expect("a build command");
    assert!(!steps.is_empty(), "the page does not run its program");
    let directory = TempDir::new().expect("a temporary directory");
    write_files(page, directory.path());
    run(Command::new("bash").args(["-e", "-c", build.script]).current_dir(directory.path()));

    let mut reader = Reader::in_directory(directory).start_node(README);
    for step in steps {
        reader.follow(step);
    }
}

#[test]
fn the_spring_cloud_guide_works_as_written() {
    follow(include_str!("../../docs/getting-started/spring-cloud.md"));
}

#[test]
fn the_dubbo_guide_works_as_written() {
    follow(include_str!("../../docs/getting-started/dubbo.md"));
}

#[test]
fn the_go_guide_works_as_written() {
    follow(include_str!("../../docs/getting-started/go.md"));
}

#[test]
fn the_python_guide_works_as_written() {
    follow(include_str!("../../docs/getting-started/python.md"));
}

//! A node that must use io_uring fails to start where a seccomp filter refuses it.

use std::process::Command;

use rollcall_tests::program::{Addresses, Options, binary};

const UNAVAILABLE: i32 = 69;

/// The exit code and what was said on standard error.
fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let output = command
        .env("RUST_BACKTRACE", "0")
        .output()
        .expect("the server's binary runs");
    (
        output.status.code(),
        String::from_utf8_lossy(&output.stderr).into_owned(),
    )
}

fn one_line(said: &str) -> &str {
    let lines: Vec<_> = said
        .lines()
        .filter(|line| line.starts_with("rollcall: "))
        .collect();
    assert_eq!(lines.len(), 1, "{said}");
    assert!(!said.contains("panicked"), "{said}");
    lines[0]
}

/// Has the kernel answer the three calls of io_uring with an error, as a container's profile does, and becomes the program. The numbers of
/// the calls are 425 to 427 on every architecture.
const WITHOUT_IO_URING: &str = r"
import ctypes, os, struct, sys
steps = [(0x20, 0, 0, 0), (0x35, 0, 2, 425), (0x25, 1, 0, 427), (0x06, 0, 0, 0x50000 | int(sys.argv[1])), (0x06, 0, 0, 0x7fff0000)]
code = ctypes.create_string_buffer(b''.join(struct.pack('HBBI', *step) for step in steps))
program = ctypes.create_string_buffer(struct.pack('HxxxxxxQ', len(steps), ctypes.addressof(code)))
libc = ctypes.CDLL(None, use_errno=True)
assert libc.prctl(38, 1, 0, 0, 0) == 0 and libc.prctl(22, 2, program, 0, 0) == 0, os.strerror(ctypes.get_errno())
os.execv(sys.argv[2], sys.argv[2:])
";

#[test]
fn a_filter_that_forbids_io_uring_is_one_line_and_exit_code_69() {
    let data_dir = tempfile::tempdir().expect("a temporary folder");
    for (errno, why) in [
        ("1", "seccomp profile"),
        ("38", "there is no io_uring here"),
    ] {
        let node = Options::cores(1).command(&Addresses::free(), data_dir.path());
        let mut filtered = Command::new("python3");
        filtered
            .args(["-c", WITHOUT_IO_URING, errno])
            .arg(binary())
            .args(node.get_args())
            .args(["--runtime", "io_uring"]);

        let (code, said) = outcome(&mut filtered);

        assert_eq!(code, Some(UNAVAILABLE), "{said}");
        assert!(one_line(&said).contains(why), "{said}");
    }
}

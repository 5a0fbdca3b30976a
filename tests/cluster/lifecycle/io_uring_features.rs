//! A node with default settings serves whichever single feature of io_uring its kernel refuses.
//!
//! A preloaded library plays that kernel, because a seccomp filter sees neither setup flags nor queue entries.

use std::path::PathBuf;

use rollcall_tests::{Options, Rollcall, preload};
use tempfile::TempDir;

const EPOLL: &str = "using the slower epoll runtime";
const PLAIN: &str = "using the plain transport";

/// Each of the variables below holds a number of `linux/io_uring.h`, whose use then fails with EINVAL.
const KERNEL_LIBRARY: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/io_uring.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>

static struct { struct io_uring_sqe *entries; unsigned count; } rings[4096];

static int is_refused(const char *variable, long number) {
    return getenv(variable) && atol(getenv(variable)) == number;
}

static int has_refused_bit(const char *variable, unsigned flags) {
    return getenv(variable) && flags >> atol(getenv(variable)) & 1;
}

long syscall(long call, long a, long b, long c, long d, long e, long f) {
    long (*real)(long, ...) = dlsym(RTLD_NEXT, "syscall");
    struct io_uring_params *setup = (void *)b;
    struct io_uring_probe *probe = (void *)c;
    if ((call == SYS_io_uring_setup && has_refused_bit("SETUP_BIT", setup->flags))
        || (call == SYS_io_uring_register && is_refused("REGISTRATION", (int)b))) {
        errno = EINVAL;
        return -1;
    }
    for (unsigned i = 0; call == SYS_io_uring_enter && i < rings[(int)a].count; i++) {
        struct io_uring_sqe *it = &rings[(int)a].entries[i];
        if (it->opcode != 255 && (is_refused("OPCODE", it->opcode) || has_refused_bit("ENTRY_BIT", it->flags)
            || (it->ioprio && is_refused("MULTISHOT", it->opcode))
            || (it->opcode == IORING_OP_TIMEOUT_REMOVE && has_refused_bit("TIMEOUT_BIT", it->timeout_flags)))) {
            it->opcode = 255;
        }
    }
    long result = real(call, a, b, c, d, e, f);
    if (call == SYS_io_uring_setup && result >= 0) {
        size_t bytes = setup->sq_entries * sizeof(struct io_uring_sqe);
        rings[result].entries = mmap(0, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, result, IORING_OFF_SQES);
        rings[result].count = setup->sq_entries;
    }
    if (call == SYS_io_uring_register && (int)b == IORING_REGISTER_PROBE && getenv("OPCODE")) {
        probe->ops[atol(getenv("OPCODE"))].flags = 0;
    }
    return result;
}
"#;

struct RefusingKernel {
    library: PathBuf,
    _folder: TempDir,
}

impl RefusingKernel {
    fn build() -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        Self { library: preload::build_library(folder.path(), KERNEL_LIBRARY), _folder: folder }
    }

    /// Checks that a node pushes and journals without the feature, and returns its warnings about fallbacks.
    fn serve_without(&self, variable: &'static str, number: u8) -> Vec<String> {
        println!("refusing {variable}={number}");
        let options = Options::cores(1).variable("LD_PRELOAD", self.library.display());
        let mut node = Rollcall::with(options.variable(variable, number));
        let services = ["shop".to_owned()];
        let (mut provider, mut consumer) = (node.client(), node.client());
        provider.publish_all(&services, "p", 1, "10.0.0.7:80");
        consumer.subscribe_all(&services);
        consumer.list_of(&["10.0.0.7:80"]);
        node.kill();
        node.log().into_iter().filter(|it| it.contains(EPOLL) || it.contains(PLAIN)).collect()
    }
}

#[test]
fn each_refused_feature_leads_to_a_fallback_with_one_warning() {
    let kernel = RefusingKernel::build();
    for (variable, numbers, fallback, reason) in [
        ("SETUP_BIT", &[0][..], EPOLL, "polled rings"),
        ("SETUP_BIT", &[3], EPOLL, "completion queue sizes"),
        ("SETUP_BIT", &[7, 8, 9, 12, 13], PLAIN, "setup flags"),
        ("REGISTRATION", &[0, 1], EPOLL, "registered buffers"),
        ("REGISTRATION", &[4], EPOLL, "eventfd"),
        ("REGISTRATION", &[8], EPOLL, "too old"),
        ("REGISTRATION", &[22, 23], PLAIN, "buffer rings"),
        ("MULTISHOT", &[13], PLAIN, "multishot accept"),
        ("MULTISHOT", &[27], PLAIN, "multishot receive"),
        ("ENTRY_BIT", &[5], PLAIN, "multishot receive"),
        ("ENTRY_BIT", &[6], PLAIN, "timeout updates"),
        ("TIMEOUT_BIT", &[1], PLAIN, "timeout updates"),
    ] {
        for &number in numbers {
            let warnings = kernel.serve_without(variable, number);

            let is_expected = |it: &String| it.contains(fallback) && it.contains(reason);
            assert!(matches!(&warnings[..], [it] if is_expected(it)), "{reason}: {warnings:?}");
        }
    }
}

#[test]
fn each_missing_operation_leads_to_epoll_unless_it_is_unused() {
    const LAST_USED: u8 = 27;
    const UNUSED: [u8; 4] = [8, 20, 24, 25];
    let kernel = RefusingKernel::build();
    for opcode in 0..=LAST_USED {
        let warnings = kernel.serve_without("OPCODE", opcode);

        assert_eq!(warnings.len(), usize::from(!UNUSED.contains(&opcode)), "{warnings:?}");
        assert!(warnings.iter().all(|it| it.contains(EPOLL)), "{warnings:?}");
    }
}

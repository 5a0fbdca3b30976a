//! The setup step of the `compat` and `system` tiers: builds the drivers named as arguments, or all of them.

use std::time::Instant;

use rollcall_tests::{ClientKind, drivers};

/// One client of each build.
const BUILDS: [(&str, ClientKind); 6] = [
    ("java", ClientKind::Rpc),
    ("node", ClientKind::Node),
    ("python", ClientKind::NacosPython),
    ("go", ClientKind::NacosGo),
    ("rust", ClientKind::NacosRust),
    ("rust", ClientKind::NacosRustTls),
];

fn main() {
    let wanted: Vec<_> = std::env::args().skip(1).collect();
    for (name, client) in BUILDS {
        if wanted.is_empty() || wanted.iter().any(|it| it == name) {
            let started = Instant::now();
            client.command();
            println!("{name} driver ready after {:.0?}", started.elapsed());
        }
    }
    if wanted.is_empty() || wanted.iter().any(|it| it == "go") {
        drivers::h2spec();
    }
}

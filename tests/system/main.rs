//! The `system` tier: network namespaces, disks, systemd, the container image, the package and crash loops. Run it as root with `.ci/run system`.
//! That leaves out the tests in `.ci/long-tests`, which `.ci/run long` runs.
#![forbid(unsafe_code)]

#[macro_use]
extern crate rollcall_tests;

mod connection_limits;
mod container;
mod crashes;
mod disk;
mod dns;
mod isolation;
mod leases;
mod loopback;
mod meta_disk;
mod migration;
mod nacos_faults;
mod network_faults;
mod node_faults;
mod orchestration;
mod package;
mod readme;
mod rpc;
mod separate_roles;
mod service;
mod system_calls;

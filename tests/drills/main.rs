//! The `drills` tier: long tests that are not part of the gate. Run it as root with `.ci/run drills`.
#![forbid(unsafe_code)]

mod data_centers;
mod disabled_providers;
mod ended_secrets;
mod fleet;
mod gray_release;
mod guides;
mod large_cluster;
mod nacos_3;
mod overload;
mod percentage_release;
mod persistent;
mod sdks;
mod shapes;
mod upgrade;

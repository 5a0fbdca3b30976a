//! The benchmark scenarios, one module per subcommand.

pub(crate) mod burst;
mod bystanders;
pub(crate) mod capacity;
pub(crate) mod cluster;
pub(crate) mod config_store;
pub(crate) mod cores;
pub(crate) mod dns;
pub(crate) mod fanout;
pub(crate) mod followers;
pub(crate) mod goals;
pub(crate) mod idle;
pub(crate) mod journal;
pub(crate) mod listings;
pub(crate) mod nacos;
pub(crate) mod nacos_3;
pub(crate) mod neighbours;
pub(crate) mod peak;
pub(crate) mod publish;
pub(crate) mod run;
pub(crate) mod scaling;
pub(crate) mod stalled;
pub(crate) mod storm;
pub(crate) mod workloads;

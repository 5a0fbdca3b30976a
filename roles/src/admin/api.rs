//! The handlers of the admin API, one module per resource.

pub(super) mod backup;
pub(super) mod busiest;
pub(super) mod centers;
pub(super) mod clients;
pub(super) mod cluster;
pub(super) mod data;
pub(crate) mod digests;
pub(super) mod discovery;
pub(super) mod health;
pub(super) mod json;
pub(super) mod keys;
pub(super) mod links;
pub(super) mod load;
pub(super) mod meta;
pub(super) mod nacos;
pub(super) mod services;
pub(super) mod session;
pub(super) mod voters;

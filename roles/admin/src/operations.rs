//! The reads and changes that the admin server shares with the requests of clients.

pub mod access;
pub mod audit;
pub mod catalog;
pub mod config_checks;
pub mod config_listens;
pub mod dns_names;
pub mod history;
pub(crate) mod namespace_reuse;
pub mod overrides;
pub(crate) mod public_names;
pub mod remote_names;
pub mod settings;

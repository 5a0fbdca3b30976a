//! The reads and changes that the admin server shares with the requests of clients.

pub mod access;
pub mod audit;
pub mod config_checks;
pub mod dns_names;
pub mod history;
pub mod overrides;
pub mod public_names;
pub mod remote_names;
pub mod settings;

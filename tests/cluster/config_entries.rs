//! The config store, as clients and operators use it.

mod config_store;
pub(crate) mod config_store_admin;
mod config_store_api;

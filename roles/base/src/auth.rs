//! Verifies the credentials of clients and operators: access keys, passwords and Nacos tokens.

mod delay_filter;
pub mod keys;
pub mod local_token;
mod nacos_tokens;
pub mod node_guard;
pub mod passwords;

//! Access keys, TLS, proxies and the guards of each port.

mod access;
mod access_warnings;
mod admin_ports;
mod client_certificates;
mod ended_credentials;
mod guards;
pub(crate) mod members;
mod proxies;
mod secrets;
mod tls;
mod tls_reloads;

//! Access keys, TLS, proxies and the guards of each port.

mod access;
mod access_warnings;
mod admin_ports;
mod client_certificates;
mod guards;
mod members;
mod proxies;
mod tls;

//! Registrations, and the lists that consumers get.

mod big_lists;
mod claims;
mod data_centers;
mod disconnects;
mod emergency;
mod failover;
mod history;
mod idle;
mod kept_instances;
mod leases;
mod overrides;
mod pushes;
mod reads;
mod replication;

//! What earlier releases accepted keeps working. The default tier opens what they stored.

mod exposed;
mod interfaces;
mod older_cluster;

//! What earlier releases accepted keeps working, and what they stored opens.

mod exposed;
mod interfaces;
mod older_cluster;
mod stored;
mod upgrade;

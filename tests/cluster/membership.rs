//! Nodes that found, join, leave and lose a cluster.

mod balance;
mod cut_off;
mod founding;
mod large_state;
mod last_node;
mod links;
mod lost_majority;
mod maintenance;
mod members;
mod meta_identity;
mod moves;
mod placement;
mod separate_roles;
mod slow_links;
mod slow_raft;

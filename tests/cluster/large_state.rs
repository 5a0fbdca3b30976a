//! Cluster state that is larger than one frame.

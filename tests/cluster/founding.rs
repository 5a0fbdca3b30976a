//! The settings, data and identity that a cluster is founded with.

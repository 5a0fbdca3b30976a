//! An empty crate with the third-party dependencies of the server.
//!
//! The load generator depends on it, so that cargo selects the same features for both programs and
//! compiles each dependency once. A dependency on the server itself would rebuild the load generator
//! after each edit in `roles`.

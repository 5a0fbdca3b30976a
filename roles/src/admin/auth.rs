//! Authentication, authorization and auditing of admin requests.

pub(crate) mod access;
pub(super) mod audit;
pub(super) mod sign_in;
pub(super) mod throttle;

//! Authentication, authorization and auditing of admin requests.

pub(crate) mod access;
pub(super) mod audit;
pub(super) mod config_store_rights;
pub(super) mod form_origin;
pub(super) mod login;
pub(super) mod member;
pub(super) mod route_policy;
pub(super) mod tickets;
pub(super) mod user_header;

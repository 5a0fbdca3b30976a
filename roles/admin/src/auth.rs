//! Authentication, authorization and auditing of admin requests.

pub mod access;
pub mod audit;
pub mod form_origin;
pub mod login;
pub mod member;
pub mod route_policy;
pub mod tickets;
pub mod user_header;

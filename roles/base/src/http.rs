//! What the admin server and the HTTP APIs for clients share: the access policy, parameters and
//! responses.

pub(crate) mod access;
pub(crate) mod browser;
pub(crate) mod history;
pub(crate) mod instances;
pub(crate) mod params;
pub(crate) mod reply;
pub(crate) mod time;

/// Whether a path belongs to the `/v1` API.
pub(crate) fn is_v1_path(path: &str) -> bool {
    path.starts_with("/v1/")
}

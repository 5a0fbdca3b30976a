//! What the admin server and the HTTP APIs for clients share: the access policy, parameters and
//! responses.

pub mod access;
pub mod browser;
pub mod history;
pub mod instances;
pub mod json_stream;
pub mod params;
pub mod powershell;
pub mod reply;
pub mod scope;
pub mod time;

/// Whether a path belongs to the `/v1` API.
pub fn is_v1_path(path: &str) -> bool {
    path.starts_with("/v1/")
}

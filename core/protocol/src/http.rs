//! The parts of HTTP that need no socket: request parameters, entity tags, content negotiation, and
//! the responses that the node's own clients read.

pub mod entity_tags;
pub mod parameters;
mod preferences;
mod response;

pub use parameters::{ParameterError, Parameters};
pub use preferences::Preferences;
pub use response::{ParsedResponse, STATUS_PREFIX_BYTES, parse_response, parse_status};

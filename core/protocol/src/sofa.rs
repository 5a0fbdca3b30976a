//! SOFARegistry messages, which are the content of Bolt frames.
//!
//! [`Request`] is what clients send; the other types are responses and pushes. Each has both an
//! encoder and a decoder, because the load generator and the tests act as clients. Class and field
//! names are those of the Java classes, since they are the wire format. Fields are matched by name
//! in any order, and unknown fields are skipped.
#![warn(missing_docs)]

mod acknowledgement;
mod base_register;
mod boxes;
mod credentials;
mod error;
mod fields;
pub mod glance;
mod request;

pub mod cancel_address_request;
pub mod configurator_register;
pub mod multi_received_data;
pub mod packed;
pub mod publisher_register;
pub mod received_config_data;
pub mod received_data;
pub mod register_response;
pub mod result;
pub mod server_exception;
pub mod signer;
pub mod subscriber_register;
pub mod sync_config_request;
pub mod sync_config_response;

pub use acknowledgement::{Acknowledgement, acknowledgement};
pub use base_register::RegistrationFields;
pub use base_register::{BaseRegister, EventType};
pub use cancel_address_request::CancelAddressRequest;
pub use configurator_register::ConfiguratorRegister;
pub use credentials::Credentials;
pub use error::MessageError;
pub use glance::{Glance, is_unregistration};
pub use publisher_register::PublisherRegister;
pub use received_config_data::ReceivedConfigData;
pub use received_data::ReceivedData;
pub use register_response::RegisterResponse;
pub use request::Request;
pub use result::PushResult;
pub use signer::Signer;
pub use subscriber_register::SubscriberRegister;
pub use sync_config_request::SyncConfigRequest;
pub use sync_config_response::SyncConfigResponse;

pub use crate::model::boxes::Boxes;

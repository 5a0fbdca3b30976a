//! Services by DNS: what they are called there, what is asked, and answers that are made once and given to many.
//!
//! ```text
//! com.example.Echo                                      com.example.Echo.rollcall
//! com.example.Echo:1.0 in group G                       com.example.Echo--3a1.0._G.rollcall
//! shop in group DEFAULT_GROUP of instance id staging    shop._DEFAULT_GROUP._staging.rollcall
//! what no name has room for                             <32 digits of the SHA-256 of dataId#@#instanceId#@#group>--hash.rollcall
//! an address that a service is at                       10-0-0-7--ip.rollcall
//! ```
//!
//! DNS takes `Echo` and `echo` for one name, and some who ask write everything small. So a service is found in whatever case it is asked for. Where two
//! differ in nothing else, each is had with a letter in which they do as a byte: `--45cho`, `--65cho`.

pub mod answer;
pub mod names;
pub mod providers;
pub mod question;
pub mod rates;
pub mod sought;
pub mod zones;

pub use hickory_proto::op::ResponseCode as Code;
pub use hickory_proto::rr::{Name, RecordType};

pub use answer::{Answer, Terms};
pub use names::Meaning;
pub use providers::Providers;
pub use question::Question;
pub use rates::Rates;
pub use sought::{Found, Sought};
pub use zones::Zones;

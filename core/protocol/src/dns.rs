//! The DNS protocol: names of services, questions, and answers that are encoded once for many
//! clients.
//!
//! ```text
//! com.example.Echo                    com.example.Echo.rollcall
//! com.example.Echo:1.0 in group G     com.example.Echo--3a1.0._G.rollcall
//! shop in instance id staging         shop._DEFAULT_GROUP._staging.rollcall
//! shop, as SRV clients write it       _shop._tcp.rollcall, _http._tcp.shop.rollcall
//! a service too long for a DNS name   <hash>--hash.rollcall
//! the address of a provider           10-0-0-7--ip.rollcall
//! ```
//!
//! `<hash>` is the first 32 hexadecimal digits of the SHA-256 of `dataId#@#instanceId#@#group`.
//!
//! A service is found in any case. If two services differ only in case, the exact spelling selects
//! one. Resolvers may change the case, but not an escaped letter: `--45cho`, `--65cho`.

pub mod answer;
pub mod authority;
pub mod names;
pub mod providers;
pub mod question;
pub mod rate_limit;
pub mod response;
pub mod search;
pub mod target;
pub mod zones;

pub use hickory_proto::rr::Name;

pub use search::{NameMatch, NameSearch};
pub use zones::NetworkZones;

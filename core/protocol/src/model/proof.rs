//! How a client has proved that it holds a key.
//!
//! A connection or a lease outlasts the request that has authenticated it. It keeps the proof, and has the
//! permissions of its key only as long as the key accepts that proof.

use serde::{Deserialize, Serialize};

/// The credential on which a client's hold of a key rests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Proof {
    /// None that can end before the key. Certificates and the authors of stored values have this.
    #[default]
    Lasting,
    /// The secret or password with this time or id, or a token or signature that was made with it.
    Secret(u64),
    /// A token that Nacos has signed.
    NacosToken {
        /// When its client needs another token, in Unix milliseconds.
        expires_ms: u64,
    },
}

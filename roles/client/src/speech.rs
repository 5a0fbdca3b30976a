//! The layer between frames and the socket: plaintext or TLS.

use std::io;

#[cfg(feature = "tls")]
use crate::tls::Sealed;

/// Whether a connection uses TLS.
pub(crate) enum Speech {
    Plain,
    #[cfg(feature = "tls")]
    Sealed(Box<Sealed>),
}

impl Speech {
    /// Whether the connection is plaintext.
    pub(crate) fn is_plain(&self) -> bool {
        matches!(self, Self::Plain)
    }

    /// Moves the encoded frames into `unsent`, encrypting them if needed.
    pub(crate) fn say(&mut self, said: &mut Vec<u8>, unsent: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Plain => unsent.append(said),
            #[cfg(feature = "tls")]
            Self::Sealed(sealed) => {
                sealed.say(said, unsent)?;
                said.clear();
            }
        }
        Ok(())
    }

    /// Appends the plaintext of the received bytes.
    pub(crate) fn hear(&mut self, received: &[u8], heard: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Plain => heard.extend_from_slice(received),
            #[cfg(feature = "tls")]
            Self::Sealed(sealed) => sealed.hear(received, heard)?,
        }
        Ok(())
    }
}

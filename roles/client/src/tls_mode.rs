//! The layer between frames and the socket: plaintext or TLS.

use std::io;

#[cfg(feature = "tls")]
use crate::tls::ClientTlsSession;

/// Whether a connection uses TLS.
pub(crate) enum ClientTlsMode {
    Plain,
    #[cfg(feature = "tls")]
    Tls(Box<ClientTlsSession>),
}

impl ClientTlsMode {
    /// Whether the connection is plaintext.
    pub(crate) fn is_plain(&self) -> bool {
        matches!(self, Self::Plain)
    }

    /// Whether frames would only be buffered, because the handshake is not complete.
    pub(crate) fn is_handshaking(&self) -> bool {
        match self {
            Self::Plain => false,
            #[cfg(feature = "tls")]
            Self::Tls(session) => session.is_handshaking(),
        }
    }

    /// Moves the encoded frames into `unsent`, encrypting them if needed.
    pub(crate) fn encode(&mut self, frames: &mut Vec<u8>, unsent: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Plain => unsent.append(frames),
            #[cfg(feature = "tls")]
            Self::Tls(session) => {
                session.encrypt(frames, unsent)?;
                frames.clear();
            }
        }
        Ok(())
    }

    /// Appends the plaintext of the received bytes.
    pub(crate) fn decode(&mut self, received: &[u8], plaintext: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Plain => plaintext.extend_from_slice(received),
            #[cfg(feature = "tls")]
            Self::Tls(session) => session.decrypt(received, plaintext)?,
        }
        Ok(())
    }
}

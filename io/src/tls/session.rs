//! The server side of one TLS session, without I/O. It converts between records and plaintext.

use std::fmt;
use std::sync::Arc;

use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus};
use rustls::{CertificateError, ServerConfig};

use super::{Distrust, PeerCertificate, TrustCheck};

/// The maximum overhead of a record. The constant below is its maximum plaintext length.
const RECORD_EXTRA_BYTES: usize = 64;
const RECORD_TEXT_BYTES: usize = 16 << 10;

/// Decryption buffers shared by all sessions of a core, so that an idle session holds none.
#[derive(Default)]
pub(crate) struct TlsBuffers {
    records: Vec<u8>,
    plaintext: Vec<u8>,
}

impl TlsBuffers {
    /// The plaintext of the records received last.
    pub(crate) fn plaintext(&self) -> &[u8] {
        &self.plaintext
    }
}

/// A fatal error of a TLS session.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct TlsSessionError(rustls::Error);

/// The TLS session with one client.
pub(crate) struct TlsSession {
    tls: UnbufferedServerConnection,
    /// The received part of an incomplete record.
    partial: Vec<u8>,
    /// TLS control records, which are sent before any data.
    control: Vec<u8>,
    phase: TlsPhase,
    /// Whether the client has sent `close_notify`.
    is_peer_closed: bool,
    trust: Option<TrustCheck>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TlsPhase {
    /// The handshake is in progress.
    Handshaking,
    /// Application data may flow.
    Open,
    /// `close_notify` is due.
    Ending,
    /// `close_notify` was sent.
    Ended,
    /// The session has failed.
    Broken,
}

impl TlsSession {
    /// Creates the session for a new client. `None` if there is no memory for it.
    pub(super) fn new(config: Arc<ServerConfig>) -> Option<Self> {
        Some(Self {
            tls: UnbufferedServerConnection::new(config).ok()?,
            partial: Vec::new(),
            control: Vec::new(),
            phase: TlsPhase::Handshaking,
            is_peer_closed: false,
            trust: None,
        })
    }

    /// Lets reloads end the session.
    pub(super) fn with_trust(self, trust: TrustCheck) -> Self {
        Self { trust: Some(trust), ..self }
    }

    /// Why an open session must end after a reload, if it must.
    pub(crate) fn distrust(&self) -> Option<Distrust> {
        let chain = self.tls.peer_certificates().filter(|_| self.is_open())?;
        self.trust.as_ref()?.distrust(chain)
    }

    /// Whether application data can be sent.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.phase, TlsPhase::Open | TlsPhase::Ending)
    }

    /// Whether the handshake is in progress. It is the most expensive thing that one client can
    /// request.
    pub(crate) fn is_handshaking(&self) -> bool {
        self.phase == TlsPhase::Handshaking
    }

    /// Whether the client has sent `close_notify`. Its socket may stay open long after that.
    pub(crate) fn is_peer_closed(&self) -> bool {
        self.is_peer_closed
    }

    /// The client's certificate, if it presented one.
    pub(crate) fn peer_certificate(&self) -> Option<PeerCertificate> {
        PeerCertificate::of(self.tls.peer_certificates())
    }

    /// Whether control records are waiting to be sent.
    pub(crate) fn has_control_records(&self) -> bool {
        !self.control.is_empty() || self.phase == TlsPhase::Ending
    }

    /// Whether the handshake or a record is incomplete.
    pub(crate) fn has_partial(&self) -> bool {
        self.is_handshaking() || !self.partial.is_empty()
    }

    /// The memory held by buffered input.
    pub(crate) fn partial_bytes(&self) -> usize {
        self.partial.capacity()
    }

    /// Gives a new session what its client has already sent, without processing it.
    pub(crate) fn set_first_input(&mut self, received: Vec<u8>) {
        self.partial = received;
    }

    /// Processes input. The plaintext is left in the shared buffers, even on an error.
    pub(crate) fn receive(
        &mut self,
        received: &[u8],
        room: &mut TlsBuffers,
    ) -> Result<(), TlsSessionError> {
        let TlsBuffers { records, plaintext } = room;
        plaintext.clear();
        records.clear();
        records.append(&mut self.partial);
        records.extend_from_slice(received);
        let (mut taken, was_handshaking) = (0, self.is_handshaking());
        let mut outcome = loop {
            let status = self.tls.process_tls_records(&mut records[taken..]);
            let UnbufferedStatus { discard, state } = status;
            taken += discard;
            match state {
                Ok(ConnectionState::ReadTraffic(mut data)) => {
                    while let Some(record) = data.next_record() {
                        match record {
                            Ok(record) => plaintext.extend_from_slice(record.payload),
                            Err(error) => {
                                tracing::debug!(target: "rollcall_io::tls::conversation", %error, "a TLS record was lost")
                            }
                        }
                    }
                }
                Ok(ConnectionState::EncodeTlsData(mut control)) => {
                    append(&mut self.control, 0, |room| {
                        control.encode(room).map_err(RecordWriteError::from)
                    });
                }
                Ok(ConnectionState::TransmitTlsData(writer)) => writer.done(),
                Ok(ConnectionState::PeerClosed) => self.is_peer_closed = true,
                Ok(ConnectionState::WriteTraffic(_)) => {
                    if self.phase == TlsPhase::Handshaking {
                        self.phase = TlsPhase::Open;
                    }
                    break Ok(());
                }
                Ok(_) => break Ok(()),
                Err(error) => break Err(TlsSessionError(error)),
            }
        };
        // The handshake has used the files from before its first message.
        if was_handshaking && let Some(distrust) = self.distrust() {
            plaintext.clear();
            outcome = Err(TlsSessionError(rustls::Error::InvalidCertificate(match distrust {
                Distrust::Revoked => CertificateError::Revoked,
                Distrust::AuthorityRemoved => CertificateError::UnknownIssuer,
            })));
        }
        match outcome {
            Ok(()) => self.partial = records[taken..].to_vec(),
            Err(_) => self.fail(&mut records[taken..]),
        }
        outcome
    }

    /// Queues the alert for a failure, if there is one. Input after the failure is ignored; `rest`
    /// is passed only because rustls needs it to return the alert.
    fn fail(&mut self, rest: &mut [u8]) {
        self.phase = TlsPhase::Broken;
        while self.tls.wants_write() {
            let Ok(ConnectionState::EncodeTlsData(mut control)) =
                self.tls.process_tls_records(rest).state
            else {
                return;
            };
            append(&mut self.control, 0, |room| {
                control.encode(room).map_err(RecordWriteError::from)
            });
        }
    }

    /// Appends the pending control records, which must precede later data.
    pub(crate) fn write_control(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.control);
        self.control = Vec::new();
    }

    /// Appends `text` as encrypted records. The session must be open.
    pub(crate) fn encrypt(&mut self, text: &[u8], out: &mut Vec<u8>) {
        let records = text.len() / RECORD_TEXT_BYTES + 1;
        let room = text.len() + records * RECORD_EXTRA_BYTES;
        self.write(room, out, |writer, into| writer.encrypt(text, into));
    }

    /// Schedules `close_notify`.
    pub(crate) fn end(&mut self) {
        if self.phase == TlsPhase::Open {
            self.phase = TlsPhase::Ending;
        }
    }

    /// Appends `close_notify` if it is due.
    pub(crate) fn write_close_notify(&mut self, out: &mut Vec<u8>) {
        if self.phase == TlsPhase::Ending {
            self.phase = TlsPhase::Ended;
            let write =
                |writer: &mut TrafficWriter<'_>, into: &mut [u8]| writer.queue_close_notify(into);
            self.write(RECORD_EXTRA_BYTES, out, write);
        }
    }

    fn write(
        &mut self,
        room: usize,
        out: &mut Vec<u8>,
        mut write: impl FnMut(&mut TrafficWriter<'_>, &mut [u8]) -> Result<usize, EncryptError>,
    ) {
        while self.phase != TlsPhase::Broken {
            // rustls examines the buffered input again but leaves it, because it holds no complete
            // record.
            match self.tls.process_tls_records(&mut self.partial).state {
                Ok(ConnectionState::WriteTraffic(mut writer)) => {
                    let written = append(out, room, |into| {
                        write(&mut writer, into).map_err(RecordWriteError::from)
                    });
                    if !written {
                        self.phase = TlsPhase::Broken;
                    }
                    return;
                }
                Ok(ConnectionState::EncodeTlsData(mut control)) => {
                    append(out, 0, |room| control.encode(room).map_err(RecordWriteError::from));
                }
                Ok(ConnectionState::TransmitTlsData(writer)) => writer.done(),
                Ok(ConnectionState::PeerClosed) => self.is_peer_closed = true,
                _ => self.phase = TlsPhase::Broken,
            }
        }
    }
}

type TrafficWriter<'a> = rustls::unbuffered::WriteTraffic<'a, rustls::server::ServerConnectionData>;

/// Why a record was not written.
enum RecordWriteError {
    /// The buffer must have this many bytes.
    BufferTooSmall(usize),
    /// The keys are exhausted.
    KeysExhausted,
}

impl From<EncodeError> for RecordWriteError {
    fn from(error: EncodeError) -> Self {
        match error {
            EncodeError::InsufficientSize(lacking) => Self::BufferTooSmall(lacking.required_size),
            EncodeError::AlreadyEncoded => Self::KeysExhausted,
        }
    }
}

impl From<EncryptError> for RecordWriteError {
    fn from(error: EncryptError) -> Self {
        match error {
            EncryptError::InsufficientSize(lacking) => Self::BufferTooSmall(lacking.required_size),
            EncryptError::EncryptExhausted => Self::KeysExhausted,
        }
    }
}

/// Appends what `write` produces, growing the buffer if it asks for more. Returns false if it
/// fails.
fn append(
    out: &mut Vec<u8>,
    mut room: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, RecordWriteError>,
) -> bool {
    let end = out.len();
    loop {
        out.resize(end + room, 0);
        match write(&mut out[end..]) {
            Ok(written) => {
                out.truncate(end + written);
                return true;
            }
            Err(RecordWriteError::BufferTooSmall(needed)) if needed > room => room = needed,
            Err(_) => {
                out.truncate(end);
                return false;
            }
        }
    }
}

impl fmt::Debug for TlsSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conversation").field("phase", &self.phase).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use rand::rngs::SmallRng;
    use rand::{Rng, SeedableRng};
    use rollcall_cluster::limits;
    use rustls::crypto::aws_lc_rs;
    use rustls::pki_types::{PrivateKeyDer, ServerName};
    use rustls::{
        ClientConfig, ClientConnection, RootCertStore, SupportedProtocolVersion, version,
    };

    use super::*;

    /// Matching server and client configurations.
    fn sides(version: &'static SupportedProtocolVersion) -> (Arc<ServerConfig>, Arc<ClientConfig>) {
        let signed = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
        let rcgen::CertifiedKey { cert, signing_key } = signed.expect("a certificate");
        let provider = Arc::new(aws_lc_rs::default_provider());
        let key = PrivateKeyDer::try_from(signing_key.serialize_der()).expect("a key");
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[version])
            .expect("a version")
            .with_no_client_auth()
            .with_single_cert(vec![cert.der().clone()], key);
        let mut roots = RootCertStore::empty();
        roots.add(cert.der().clone()).expect("a certificate");
        let client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .expect("a version")
            .with_root_certificates(roots)
            .with_no_client_auth();
        (Arc::new(server.expect("a pair")), Arc::new(client))
    }

    /// A client sends "text" to a server, with `change` applied to its records first. Returns the
    /// plaintext that the server receives.
    fn exchange(
        configs: &(Arc<ServerConfig>, Arc<ClientConfig>),
        mut change: impl FnMut(&mut Vec<u8>),
    ) -> Vec<u8> {
        let (server, client) = configs;
        let name = ServerName::try_from("localhost").expect("a name");
        let mut client = ClientConnection::new(Arc::clone(client), name).expect("a client");
        let mut server = TlsSession::new(Arc::clone(server)).expect("a server");
        let (mut room, mut plaintext) = (TlsBuffers::default(), Vec::new());
        io::Write::write_all(&mut client.writer(), b"text").expect("room");
        for _ in 0..8 {
            let mut data = Vec::new();
            while client.wants_write() {
                client.write_tls(&mut data).expect("room");
            }
            change(&mut data);
            // In pieces, as a network delivers them.
            for piece in data.chunks(data.len() / 3 + 1) {
                let outcome = server.receive(piece, &mut room);
                plaintext.extend_from_slice(room.plaintext());
                if outcome.is_err() {
                    return plaintext;
                }
            }
            let mut answer = Vec::new();
            server.write_control(&mut answer);
            if server.is_open() {
                server.encrypt(b"heard", &mut answer);
            }
            let mut left = &answer[..];
            while !left.is_empty() {
                client.read_tls(&mut left).expect("bytes in memory");
                if client.process_new_packets().is_err() {
                    return plaintext;
                }
            }
        }
        plaintext
    }

    #[test]
    fn corrupted_records_never_yield_wrong_plaintext() {
        for version in [&version::TLS12, &version::TLS13] {
            let sides = sides(version);
            assert_eq!(exchange(&sides, |_| {}), b"text");
            let mut refused = 0;
            for seed in 0..2_000 {
                let mut random = SmallRng::seed_from_u64(seed);
                let turn = random.gen_range(0..3);
                let mut turns = 0;
                let plaintext = exchange(&sides, |data| {
                    turns += 1;
                    if turns - 1 == turn && !data.is_empty() {
                        mangle(data, &mut random);
                    }
                });
                assert!(b"text".starts_with(&plaintext), "seed {seed} of {version:?}");
                refused += usize::from(plaintext.is_empty());
            }
            // The other runs changed only unauthenticated bytes, such as the version in the first
            // record's header.
            assert!(refused > 1_000, "{refused} of 2000");
        }
    }

    fn mangle(data: &mut Vec<u8>, random: &mut SmallRng) {
        let at = random.gen_range(0..data.len());
        match random.gen_range(0..6) {
            0 => data[at] ^= 1 << random.gen_range(0..8),
            1 => data.truncate(at),
            2 => data.insert(at, random.r#gen()),
            3 => drop(data.remove(at)),
            4 => data.extend_from_within(at..),
            _ => data[at..].fill_with(|| random.r#gen()),
        }
    }

    #[test]
    fn an_idle_session_holds_no_buffer() {
        let (server, client) = sides(&version::TLS13);
        let name = ServerName::try_from("localhost").expect("a name");
        let mut client = ClientConnection::new(client, name).expect("a client");
        let mut server = TlsSession::new(server).expect("a server");
        let mut room = TlsBuffers::default();
        while client.is_handshaking() || server.is_handshaking() {
            let (mut data, mut answer) = (Vec::new(), Vec::new());
            while client.wants_write() {
                client.write_tls(&mut data).expect("room");
            }
            server.receive(&data, &mut room).expect("a greeting");
            server.write_control(&mut answer);
            client.read_tls(&mut &answer[..]).expect("bytes in memory");
            client.process_new_packets().expect("a greeting");
        }

        assert_eq!((server.partial.capacity(), server.control.capacity()), (0, 0));
        let mut records = Vec::new();
        server.encrypt(&[0; limits::TLS_SEND_BYTES], &mut records);
        assert!(records.len() > limits::TLS_SEND_BYTES);
        assert_eq!((server.partial.capacity(), server.control.capacity()), (0, 0));
    }
}

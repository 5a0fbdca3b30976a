//! The server side of one TLS session, without I/O. It converts between records and plaintext.

use std::fmt;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus};

use super::Shown;

/// The maximum overhead of a record. The constant below is its maximum plaintext length.
const RECORD_EXTRA_BYTES: usize = 64;
const RECORD_TEXT_BYTES: usize = 16 << 10;

/// Decryption buffers shared by all sessions of a core, so that an idle session holds none.
#[derive(Default)]
pub(crate) struct Room {
    records: Vec<u8>,
    heard: Vec<u8>,
}

impl Room {
    /// The plaintext of the records received last.
    pub(crate) fn heard(&self) -> &[u8] {
        &self.heard
    }
}

/// A fatal error of a TLS session.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Fault(rustls::Error);

/// The TLS session with one client.
pub(crate) struct Conversation {
    tls: UnbufferedServerConnection,
    /// The received part of an incomplete record.
    begun: Vec<u8>,
    /// TLS control records, which are sent before any data.
    own: Vec<u8>,
    phase: Phase,
    /// Whether the client has sent `close_notify`.
    is_over: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The handshake is in progress.
    Greeting,
    /// Application data may flow.
    Open,
    /// `close_notify` is due.
    Ending,
    /// `close_notify` was sent.
    Ended,
    /// The session has failed.
    Broken,
}

impl Conversation {
    /// Creates the session for a new client. `None` if there is no memory for it.
    pub(super) fn new(config: Arc<ServerConfig>) -> Option<Self> {
        Some(Self {
            tls: UnbufferedServerConnection::new(config).ok()?,
            begun: Vec::new(),
            own: Vec::new(),
            phase: Phase::Greeting,
            is_over: false,
        })
    }

    /// Whether application data can be sent.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Ending)
    }

    /// Whether the handshake is in progress. It is the most expensive thing that one client can
    /// request.
    pub(crate) fn is_greeting(&self) -> bool {
        self.phase == Phase::Greeting
    }

    /// Whether the client has sent `close_notify`. Its socket may stay open long after that.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// The client's certificate, if it presented one.
    pub(crate) fn shown(&self) -> Option<Shown> {
        Shown::of(self.tls.peer_certificates())
    }

    /// Whether control records are waiting to be sent.
    pub(crate) fn owes(&self) -> bool {
        !self.own.is_empty() || self.phase == Phase::Ending
    }

    /// Whether the handshake or a record is incomplete.
    pub(crate) fn has_begun(&self) -> bool {
        self.is_greeting() || !self.begun.is_empty()
    }

    /// The memory held by buffered input.
    pub(crate) fn begun_bytes(&self) -> usize {
        self.begun.capacity()
    }

    /// Buffers input without processing it.
    pub(crate) fn keep(&mut self, came: &[u8]) {
        self.begun.extend_from_slice(came);
    }

    /// Processes input. The plaintext is left in the shared buffers, even on an error.
    pub(crate) fn hear(&mut self, came: &[u8], room: &mut Room) -> Result<(), Fault> {
        let Room { records, heard } = room;
        heard.clear();
        records.clear();
        records.append(&mut self.begun);
        records.extend_from_slice(came);
        let mut taken = 0;
        let outcome = loop {
            let status = self.tls.process_tls_records(&mut records[taken..]);
            let UnbufferedStatus { discard, state } = status;
            taken += discard;
            match state {
                Ok(ConnectionState::ReadTraffic(mut said)) => {
                    while let Some(record) = said.next_record() {
                        match record {
                            Ok(record) => heard.extend_from_slice(record.payload),
                            Err(error) => {
                                tracing::debug!(target: "rollcall_io::tls::conversation", %error, "a TLS record was lost")
                            }
                        }
                    }
                }
                Ok(ConnectionState::EncodeTlsData(mut word)) => {
                    append(&mut self.own, 0, |room| {
                        word.encode(room).map_err(Lacking::from)
                    });
                }
                Ok(ConnectionState::TransmitTlsData(words)) => words.done(),
                Ok(ConnectionState::PeerClosed) => self.is_over = true,
                Ok(ConnectionState::WriteTraffic(_)) => {
                    if self.phase == Phase::Greeting {
                        self.phase = Phase::Open;
                    }
                    break Ok(());
                }
                Ok(_) => break Ok(()),
                Err(error) => break Err(Fault(error)),
            }
        };
        match outcome {
            Ok(()) => self.begun = records[taken..].to_vec(),
            Err(_) => self.give_up(&mut records[taken..]),
        }
        outcome
    }

    /// Queues the alert for a failure, if there is one. Input after the failure is ignored; `rest`
    /// is passed only because rustls needs it to return the alert.
    fn give_up(&mut self, rest: &mut [u8]) {
        self.phase = Phase::Broken;
        while self.tls.wants_write() {
            let Ok(ConnectionState::EncodeTlsData(mut word)) =
                self.tls.process_tls_records(rest).state
            else {
                return;
            };
            append(&mut self.own, 0, |room| {
                word.encode(room).map_err(Lacking::from)
            });
        }
    }

    /// Appends the pending control records, which must precede later data.
    pub(crate) fn say_own(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.own);
        self.own = Vec::new();
    }

    /// Appends `text` as encrypted records. The session must be open.
    pub(crate) fn say(&mut self, text: &[u8], out: &mut Vec<u8>) {
        let records = text.len() / RECORD_TEXT_BYTES + 1;
        let room = text.len() + records * RECORD_EXTRA_BYTES;
        self.write(room, out, |words, into| words.encrypt(text, into));
    }

    /// Schedules `close_notify`.
    pub(crate) fn end(&mut self) {
        if self.phase == Phase::Open {
            self.phase = Phase::Ending;
        }
    }

    /// Appends `close_notify` if it is due.
    pub(crate) fn say_end(&mut self, out: &mut Vec<u8>) {
        if self.phase == Phase::Ending {
            self.phase = Phase::Ended;
            let write = |words: &mut Words<'_>, into: &mut [u8]| words.queue_close_notify(into);
            self.write(RECORD_EXTRA_BYTES, out, write);
        }
    }

    fn write(
        &mut self,
        room: usize,
        out: &mut Vec<u8>,
        mut write: impl FnMut(&mut Words<'_>, &mut [u8]) -> Result<usize, EncryptError>,
    ) {
        while self.phase != Phase::Broken {
            // rustls examines the buffered input again but leaves it, because it holds no complete
            // record.
            match self.tls.process_tls_records(&mut self.begun).state {
                Ok(ConnectionState::WriteTraffic(mut words)) => {
                    let written = append(out, room, |into| {
                        write(&mut words, into).map_err(Lacking::from)
                    });
                    if !written {
                        self.phase = Phase::Broken;
                    }
                    return;
                }
                Ok(ConnectionState::EncodeTlsData(mut word)) => {
                    append(out, 0, |room| word.encode(room).map_err(Lacking::from));
                }
                Ok(ConnectionState::TransmitTlsData(words)) => words.done(),
                Ok(ConnectionState::PeerClosed) => self.is_over = true,
                _ => self.phase = Phase::Broken,
            }
        }
    }
}

type Words<'a> = rustls::unbuffered::WriteTraffic<'a, rustls::server::ServerConnectionData>;

/// Why a record was not written.
enum Lacking {
    /// The buffer must have this many bytes.
    Room(usize),
    /// The keys are exhausted.
    Keys,
}

impl From<EncodeError> for Lacking {
    fn from(error: EncodeError) -> Self {
        match error {
            EncodeError::InsufficientSize(lacking) => Self::Room(lacking.required_size),
            EncodeError::AlreadyEncoded => Self::Keys,
        }
    }
}

impl From<EncryptError> for Lacking {
    fn from(error: EncryptError) -> Self {
        match error {
            EncryptError::InsufficientSize(lacking) => Self::Room(lacking.required_size),
            EncryptError::EncryptExhausted => Self::Keys,
        }
    }
}

/// Appends what `write` produces, growing the buffer if it asks for more. Returns false if it
/// fails.
fn append(
    out: &mut Vec<u8>,
    mut room: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, Lacking>,
) -> bool {
    let end = out.len();
    loop {
        out.resize(end + room, 0);
        match write(&mut out[end..]) {
            Ok(written) => {
                out.truncate(end + written);
                return true;
            }
            Err(Lacking::Room(needed)) if needed > room => room = needed,
            Err(_) => {
                out.truncate(end);
                return false;
            }
        }
    }
}

impl fmt::Debug for Conversation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conversation")
            .field("phase", &self.phase)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use rand::rngs::SmallRng;
    use rand::{Rng, SeedableRng};
    use rollcall_core::limits;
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
    fn converse(
        (server, client): &(Arc<ServerConfig>, Arc<ClientConfig>),
        mut change: impl FnMut(&mut Vec<u8>),
    ) -> Vec<u8> {
        let name = ServerName::try_from("localhost").expect("a name");
        let mut client = ClientConnection::new(Arc::clone(client), name).expect("a client");
        let mut server = Conversation::new(Arc::clone(server)).expect("a server");
        let (mut room, mut heard) = (Room::default(), Vec::new());
        io::Write::write_all(&mut client.writer(), b"text").expect("room");
        for _ in 0..8 {
            let mut said = Vec::new();
            while client.wants_write() {
                client.write_tls(&mut said).expect("room");
            }
            change(&mut said);
            // In pieces, as a network delivers them.
            for piece in said.chunks(said.len() / 3 + 1) {
                let outcome = server.hear(piece, &mut room);
                heard.extend_from_slice(room.heard());
                if outcome.is_err() {
                    return heard;
                }
            }
            let mut answer = Vec::new();
            server.say_own(&mut answer);
            if server.is_open() {
                server.say(b"heard", &mut answer);
            }
            let mut left = &answer[..];
            while !left.is_empty() {
                client.read_tls(&mut left).expect("bytes in memory");
                if client.process_new_packets().is_err() {
                    return heard;
                }
            }
        }
        heard
    }

    #[test]
    fn what_was_changed_on_its_way_is_never_taken_for_what_was_said() {
        for version in [&version::TLS12, &version::TLS13] {
            let sides = sides(version);
            assert_eq!(converse(&sides, |_| {}), b"text");
            let mut refused = 0;
            for seed in 0..2_000 {
                let mut random = SmallRng::seed_from_u64(seed);
                let turn = random.gen_range(0..3);
                let mut turns = 0;
                let heard = converse(&sides, |said| {
                    turns += 1;
                    if turns - 1 == turn && !said.is_empty() {
                        mangle(said, &mut random);
                    }
                });
                assert!(b"text".starts_with(&heard), "seed {seed} of {version:?}");
                refused += usize::from(heard.is_empty());
            }
            // The other runs changed only unauthenticated bytes, such as the version in the first
            // record's header.
            assert!(refused > 1_000, "{refused} of 2000");
        }
    }

    fn mangle(said: &mut Vec<u8>, random: &mut SmallRng) {
        let at = random.gen_range(0..said.len());
        match random.gen_range(0..6) {
            0 => said[at] ^= 1 << random.gen_range(0..8),
            1 => said.truncate(at),
            2 => said.insert(at, random.r#gen()),
            3 => drop(said.remove(at)),
            4 => said.extend_from_within(at..),
            _ => said[at..].fill_with(|| random.r#gen()),
        }
    }

    #[test]
    fn an_idle_conversation_holds_no_buffer() {
        let (server, client) = sides(&version::TLS13);
        let name = ServerName::try_from("localhost").expect("a name");
        let mut client = ClientConnection::new(client, name).expect("a client");
        let mut server = Conversation::new(server).expect("a server");
        let mut room = Room::default();
        while client.is_handshaking() || server.is_greeting() {
            let (mut said, mut answer) = (Vec::new(), Vec::new());
            while client.wants_write() {
                client.write_tls(&mut said).expect("room");
            }
            server.hear(&said, &mut room).expect("a greeting");
            server.say_own(&mut answer);
            client.read_tls(&mut &answer[..]).expect("bytes in memory");
            client.process_new_packets().expect("a greeting");
        }

        assert_eq!((server.begun.capacity(), server.own.capacity()), (0, 0));
        let mut records = Vec::new();
        server.say(&[0; limits::TLS_SEND_BYTES], &mut records);
        assert!(records.len() > limits::TLS_SEND_BYTES);
        assert_eq!((server.begun.capacity(), server.own.capacity()), (0, 0));
    }
}

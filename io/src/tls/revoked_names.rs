//! Revokes all certificates of a name, including those whose serial numbers nobody recorded.
//!
//! A revoked name is an ordinary entry of the authority's revocation list, whose serial number
//! encodes the name and a time. It is therefore signed, is copied with the list, and does no harm to
//! a verifier that does not know it.
//!
//! ```text
//! "name" (4 bytes)   hash of the common name (11)   Unix seconds, big-endian (5)
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};

use super::{TlsFileError, file_error};

const MARK: &[u8] = b"name";
const HASH_BYTES: usize = 11;
const TIME_BYTES: usize = 5;

type NameHash = [u8; HASH_BYTES];

/// Revokes the certificates of one common name that are valid from a given second or earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevokedName {
    hash: NameHash,
    until_s: i64,
}

impl RevokedName {
    /// Revokes the certificates of `name` whose validity starts at or before `until_s`.
    pub fn new(name: &str, until_s: i64) -> Self {
        Self { hash: hash(name), until_s: until_s.clamp(0, (1 << (8 * TIME_BYTES)) - 1) }
    }

    /// Decodes an entry of a revocation list. Returns `None` for the serial number of a certificate.
    pub fn from_serial(serial: &[u8]) -> Option<Self> {
        let (hash, time) = serial.strip_prefix(MARK)?.split_first_chunk()?;
        let time: [u8; TIME_BYTES] = time.try_into().ok()?;
        let until_s = time.iter().fold(0, |sum, byte| (sum << 8) | i64::from(*byte));
        Some(Self { hash: *hash, until_s })
    }

    /// The serial number under which a revocation list holds this entry.
    pub fn to_serial(self) -> Vec<u8> {
        let time = self.until_s.to_be_bytes();
        [MARK, &self.hash[..], &time[time.len() - TIME_BYTES..]].concat()
    }

    /// Whether this entry is for the common name `name`.
    pub fn is_for(self, name: &str) -> bool {
        self.hash == hash(name)
    }

    /// The latest start of validity that is revoked, in Unix seconds.
    pub fn until_s(self) -> i64 {
        self.until_s
    }
}

/// The low bytes of the 128-bit FNV-1a hash, which must never change. It need not resist attacks:
/// the authority chooses the names, and a collision only revokes more.
fn hash(name: &str) -> NameHash {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;
    let step = |hash: u128, byte: u8| (hash ^ u128::from(byte)).wrapping_mul(PRIME);
    let bytes = name.bytes().fold(BASIS, step).to_le_bytes();
    std::array::from_fn(|index| bytes[index])
}

/// The entries of some revocation lists, by the name of their issuer.
#[derive(Debug)]
pub(super) struct Revocations(BTreeMap<Vec<u8>, IssuerRevocations>);

#[derive(Debug, Default)]
struct IssuerRevocations {
    /// The latest time for each name.
    names: BTreeMap<NameHash, i64>,
    serials: BTreeSet<Vec<u8>>,
}

impl Revocations {
    /// Collects the entries of the revocation lists of `file`.
    pub(super) fn read(
        file: &Path,
        lists: &[CertificateRevocationListDer<'_>],
    ) -> Result<Self, TlsFileError> {
        let mut issuers = BTreeMap::<_, IssuerRevocations>::new();
        for list in lists {
            let parsed = x509_parser::parse_x509_crl(list);
            let (_, list) = parsed.map_err(|error| file_error(file, error))?;
            let revoked = issuers.entry(list.issuer().as_raw().to_vec()).or_default();
            for entry in list.iter_revoked_certificates() {
                revoked.serials.insert(entry.raw_serial().to_vec());
                if let Some(name) = RevokedName::from_serial(entry.raw_serial()) {
                    let until_s = revoked.names.entry(name.hash).or_insert(name.until_s);
                    *until_s = name.until_s.max(*until_s);
                }
            }
        }
        Ok(Self(issuers))
    }

    /// Fails if the certificate is listed, or if its name was revoked after it was issued.
    pub(super) fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        let parsed = x509_parser::parse_x509_certificate(certificate);
        let (_, parsed) = parsed.map_err(|_| CertificateError::BadEncoding)?;
        let Some(revoked) = self.0.get(parsed.issuer().as_raw()) else {
            return Ok(());
        };
        let name = parsed.subject().iter_common_name().next().and_then(|it| it.as_str().ok());
        let until_s = revoked.names.get(&hash(name.unwrap_or_default()));
        let is_revoked = revoked.serials.contains(parsed.raw_serial())
            || until_s.is_some_and(|it| parsed.validity().not_before.timestamp() <= *it);
        if is_revoked { Err(CertificateError::Revoked.into()) } else { Ok(()) }
    }
}

/// The trust version at which each name was last revoked. A list that is briefly missing from its file
/// does not revoke its names a second time.
#[derive(Clone, Debug, Default)]
pub(super) struct RevocationHistory(BTreeMap<NameHash, NameRevocation>);

#[derive(Clone, Copy, Debug)]
struct NameRevocation {
    until_s: i64,
    trust_version: u64,
}

impl RevocationHistory {
    /// Records the names that `revocations` revoke for the first time, or until a later time.
    pub(super) fn record(&mut self, revocations: &Revocations, trust_version: u64) {
        for (&name, &until_s) in revocations.0.values().flat_map(|it| &it.names) {
            if self.0.get(&name).is_none_or(|known| known.until_s < until_s) {
                self.0.insert(name, NameRevocation { until_s, trust_version });
            }
        }
    }

    pub(super) fn is_revoked_after(&self, name: &str, trust_version: u64) -> bool {
        self.0.get(&hash(name)).is_some_and(|it| it.trust_version > trust_version)
    }
}

/// Verifies a client's certificate, and then that its name is not revoked.
#[derive(Debug)]
pub(super) struct RevokingVerifier {
    pub(super) signed: Arc<dyn ClientCertVerifier>,
    pub(super) revocations: Arc<Revocations>,
}

impl ClientCertVerifier for RevokingVerifier {
    fn offer_client_auth(&self) -> bool {
        self.signed.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.signed.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.signed.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.signed.verify_client_cert(certificate, intermediates, now)?;
        self.revocations.check(certificate).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.signed.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.signed.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signed.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_serial_number_of_a_revoked_name_has_a_fixed_layout() {
        let revoked = RevokedName::new("a", 0x01_0203_0405);

        let serial = revoked.to_serial();

        let hash = b"\x64\x89\x4a\x4e\x70\x2b\x91\x78\xaf\x8c\x1a";
        assert_eq!(serial, [&b"name"[..], &hash[..], &[1, 2, 3, 4, 5][..]].concat());
        assert_eq!(RevokedName::from_serial(&serial), Some(revoked));
        assert!(revoked.is_for("a") && !revoked.is_for("b"));
        assert_eq!(RevokedName::from_serial(&serial[..19]), None);
        assert_eq!(RevokedName::from_serial(&[7; 20]), None);
    }
}

//! A file of certificate authorities with their revocation lists, and its verdict on a certificate that
//! was accepted earlier.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, RootCertStore};

use super::revoked_names::{Revocations, RevokingVerifier};
use super::{TlsFileError, certificates, file_error, provider, sections};

/// Why an open connection must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Distrust {
    #[error("the peer's certificate is revoked")]
    Revoked,
    /// The peer may return with another certificate, as it does in the rotation of an authority.
    #[error("the authority of the peer's certificate is no longer trusted")]
    AuthorityRemoved,
}

/// The side of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsSide {
    Client,
    Server,
}

/// The content of an authority's file.
#[derive(Debug)]
pub(crate) struct Authority {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) lists: Vec<CertificateRevocationListDer<'static>>,
    pub(super) revocations: Arc<Revocations>,
    pub(super) client_verifier: Arc<dyn ClientCertVerifier>,
}

impl Authority {
    /// Reads a file. With `allows_anonymous`, its verifier accepts a client without a certificate.
    pub(crate) fn read(file: &Path, allows_anonymous: bool) -> Result<Arc<Self>, TlsFileError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(file)? {
            roots.add(certificate).map_err(|error| file_error(file, error))?;
        }
        let (roots, lists) = (Arc::new(roots), sections(file)?);
        let revocations = Arc::new(Revocations::read(file, &lists)?);
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
            .with_crls(lists.clone())
            .only_check_end_entity_revocation()
            // An authority that has revoked nothing needs no list.
            .allow_unknown_revocation_status();
        let builder = if allows_anonymous { builder.allow_unauthenticated() } else { builder };
        let signed = builder.build().map_err(|error| file_error(file, error))?;
        let client_verifier =
            Arc::new(RevokingVerifier { signed, revocations: Arc::clone(&revocations) });
        Ok(Arc::new(Self { roots, lists, revocations, client_verifier }))
    }

    /// Whether `earlier` has an authority that this file lacks.
    pub(super) fn lacks_root_of(&self, earlier: &Self) -> bool {
        earlier.roots.roots.iter().any(|root| !self.roots.roots.contains(root))
    }

    /// Checks only the revocation lists, which takes no signature check.
    pub(super) fn check_revocation(&self, chain: &[CertificateDer<'_>]) -> Option<Distrust> {
        self.revocations.check(chain.first()?).err().map(|_| Distrust::Revoked)
    }

    /// Checks the chain that the `peer` side has presented. Expiry does not end a connection.
    pub(crate) fn check(&self, chain: &[CertificateDer<'_>], peer: TlsSide) -> Option<Distrust> {
        use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
        if let Some(revoked) = self.check_revocation(chain) {
            return Some(revoked);
        }
        let (leaf, intermediates) = chain.split_first()?;
        let at = latest_valid_time(leaf);
        let verified = match peer {
            TlsSide::Client => {
                self.client_verifier.verify_client_cert(leaf, intermediates, at).map(drop)
            }
            TlsSide::Server => ParsedCertificate::try_from(leaf).and_then(|leaf| {
                let algorithms = provider().signature_verification_algorithms.all;
                let roots = &self.roots;
                verify_server_cert_signed_by_trust_anchor(
                    &leaf,
                    roots,
                    intermediates,
                    at,
                    algorithms,
                )
            }),
        };
        match verified {
            Ok(())
            | Err(rustls::Error::InvalidCertificate(
                Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. },
            )) => None,
            Err(_) => Some(Distrust::AuthorityRemoved),
        }
    }
}

/// The current time, or the last second of a certificate that has expired. Its expiry would hide an
/// unknown issuer.
fn latest_valid_time(certificate: &CertificateDer<'_>) -> UnixTime {
    let parsed = x509_parser::parse_x509_certificate(certificate).ok();
    let end_s = parsed.and_then(|(_, it)| u64::try_from(it.validity().not_after.timestamp()).ok());
    let seconds = UnixTime::now().as_secs().min(end_s.unwrap_or(u64::MAX));
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

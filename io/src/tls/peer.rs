//! Mutual TLS between nodes. Both certificates must be signed by the authority for nodes.
//!
//! A certificate's name is checked only after the peer has stated its identity, because the dialer
//! knows just an address, which proves nothing.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Connection, DigitallySignedStruct,
    ServerConfig, SignatureScheme, version,
};
use x509_parser::extensions::GeneralName;

use super::authority::{Authority, TlsSide};
use super::revoked_names::Revocations;
use super::trust::{PeerRole, TrustCheck};
use super::{TlsCredentials, TlsFileError, file_error, provider};

/// A placeholder server name. The real name is checked after the link handshake.
const PLACEHOLDER_NAME: &str = "node";

/// The TLS settings of peer links.
#[derive(Clone, Debug)]
pub struct LinkTls {
    /// This node's certificate, and how peers are verified.
    pub credentials: Arc<TlsCredentials>,
    /// Whether peers without a certificate are refused.
    pub is_required: bool,
}

impl LinkTls {
    /// Creates the session for an outbound link.
    pub(crate) fn dial(&self) -> Result<(Connection, TrustCheck), rustls::Error> {
        let trust = TrustCheck::new(&self.credentials, PeerRole::Node(TlsSide::Server));
        let name =
            ServerName::try_from(PLACEHOLDER_NAME).expect("the constant is a valid DNS name");
        Ok((ClientConnection::new(self.configs()?.client, name)?.into(), trust))
    }

    /// The configuration for an inbound link.
    pub(crate) fn accept(&self) -> Result<(Arc<ServerConfig>, TrustCheck), rustls::Error> {
        let trust = TrustCheck::new(&self.credentials, PeerRole::Node(TlsSide::Client));
        Ok((self.configs()?.server, trust))
    }

    fn configs(&self) -> Result<PeerTlsConfigs, rustls::Error> {
        let configs = self.credentials.current().peer.clone();
        configs
            .ok_or_else(|| rustls::Error::General("no certificate authority for nodes".to_owned()))
    }
}

/// A node's configurations for dialing and for accepting.
#[derive(Clone, Debug)]
pub(super) struct PeerTlsConfigs {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl PeerTlsConfigs {
    /// `nodes` is the content of the file `authority`.
    pub(super) fn new(
        authority: &Path,
        nodes: &Authority,
        chain: &[CertificateDer<'static>],
        key: &PrivateKeyDer<'static>,
    ) -> Result<Self, TlsFileError> {
        let provider = provider();
        let (roots, revocations) = (Arc::clone(&nodes.roots), Arc::clone(&nodes.revocations));
        let signed = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider))
            .with_crls(nodes.lists.clone())
            .only_check_end_entity_revocation()
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| file_error(authority, error))?;
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&version::TLS13])
            .expect("the crypto provider supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyNameVerifier(signed, revocations)))
            .with_client_auth_cert(chain.to_vec(), key.clone_key())
            .map_err(|error| file_error(authority, error))?;
        // Links are few and long-lived, so disable resumption: each presents its certificates, and
        // no ticket follows the handshake.
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&version::TLS13])
            .expect("the crypto provider supports TLS 1.3")
            .with_client_cert_verifier(Arc::clone(&nodes.client_verifier))
            .with_single_cert(chain.to_vec(), key.clone_key())
            .map_err(|error| file_error(authority, error))?;
        server.send_tls13_tickets = 0;
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }
}

/// Accepts any certificate signed by the authority for nodes, whatever its host names, unless it
/// is revoked.
#[derive(Debug)]
struct AnyNameVerifier(Arc<WebPkiServerVerifier>, Arc<Revocations>);

impl ServerCertVerifier for AnyNameVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Self(signed, revoked) = self;
        revoked.check(certificate)?;
        // The name is checked last, so a name error means that all other checks passed.
        match signed.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// The DNS names of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CertificateNames(Vec<Box<str>>);

impl CertificateNames {
    /// The names in the peer's certificate.
    pub(crate) fn of(tls: &Connection) -> Self {
        let first = tls.peer_certificates().and_then(<[_]>::first);
        let parsed = first.and_then(|first| x509_parser::parse_x509_certificate(first).ok());
        let Some((_, parsed)) = parsed else {
            return Self(Vec::new());
        };
        let alternative = parsed.subject_alternative_name().ok().flatten();
        let names =
            alternative.iter().flat_map(|names| &names.value.general_names).filter_map(|name| {
                match name {
                    GeneralName::DNSName(name) => Some(Box::from(*name)),
                    _ => None,
                }
            });
        Self(names.collect())
    }

    /// Whether the names include `node.cluster` or `*.cluster`.
    pub(crate) fn covers(&self, node: &str, cluster: &str) -> bool {
        self.0.iter().any(|name| {
            let ending = name.len().checked_sub(cluster.len());
            let parts = ending.and_then(|at| name.split_at_checked(at));
            parts.is_some_and(|(before, behind)| {
                let label = before.strip_suffix('.');
                behind.eq_ignore_ascii_case(cluster)
                    && label.is_some_and(|label| label == "*" || label.eq_ignore_ascii_case(node))
            })
        })
    }
}

impl fmt::Display for CertificateNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            [] => f.write_str("nobody"),
            names => f.write_str(&names.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_for_nodes_of_its_cluster_alone() {
        let names =
            |names: &[&str]| CertificateNames(names.iter().map(|name| Box::from(*name)).collect());

        assert!(names(&["n1.prod"]).covers("N1", "prod"));
        assert!(names(&["10.example", "*.prod"]).covers("web-1.example.com", "prod"));
        for (name, node, cluster) in [
            ("n1.prod", "n2", "prod"),
            ("n1.prod", "n1", "staging"),
            ("*.prod", "n1", "od"),
            ("prod", "", "prod"),
            ("*", "n1", "prod"),
            ("", "", ""),
        ] {
            assert!(!names(&[name]).covers(node, cluster), "{name} {node}");
        }
    }
}

//! Mutual TLS between nodes that share the cluster secret, without certificates.
//!
//! Every node derives the same Ed25519 key from the secret. Both sides present it as a raw public key
//! (RFC 7250), and accept no other.

use std::sync::Arc;

use aws_lc_rs::signature::Ed25519KeyPair;
use rollcall_cluster::link::Secret;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, ClientHello};
use rustls::sign::CertifiedKey;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, Connection,
    DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, ServerConfig,
    SignatureScheme, version,
};

use super::provider;

/// The server name by which a dialer selects this kind of TLS.
const SERVER_NAME: &str = "cluster-secret";
/// Salts the hardening, and labels the derivation. It does not contain the cluster's name, so that a
/// node with another name gets as far as the refusal that says so.
const PURPOSE: &str = "rollcall link tls";

/// A node's configurations for dialing and for accepting.
#[derive(Debug)]
pub(crate) struct SecretTls {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl SecretTls {
    /// Any client of the link port gets the public key, so the secret is hardened against guessing.
    pub(crate) fn new(secret: &Secret) -> Self {
        Self::from_seed(&secret.hardened(PURPOSE).derive(PURPOSE, &[]))
            .expect("any 32 bytes are an Ed25519 seed, and the provider supports TLS 1.3")
    }

    fn from_seed(seed: &[u8]) -> Option<Self> {
        let provider = provider();
        let document = Ed25519KeyPair::from_seed_unchecked(seed).ok()?.to_pkcs8v1().ok()?;
        let private = PrivatePkcs8KeyDer::from(document.as_ref().to_vec());
        let private = provider.key_provider.load_private_key(private.into()).ok()?;
        let public = private.public_key()?.into_owned();
        let key = Arc::new(CertifiedKey::new(vec![public.to_vec().into()], private));
        let verifier =
            Arc::new(SameKey { public, algorithms: provider.signature_verification_algorithms });
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&version::TLS13])
            .ok()?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                Arc::clone(&key),
            )));
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13])
            .ok()?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(key)));
        server.send_tls13_tickets = 0;
        Some(Self { client: Arc::new(client), server: Arc::new(server) })
    }

    /// Creates the session for an outbound link.
    pub(crate) fn dial(&self) -> Result<Connection, Error> {
        let name = ServerName::try_from(SERVER_NAME).expect("the constant is a valid DNS name");
        Ok(ClientConnection::new(Arc::clone(&self.client), name)?.into())
    }

    /// The configuration for an inbound link.
    pub(crate) fn accept(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }

    pub(crate) fn is_selected_by(hello: &ClientHello<'_>) -> bool {
        hello.server_name() == Some(SERVER_NAME)
    }

    /// Whether a handshake has failed because one side did not accept the other's key.
    pub(crate) fn is_other_secret(error: &Error) -> bool {
        matches!(
            error,
            Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
                | Error::AlertReceived(AlertDescription::AccessDenied)
        )
    }
}

/// Accepts a peer that proves that it has this node's own key.
#[derive(Debug)]
struct SameKey {
    public: SubjectPublicKeyInfoDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl SameKey {
    fn check_key(&self, presented: &CertificateDer<'_>) -> Result<(), Error> {
        let is_same = **presented == *self.public;
        is_same.then_some(()).ok_or(CertificateError::ApplicationVerificationFailure.into())
    }

    fn check_signature(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &self.public, signature, &self.algorithms)
    }
}

/// The methods that the verifiers of both sides have.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            _: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.check_signature(message, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for SameKey {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_key(key).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for SameKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_key(key).map(|()| ClientCertVerified::assertion())
    }

    signature_checks!();
}

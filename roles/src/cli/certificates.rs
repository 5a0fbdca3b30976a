//! `rollcall tls`: issues certificates for operators who have no certificate authority.
//!
//! A directory holds two authorities: one signs node certificates, and the other signs client and
//! operator certificates. A client therefore cannot pass for a node.

mod ledger;

use std::path::PathBuf;
use std::{fs, io};

use clap::ValueEnum;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SerialNumber,
};
use rollcall_base::output::{Output, warn};
use rollcall_base::text::near_matches;
use rollcall_base::text::printable::printable;
use rollcall_io::clock::Clock;
use rollcall_io::tls::{IssuedCertificate, organization};
use rollcall_protocol::encoding::pem;
use time::{Duration, OffsetDateTime};

use crate::cli::output_file::{Readers, replace};
use ledger::Ledger;

/// The validity of an authority.
const AUTHORITY_DAYS: i64 = 10 * 365;
/// The validity of an issued certificate.
const SIGNED_DAYS: i64 = 365;
/// Certificates are backdated so that hosts with slow clocks accept them.
const BACKDATE: Duration = Duration::DAY;

/// The kind of party that a certificate identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CertificateKind {
    /// A client that publishes and subscribes
    Client,
    /// An operator with full admin access
    Operator,
    /// A node of the cluster
    Node,
}

impl CertificateKind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Operator => "operator",
            Self::Node => "node",
        }
    }

    /// The authority that signs this kind of certificate.
    fn authority(self) -> &'static str {
        match self {
            Self::Node => NODES,
            Self::Client | Self::Operator => CLIENTS,
        }
    }
}

/// The name of the certificate that all nodes can share. Any other name is valid only for the node
/// of that name.
const ANY_NODE: &str = "node";
const NODES: &str = "nodes-ca";
const CLIENTS: &str = "clients-ca";

/// Why a certificate command failed.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file cannot be read or written.
    #[error("{path}: {1}", path = .0.display())]
    File(PathBuf, io::Error),
    /// An authority exists already, and others may depend on it.
    #[error("{} already exists; use `rollcall tls sign` to issue more certificates, or --folder to choose another directory", .0.display())]
    Exists(PathBuf),
    /// The arguments or the authority's files are invalid.
    #[error("{0}")]
    Invalid(String),
}

impl From<rcgen::Error> for CertificateError {
    fn from(error: rcgen::Error) -> Self {
        Self::Invalid(format!(
            "cannot create the certificate: {error}; check the names, and the authority's files in --folder"
        ))
    }
}

/// A directory with a cluster's authorities and the certificates they issued.
#[derive(Debug)]
pub struct CertificateFolder(PathBuf);

impl CertificateFolder {
    /// Uses the directory at `path`.
    pub fn at(path: PathBuf) -> Self {
        Self(path)
    }

    /// Creates both authorities of the cluster `name`, and one certificate each for its nodes, an
    /// operator and a client. Returns instructions for using them.
    pub fn init(&self, name: &str, hosts: &[String]) -> Result<Output, CertificateError> {
        let Self(folder) = self;
        fs::create_dir_all(folder)
            .map_err(|error| CertificateError::File(folder.clone(), error))?;
        for (authority, subject) in [(NODES, "nodes"), (CLIENTS, "clients")] {
            let file = self.file(authority, "pem");
            if file.exists() {
                return Err(CertificateError::Exists(file));
            }
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
            // A revocation list applies to every authority of its issuer's name, so the
            // authorities of a rotation need different names.
            let id = crc32fast::hash(key.public_key_raw());
            let common_name = format!("{name} {subject} {id:08x}");
            let mut params = params(name, subject, &common_name, AUTHORITY_DAYS);
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
            self.write(authority, &params.self_signed(&key)?.pem(), &key)?;
        }
        self.issue("node", CertificateKind::Node, hosts)?;
        self.issue("operator", CertificateKind::Operator, &[])?;
        self.issue("client", CertificateKind::Client, &[])?;
        let path = |name: &str, extension| self.file(name, extension).display().to_string();
        let settings = format!(
            "# TLS settings for operators. Usage: rollcall status --config {} --http https://{}:9615\n\
             [tls]\ncertificate = {:?}\nkey = {:?}\nauthority = {:?}\n",
            path("operator", "toml"),
            hosts.first().map_or("HOST", String::as_str),
            path("operator", "pem"),
            path("operator", "key"),
            path(NODES, "pem"),
        );
        let file = self.file("operator", "toml");
        replace(&file, Readers::All, &settings)
            .map_err(|error| CertificateError::File(file, error))?;
        Ok(Output::local_text(&format!(
            "Copy these files to every node, and add this to its configuration:\n\n\
             [tls]\ncertificate = {:?}\nkey = {:?}\nauthority = {:?}\nclient_authority = {:?}\n\n\
             Operators: pass --config {} to rollcall commands.\n\
             Clients: use the certificate {} with the key {}, and trust {}.\n\
             Browsers: trust the same file, and import the result of `openssl pkcs12 -export -in {} -inkey {} -out client.p12`.\n\
             Keep {} and {} secret and off the nodes: they can sign any certificate.\n",
            path("node", "pem"),
            path("node", "key"),
            path(NODES, "pem"),
            path(CLIENTS, "pem"),
            path("operator", "toml"),
            path("client", "pem"),
            path("client", "key"),
            path(NODES, "pem"),
            path("client", "pem"),
            path("client", "key"),
            path(NODES, "key"),
            path(CLIENTS, "key"),
        )))
    }

    /// Issues a certificate for one year, replacing the files of the same name. Returns a message
    /// that names them.
    pub fn sign(
        &self,
        name: &str,
        holder: CertificateKind,
        hosts: &[String],
    ) -> Result<Output, CertificateError> {
        check_name(name)?;
        let ledger = self.ledger(holder.authority())?;
        let earlier = IssuedCertificate::read(&self.file(name, "pem"));
        let is_renewal = earlier.is_ok_and(|it| !ledger.is_revoked(&it.serial));
        self.issue(name, holder, hosts)?;
        if holder != CertificateKind::Node && !hosts.is_empty() {
            warn("--hosts has no effect without --for node");
        }
        if holder == CertificateKind::Operator {
            warn(&format!("the certificate {name} gives full admin access to its holder"));
        }
        if is_renewal {
            warn(&format!(
                "the earlier certificate of {name} stays valid; if its key has leaked, run `rollcall tls revoke {name}` and sign again"
            ));
        }
        let [certificate, key] = ["pem", "key"].map(|extension| self.file(name, extension));
        Ok(Output::line(format!("Wrote {} and {}", certificate.display(), key.display())))
    }

    fn issue(
        &self,
        name: &str,
        holder: CertificateKind,
        hosts: &[String],
    ) -> Result<(), CertificateError> {
        let cluster = self.cluster(holder.authority())?;
        let names = match (holder, hosts) {
            (CertificateKind::Node, []) => {
                let why =
                    "a node certificate needs --hosts: the host names and IP addresses of the node";
                return Err(CertificateError::Invalid(why.to_owned()));
            }
            (CertificateKind::Node, hosts) => {
                let node = if name == ANY_NODE { "*" } else { name };
                let peer_name = format!("{node}.{cluster}");
                hosts.iter().cloned().chain([peer_name]).collect()
            }
            (_, _) => vec![name.to_owned()],
        };
        let issuer = self.issuer(holder.authority())?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = params(&cluster, holder.as_str(), name, SIGNED_DAYS);
        let mut ledger = self.ledger(holder.authority())?;
        let not_before_s = ledger.start_of_next(name, params.not_before.unix_timestamp());
        params.not_before =
            OffsetDateTime::from_unix_timestamp(not_before_s).unwrap_or(params.not_before);
        params.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if holder == CertificateKind::Node {
            let server_auth = ExtendedKeyUsagePurpose::ServerAuth;
            params.extended_key_usages.push(server_auth);
        }
        self.write(name, &params.signed_by(&key, &issuer)?.pem(), &key)?;
        ledger.record_issued(name, &self.certificate(name)?);
        ledger.save()
    }

    /// Revokes every certificate issued to a name so far. Nodes close their connections once they reload
    /// the authority's file. An unknown name is probably mistyped, so it needs `anyway`.
    pub fn revoke(&self, name: &str, anyway: bool) -> Result<Output, CertificateError> {
        check_name(name)?;
        let file = self.file(name, "pem");
        let current = file.exists().then(|| self.certificate(name)).transpose()?;
        // The file may have been renamed, and nodes know a certificate by its subject.
        let name = current.as_ref().map_or(name, |it| &it.subject.name);
        let is_node = |it: &&IssuedCertificate| *it.subject.role == *CertificateKind::Node.as_str();
        let of_node = current.as_ref().filter(is_node);
        let of_client = current.as_ref().filter(|it| !is_node(it));
        let is_node_name = of_node.is_some() || self.ledger(NODES)?.has_issued(name);
        if current.is_none() && !is_node_name && !anyway && !self.ledger(CLIENTS)?.has_issued(name)
        {
            let files = file.parent().and_then(|it| it.read_dir().ok());
            let names = files.into_iter().flatten().filter_map(|it| {
                Some(it.ok()?.file_name().to_str()?.strip_suffix(".pem")?.to_owned())
            });
            let near = near_matches::among(name, names);
            return Err(CertificateError::Invalid(format!(
                "{} does not exist, and the directory has no record of {name:?}{near}; check the name and --folder, or pass --anyway",
                file.display()
            )));
        }
        // A node's name may have belonged to a client before, without a record.
        let mut files = self.revoke_at(CLIENTS, name, of_client)?;
        let mut advice = "";
        if is_node_name {
            files = format!("{} and {files}", self.revoke_at(NODES, name, of_node)?);
            advice = " A node that must stay in the cluster needs its next certificate first.";
        }
        Ok(Output::line(format!(
            "Revoked {name}. Copy {files} to every node, which then closes the connections of {name} within 2 s.{advice}"
        )))
    }

    /// Adds a name to an authority's revocation list, and returns the path of the changed file.
    fn revoke_at(
        &self,
        authority: &str,
        name: &str,
        current: Option<&IssuedCertificate>,
    ) -> Result<String, CertificateError> {
        let (issuer, now) = (self.issuer(authority)?, now());
        let mut ledger = self.ledger(authority)?;
        if let Some(current) = current {
            ledger.record_issued(name, current);
        }
        ledger.revoke(name, (now - BACKDATE).unix_timestamp());
        ledger.save()?;
        let revoked = ledger.revoked_serials().map(|serial| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        });
        let seconds = now.unix_timestamp().to_be_bytes();
        let params = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::days(AUTHORITY_DAYS),
            crl_number: SerialNumber::from_slice(&seconds),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let file = self.file(authority, "pem");
        let list = params.signed_by(&issuer)?.pem()?;
        let text = with_revocation_list(&self.read(authority, "pem")?, &list);
        replace(&file, Readers::All, &text)
            .map_err(|error| CertificateError::File(file.clone(), error))?;
        Ok(file.display().to_string())
    }

    fn ledger(&self, authority: &str) -> Result<Ledger, CertificateError> {
        Ledger::read(self.file(authority, "issued"), self.file(authority, "revoked"))
    }

    fn certificate(&self, name: &str) -> Result<IssuedCertificate, CertificateError> {
        let certificate = IssuedCertificate::read(&self.file(name, "pem"));
        certificate.map_err(|error| CertificateError::Invalid(error.to_string()))
    }

    /// The cluster name in an authority's certificate.
    fn cluster(&self, authority: &str) -> Result<String, CertificateError> {
        let organization = organization(&self.file(authority, "pem"));
        organization.map_err(|error| CertificateError::Invalid(error.to_string()))
    }

    fn issuer(&self, authority: &str) -> Result<Issuer<'static, KeyPair>, CertificateError> {
        let unusable = |extension, why: &str, error: rcgen::Error| {
            let error = io::Error::other(format!("{why} ({error})"));
            CertificateError::File(self.file(authority, extension), error)
        };
        let key = KeyPair::from_pem(&self.read(authority, "key")?)
            .map_err(|error| unusable("key", pem::NO_KEY, error))?;
        Issuer::from_ca_cert_pem(&self.read(authority, "pem")?, key)
            .map_err(|error| unusable("pem", pem::NO_CERTIFICATE, error))
    }

    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.0.join(format!("{name}.{extension}"))
    }

    fn read(&self, name: &str, extension: &str) -> Result<String, CertificateError> {
        let file = self.file(name, extension);
        let text = fs::read(&file).and_then(|bytes| pem::text(&bytes).map_err(io::Error::other));
        text.map_err(|error| CertificateError::File(file, error))
    }

    /// Writes the key first, so that a reader of the new certificate finds the matching key.
    fn write(&self, name: &str, certificate: &str, key: &KeyPair) -> Result<(), CertificateError> {
        for (extension, readers, text) in
            [("key", Readers::Owner, &*key.serialize_pem()), ("pem", Readers::All, certificate)]
        {
            let file = self.file(name, extension);
            replace(&file, readers, text).map_err(|error| CertificateError::File(file, error))?;
        }
        Ok(())
    }
}

/// Replaces the revocation list that follows the first certificate of an authority's file. What an
/// operator has appended is kept, such as the authority of another data center with its own list.
fn with_revocation_list(file: &str, list: &str) -> String {
    let own = file.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap_or_default();
    let rest = &file[own.len()..];
    let appended = match rest.split_once("-----END X509 CRL-----\n") {
        Some((earlier, after)) if !earlier.contains("-----BEGIN CERTIFICATE-----") => after,
        _ => rest,
    };
    format!("{own}{list}{appended}")
}

fn check_name(name: &str) -> Result<(), CertificateError> {
    let is_file_name = !name.is_empty() && !name.contains('/') && printable(name) == name;
    let why = if !is_file_name || name.starts_with('.') {
        format!(
            "invalid certificate name {name:?}: it must be a file name that does not start with a dot"
        )
    } else if [NODES, CLIENTS].contains(&name) {
        format!("{name:?} is the name of a certificate authority; choose another name")
    } else {
        return Ok(());
    };
    Err(CertificateError::Invalid(why))
}

fn params(cluster: &str, part: &str, name: &str, days: i64) -> CertificateParams {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, cluster);
    subject.push(DnType::OrganizationalUnitName, part);
    subject.push(DnType::CommonName, name);
    let mut params = CertificateParams::default();
    params.distinguished_name = subject;
    params.not_before = now() - BACKDATE;
    params.not_after = now() + Duration::days(days);
    params
}

fn now() -> OffsetDateTime {
    let seconds = Clock::now().wall_ms / 1000;
    let seconds = i64::try_from(seconds).unwrap_or_default();
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_keeps_the_authority_of_another_data_center() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [east, west] = ["east", "west"].map(|name| {
            let folder = CertificateFolder::at(directory.path().join(name));
            folder.init(name, &["127.0.0.1".to_owned()]).expect("an empty directory");
            folder
        });
        west.revoke("node", false).expect("a known name");
        let of_west = west.read(NODES, "pem").expect("a file");
        let both = east.read(CLIENTS, "pem").expect("a file") + &of_west;
        fs::write(east.file(CLIENTS, "pem"), both).expect("a writable file");

        for name in ["client", "operator"] {
            east.revoke(name, false).expect("a known name");

            let file = east.read(CLIENTS, "pem").expect("a file");
            let own = file.strip_suffix(&of_west).expect("the western authority and its list");
            assert_eq!(own.matches("BEGIN X509 CRL").count(), 1);
        }
    }
}

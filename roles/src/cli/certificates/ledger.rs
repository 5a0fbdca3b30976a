//! The records of one certificate authority: what it has issued, and what it has revoked.
//!
//! ```text
//! AUTHORITY.issued     SERIAL NOT_BEFORE NAME
//! AUTHORITY.revoked    SERIAL NAME
//! ```
//!
//! Serial numbers are hexadecimal, and times are Unix seconds. The issued certificates are listed so
//! that verifiers which know only serial numbers reject them too. The list may be incomplete: a
//! [`RevokedName`] covers the rest.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use rollcall_io::tls::{IssuedCertificate, RevokedName};
use rollcall_protocol::encoding::saved_text::BYTE_ORDER_MARK;

use super::CertificateError;
use crate::cli::output_file::{Readers, replace};

/// The content of an authority's two record files.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    issued_file: PathBuf,
    revoked_file: PathBuf,
    issued: Vec<Issued>,
    /// The serial numbers of the revocation list, each with its name.
    revoked: Vec<(Vec<u8>, String)>,
}

#[derive(Debug)]
struct Issued {
    serial: Vec<u8>,
    not_before_s: i64,
    name: String,
}

impl Ledger {
    /// Reads the files. A missing file has no records.
    pub(super) fn read(
        issued_file: PathBuf,
        revoked_file: PathBuf,
    ) -> Result<Self, CertificateError> {
        let issued = records(&issued_file)?.into_iter().filter_map(|(serial, rest)| {
            let (not_before_s, name) = rest.split_once(' ')?;
            Some(Issued { serial, not_before_s: not_before_s.parse().ok()?, name: name.to_owned() })
        });
        Ok(Self {
            issued: issued.collect(),
            revoked: records(&revoked_file)?,
            issued_file,
            revoked_file,
        })
    }

    /// Writes the files that have records.
    pub(super) fn save(&self) -> Result<(), CertificateError> {
        let issued = self
            .issued
            .iter()
            .map(|it| format!("{} {} {}\n", HEX.encode(&it.serial), it.not_before_s, it.name));
        let revoked =
            self.revoked.iter().map(|(serial, name)| format!("{} {name}\n", HEX.encode(serial)));
        for (file, text) in [
            (&self.issued_file, issued.collect::<String>()),
            (&self.revoked_file, revoked.collect()),
        ] {
            if !text.is_empty() {
                replace(file, Readers::All, &text)
                    .map_err(|error| CertificateError::File(file.clone(), error))?;
            }
        }
        Ok(())
    }

    pub(super) fn has_issued(&self, name: &str) -> bool {
        self.issued.iter().any(|it| it.name == name)
    }

    pub(super) fn is_revoked(&self, serial: &[u8]) -> bool {
        self.revoked_serials().any(|it| it == serial)
    }

    /// The entries of the revocation list.
    pub(super) fn revoked_serials(&self) -> impl Iterator<Item = &[u8]> {
        self.revoked.iter().map(|(serial, _)| serial.as_slice())
    }

    pub(super) fn record_issued(&mut self, name: &str, certificate: &IssuedCertificate) {
        if self.issued.iter().all(|it| it.serial != certificate.serial) {
            self.issued.push(Issued {
                serial: certificate.serial.clone(),
                not_before_s: certificate.not_before_s,
                name: name.to_owned(),
            });
        }
    }

    /// When the next certificate of a name becomes valid: at `usual_s`, or later if a revocation
    /// covers that second.
    pub(super) fn start_of_next(&self, name: &str, usual_s: i64) -> i64 {
        let names = self.revoked_serials().filter_map(RevokedName::from_serial);
        let ends = names.filter(|it| it.is_for(name)).map(|it| it.until_s() + 1);
        ends.fold(usual_s, i64::max)
    }

    /// Revokes all certificates of a name. One that is issued now would be valid from `usual_s`.
    pub(super) fn revoke(&mut self, name: &str, usual_s: i64) {
        let mut until_s = self.start_of_next(name, usual_s);
        let mut serials = Vec::new();
        for issued in self.issued.iter().filter(|it| it.name == name) {
            // The clock may have been ahead when the certificate was issued.
            until_s = until_s.max(issued.not_before_s);
            serials.push(issued.serial.clone());
        }
        serials.push(RevokedName::new(name, until_s).to_serial());
        serials.retain(|serial| !self.is_revoked(serial));
        let entries = serials.into_iter().map(|serial| (serial, name.to_owned()));
        self.revoked.extend(entries);
    }
}

/// The serial number and the rest of each line.
fn records(file: &Path) -> Result<Vec<(Vec<u8>, String)>, CertificateError> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| CertificateError::File(file.to_owned(), error))?,
    };
    let records = text.trim_start_matches(BYTE_ORDER_MARK).lines().filter_map(|line| {
        let (serial, rest) = line.split_once(' ').unwrap_or((line, ""));
        let serial = HEX.decode(serial.as_bytes()).ok().filter(|serial| !serial.is_empty())?;
        Some((serial, rest.to_owned()))
    });
    Ok(records.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_revocation_covers_what_came_before_and_nothing_after_within_one_second() {
        let mut ledger = Ledger::default();

        ledger.revoke("orders", 100);
        let second = ledger.start_of_next("orders", 100);
        ledger.revoke("orders", 100);

        assert_eq!((second, ledger.start_of_next("orders", 100)), (101, 102));
        assert_eq!(ledger.start_of_next("orders", 200), 200);
        assert_eq!(ledger.start_of_next("billing", 100), 100);
    }

    #[test]
    fn a_revocation_lists_known_serials_and_survives_a_clock_that_went_back() {
        let issued = |serial, name: &str| Issued {
            serial: vec![serial],
            not_before_s: 500,
            name: name.to_owned(),
        };
        let mut ledger = Ledger {
            issued: vec![issued(1, "orders"), issued(2, "billing"), issued(3, "orders")],
            ..Ledger::default()
        };

        ledger.revoke("orders", 100);

        assert_eq!([1, 2, 3].map(|serial| ledger.is_revoked(&[serial])), [true, false, true]);
        assert_eq!(ledger.start_of_next("orders", 100), 501);
    }
}

//! Checks every encrypted record of a file, and rewrites the file for another key or for none.
//!
//! The rows are copied into a new file, so no free page has their earlier form. A rename then replaces
//! the old file, so a crash leaves one of the two.

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;

use redb::{
    Database, Key, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableHandle,
    Value, WriteTransaction,
};
use rollcall_io::encryption::{Cipher, KeyHeader, KeyUse, Keyring};
use rollcall_io::file::check_regular_file;

use super::scratch::ScratchFile;
use super::{
    CONTENT_FORMAT_KEY, DatabaseSpec, ENCRYPTION_KEY, FORMAT_KEY, METADATA, OpenError,
    SECRET_METADATA, STATE_KEY, SecretTable, begin_write, create_atomically, read_header,
    write_header,
};

/// Reads the tables of one file, and copies them if it has a target.
pub(crate) struct TableWalk<'a> {
    source: ReadTransaction,
    cipher: &'a Cipher,
    target: Option<(&'a WriteTransaction, &'a Cipher)>,
    /// The tables of the source that have not been visited.
    remaining: BTreeSet<String>,
}

impl TableWalk<'_> {
    pub(crate) fn secret<K: Key>(&mut self, table: &SecretTable<K>) -> Result<(), redb::Error> {
        if !self.remaining.remove(table.0.name()) {
            return Ok(());
        }
        let open_copy = |(write, cipher): (_, _)| {
            WriteTransaction::open_table(write, table.0).map(|copy| (copy, cipher))
        };
        let mut target = self.target.map(open_copy).transpose()?;
        for row in self.source.open_table(table.0)?.iter()? {
            let (key, value) = row?;
            let key = key.value();
            let plain = table.open(self.cipher, &key, value.value())?;
            if let Some((copy, cipher)) = &mut target {
                copy.insert(&key, &*table.seal(cipher, &key, plain.into_owned()))?;
            }
        }
        Ok(())
    }

    pub(crate) fn plain<K: Key, V: Value>(
        &mut self,
        table: TableDefinition<K, V>,
    ) -> Result<(), redb::Error> {
        let exists = self.remaining.remove(table.name());
        let Some((write, _)) = self.target.filter(|_| exists) else {
            return Ok(());
        };
        let mut copy = write.open_table(table)?;
        for row in self.source.open_table(table)?.iter()? {
            let (key, value) = row?;
            copy.insert(key.value(), value.value())?;
        }
        Ok(())
    }

    /// Leaves out a table that a start does not read.
    pub(crate) fn skip(&mut self, table: impl TableHandle) {
        self.remaining.remove(table.name());
    }

    /// Leaves out the rows that describe the file itself.
    fn metadata(&mut self) -> Result<(), redb::Error> {
        self.skip(METADATA);
        for row in self.source.open_table(METADATA)?.iter()? {
            let (key, value) = row?;
            let (key, value) = (key.value(), value.value());
            let plain = match key {
                FORMAT_KEY | CONTENT_FORMAT_KEY | ENCRYPTION_KEY => continue,
                STATE_KEY => SECRET_METADATA.open(self.cipher, &key, value)?.into_owned(),
                _ => value.to_vec(),
            };
            if let Some((write, cipher)) = self.target {
                let is_secret = key == STATE_KEY;
                let value =
                    if is_secret { SECRET_METADATA.seal(cipher, &key, plain) } else { plain };
                write.open_table(METADATA)?.insert(key, &*value)?;
            }
        }
        Ok(())
    }
}

/// A file that opens with the node's keys, and whose records are authentic. It is not open for writing.
pub(crate) struct CheckedFile {
    spec: &'static DatabaseSpec,
    path: PathBuf,
    database: Database,
    format: u32,
    header: Option<KeyHeader>,
    cipher: Cipher,
}

impl CheckedFile {
    /// Changes nothing. `None` if the file does not exist. `read` runs beside the check of the records.
    pub(crate) fn open<T>(
        spec: &'static DatabaseSpec,
        path: PathBuf,
        keys: &Keyring,
        read: impl FnOnce(&Database, &Cipher) -> Result<T, redb::Error>,
    ) -> Result<Option<(Self, T)>, OpenError> {
        let failed = |error| spec.classify_error(&path, error);
        check_regular_file(&path).map_err(|error| OpenError::File(path.clone(), error.into()))?;
        if !path.exists() {
            return Ok(None);
        }
        let scratch = ScratchFile::open(&path).map_err(|error| failed(error.into()))?;
        let database = spec.builder().create_with_backend(scratch);
        let database = database.map_err(|error| failed(error.into()))?;
        let format = spec.format_of(&path, &database)?;
        let header = read_header(&database).map_err(failed)?;
        let cipher = spec.cipher_of(&path, &database, keys)?;
        let file = Self { spec, path: path.clone(), database, format, header, cipher };
        let found = thread::scope(|scope| {
            let walk = scope.spawn(|| header.map_or(Ok(()), |_| file.walk(None)));
            let found = read(&file.database, &file.cipher);
            walk.join().unwrap_or_else(|panic| resume_unwind(panic)).and(found)
        });
        Ok(Some((file, found.map_err(failed)?)))
    }

    /// Gives the file the current key, or none. Returns whether it had to be rewritten.
    pub(crate) fn convert(self, keys: &Keyring) -> Result<bool, OpenError> {
        if self.header.map(|it| it.key) == keys.current_id() {
            return Ok(false);
        }
        let (header, cipher) = keys.new_file(KeyUse::DataDirectory).unzip();
        let converted = create_atomically(&self.path, |target| {
            let write = begin_write(target)?;
            self.walk(Some((&write, &cipher.unwrap_or_default())))?;
            write_header(&write, header, self.format)?;
            Ok(write.commit()?)
        });
        converted.map(|()| true).map_err(|error| OpenError::Conversion(self.path.clone(), error))
    }

    fn walk(&self, target: Option<(&WriteTransaction, &Cipher)>) -> Result<(), redb::Error> {
        let source = self.database.begin_read()?;
        let remaining = source.list_tables()?.map(|it| it.name().to_owned()).collect();
        let mut walk = TableWalk { source, cipher: &self.cipher, target, remaining };
        walk.metadata()?;
        (self.spec.tables)(&mut walk)?;
        match walk.remaining.first() {
            Some(name) => Err(redb::Error::Corrupted(format!("the table {name} is unknown"))),
            None => Ok(()),
        }
    }
}

/// Removes the copy that an interrupted conversion has left. It may be in plain text.
pub(crate) fn remove_unfinished(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(path.with_extension("next")) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

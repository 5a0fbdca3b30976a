//! The settings that a systemd unit adds to the configuration file of its node.
//!
//! The token, the cluster secret and the TLS key are not in that file, so a command that is given
//! the file needs the unit too. It reads only what its user may read.

mod unit_file;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use rollcall_base::config::{CREDENTIALS_VARIABLE, KEY_CREDENTIALS, environment_variable};

use crate::cli::args::CommandLine;
use unit_file::UnitFile;

/// The configuration file of the package and the systemd unit.
pub(super) const INSTALLED_FILE: &str = "/etc/rollcall/rollcall.toml";
const UNIT_DIRECTORIES: [&str; 5] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
const CONFIG: &str = "ROLLCALL_CONFIG";

/// The settings of one unit.
#[derive(Default)]
pub(super) struct ServiceUnit {
    pub(super) name: String,
    /// Its variables, and its flags as variables. The path of a credential is that of its source.
    variables: BTreeMap<String, String>,
    /// The environment files and credentials that this user may not read.
    pub(super) unreadable: Vec<String>,
}

impl ServiceUnit {
    /// The unit whose node reads `file`, unless this process is part of it and so has its settings.
    pub(super) fn of(file: &Path) -> Option<Self> {
        let unit = Self::find(&UNIT_DIRECTORIES.map(Path::new), file)?;
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        groups.split(['/', '\n']).all(|it| it != unit.name).then_some(unit)
    }

    fn find(directories: &[&Path], file: &Path) -> Option<Self> {
        // The template fits any file in its directory, also that of an operator.
        let instance = file.file_stem()?.to_str().filter(|name| {
            let link = format!("multi-user.target.wants/rollcall@{name}.service");
            directories.iter().any(|it| it.join(&link).is_symlink())
        });
        let file = file.canonicalize().ok()?;
        let instances = instance.map(Some).into_iter().chain([None]);
        let units = instances.filter_map(|it| UnitFile::read(directories, it));
        units.map(|it| Self::read(&it)).find(|unit| {
            let presumed = (!unit.unreadable.is_empty()).then_some(INSTALLED_FILE);
            let own = unit.variables.get(CONFIG).map(String::as_str).or(presumed);
            own.is_some_and(|it| fs::canonicalize(it).is_ok_and(|it| it == file))
        })
    }

    fn read(file: &UnitFile) -> Self {
        let mut unit = Self { name: file.name.clone(), ..Self::default() };
        unit.set(CREDENTIALS_VARIABLE, &file.credentials_directory());
        for word in file.values("Environment").flat_map(unit_file::words) {
            if let Some((name, value)) = word.split_once('=') {
                unit.set(name, value);
            }
        }
        for path in file.values("EnvironmentFile").map(|it| it.trim_start_matches('-')) {
            match fs::read_to_string(path) {
                Ok(text) => unit.variables.extend(unit_file::environment(&text)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(_) => unit.unreadable.push(path.to_owned()),
            }
        }
        file.values("ExecStart").for_each(|line| unit.add_flags(line));
        unit.locate_credentials(file);
        unit
    }

    fn set(&mut self, name: &str, value: &str) {
        self.variables.insert(name.to_owned(), value.to_owned());
    }

    /// Like [`Self::set`], for a later source. A secret replaces its file, and the reverse.
    fn replace(&mut self, name: &str, value: &str) {
        self.variables.retain(|it, _| !is_same_setting(it, name));
        self.set(name, value);
    }

    fn add_flags(&mut self, line: &str) {
        let expand = |word: String| {
            let variables = self.variables.iter();
            variables.fold(word, |it, (name, value)| it.replace(&format!("${{{name}}}"), value))
        };
        let words = unit_file::words(line).into_iter().map(expand);
        let Ok(CommandLine { flags, .. }) = CommandLine::from_words(words.map(OsString::from))
        else {
            return;
        };
        // Without the flag, the parser returns the variable of this process.
        if let Some(file) = flags.config.as_ref().filter(|_| line.contains("--config")) {
            self.set(CONFIG, &file.to_string_lossy());
        }
        for flag in flags.values() {
            self.replace(&environment_variable(flag.section, flag.key), &flag.value);
        }
    }

    /// The next start reads the sources, and the service's copies exist only while it runs.
    fn locate_credentials(&mut self, file: &UnitFile) {
        let sources: BTreeMap<_, _> =
            file.values("LoadCredential").filter_map(|it| it.split_once(':')).collect();
        let prefix = file.credentials_directory() + "/";
        // The node finds these by their names, and does without those that have no file.
        for (key, id) in KEY_CREDENTIALS {
            if sources.get(id).is_some_and(|it| File::open(it).is_ok()) {
                let variable = self.variables.entry(environment_variable("encryption", key));
                variable.or_insert_with(|| format!("{prefix}{id}"));
            }
        }
        for value in self.variables.values_mut() {
            let Some(id) = value.strip_prefix(&prefix) else {
                continue;
            };
            if let Some(source) = sources.get(id).filter(|it| it.starts_with('/')) {
                *value = (*source).to_owned();
            }
            if File::open(&*value).is_err_and(|it| it.kind() == ErrorKind::PermissionDenied) {
                self.unreadable.push(value.clone());
            }
        }
    }

    /// The unit's variables, overridden by those of this process.
    pub(super) fn environment(
        &self,
        own: impl Iterator<Item = (String, String)>,
    ) -> Vec<(String, String)> {
        let own: Vec<_> = own.collect();
        let mut variables = self.variables.clone();
        let mut remove_unreadable = |name: &str| {
            let is_unreadable = variables.get(name).is_some_and(|it| self.unreadable.contains(it));
            is_unreadable && variables.remove(name).is_some()
        };
        remove_unreadable("ROLLCALL__ADMIN__TOKEN_FILE");
        if remove_unreadable("ROLLCALL__CLUSTER__SECRET_FILE") {
            // No command uses the secret, but other settings are valid only if there is one.
            variables
                .insert("ROLLCALL__CLUSTER__SECRET".to_owned(), "unknown-to-this-user".to_owned());
        }
        variables.retain(|name, _| !own.iter().any(|(it, _)| is_same_setting(it, name)));
        variables.into_iter().chain(own).collect()
    }
}

fn is_same_setting(one: &str, other: &str) -> bool {
    one.trim_end_matches("_FILE") == other.trim_end_matches("_FILE")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_enabled_instance_has_its_flags_drop_ins_and_credentials() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let root = folder.path();
        let at = root.to_str().expect("a plain path");
        for name in ["rollcall@a.service.d", "multi-user.target.wants"] {
            fs::create_dir(root.join(name)).expect("a directory of ours");
        }
        for (name, text) in [
            ("rollcall@.service", include_str!("../../../tuning/systemd/rollcall@.service")),
            ("rollcall@a.service.d/1.conf", "[Service]\nEnvironment=RESET=1"),
            (
                "rollcall@a.service.d/2.conf",
                "[Service]\nEnvironment=\nEnvironment=\"A=%i %%i\" B=unit",
            ),
            ("environment", "B=file\nROLLCALL__ADMIN__TOKEN=1"),
            ("a.toml", ""),
        ] {
            fs::write(root.join(name), text.replace("/etc/rollcall", at)).expect("a file of ours");
        }
        assert!(ServiceUnit::find(&[root], &root.join("a.toml")).is_none());
        let link = root.join("multi-user.target.wants/rollcall@a.service");
        std::os::unix::fs::symlink("../rollcall@.service", link).expect("a link of ours");

        let unit = ServiceUnit::find(&[root], &root.join("a.toml")).expect("the instance");

        let own = [("ROLLCALL__ADMIN__TOKEN_FILE".to_owned(), "mine".to_owned())];
        let found = BTreeMap::from_iter(unit.environment(own.into_iter()));
        assert_eq!(found["ROLLCALL__CLUSTER__SECRET_FILE"], format!("{at}/secret"));
        assert_eq!(found["ROLLCALL__NODE__NAME"], "a");
        assert_eq!((found["A"].as_str(), found["B"].as_str()), ("a %i", "file"));
        assert!(!found.contains_key("RESET") && !found.contains_key("ROLLCALL__ADMIN__TOKEN"));
    }
}

//! Tracks the keys of the configuration file that a variable or flag sets to another value.
//!
//! A unit, an image or a chart sets variables that the author of the file does not see.

use std::collections::BTreeMap;

use super::error::SettingOrigin;
use super::{aliases, items, units};

/// The values of the file, by section and key.
#[derive(Debug, Default)]
pub(super) struct Overrides(BTreeMap<(String, String), FileValue>);

#[derive(Debug)]
struct FileValue {
    origin: SettingOrigin,
    value: String,
    overridden_by: Option<SettingOrigin>,
}

impl Overrides {
    pub(super) fn on_file_value(&mut self, file: &str, section: &str, key: &str, value: String) {
        let value = FileValue {
            origin: SettingOrigin::file(file, section, key),
            value,
            overridden_by: None,
        };
        let key = aliases::resolve(section, key);
        self.0.insert((section.to_owned(), key.to_owned()), value);
    }

    /// Records the value that takes effect. It is `None` if `by` sets another key in its place.
    pub(super) fn on_effective_value(
        &mut self,
        section: &str,
        key: &str,
        by: &SettingOrigin,
        value: Option<&str>,
    ) {
        if let Some(in_file) = self.0.get_mut(&(section.to_owned(), key.to_owned()))
            && !value.is_some_and(|it| is_same(key, it, &in_file.value))
        {
            in_file.overridden_by = Some(by.clone());
        }
    }

    /// Returns the file's value if it is overridden, and leaves it to the caller to report that.
    pub(super) fn withdraw(&mut self, section: &str, key: &str) -> Option<String> {
        let in_file = self.0.remove(&(section.to_owned(), key.to_owned()))?;
        in_file.overridden_by.map(|_| in_file.value)
    }

    /// One line for each overridden key. Values are left out, because they may be secret.
    pub(super) fn describe(&self) -> Vec<String> {
        let line = |it: &FileValue| {
            let by = match it.overridden_by.as_ref()? {
                SettingOrigin::Environment(variable) => format!("the variable {variable}"),
                SettingOrigin::Flag(flag) => format!("the flag {flag}"),
                SettingOrigin::File { .. } => return None,
            };
            Some(format!("{} is ignored, because {by} overrides it", it.origin))
        };
        self.0.values().filter_map(line).collect()
    }
}

/// Whether two values differ at most in their unit, or in the spaces of a list.
fn is_same(key: &str, one: &str, other: &str) -> bool {
    let number = |text| units::in_unit_of(key, text).ok();
    items(one).eq(items(other)) || number(one).is_some_and(|it| Some(it) == number(other))
}

//! The version and commit of a build.
//!
//! A node's record in the cluster state has one text field for both. The commit is written there as
//! semantic versioning's build metadata, `0.2.0+1a2b3c4d`, which nodes of every release can display.

use std::fmt;

/// Identifies the program that a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release<'a> {
    /// The semantic version, such as `0.2.0`.
    pub version: &'a str,
    /// The abbreviated hash, if the build knows it.
    pub commit: Option<&'a str>,
}

impl<'a> Release<'a> {
    /// Reads the form that `Display` writes.
    pub fn parse(text: &'a str) -> Self {
        let (version, commit) = text.split_once('+').unzip();
        Self { version: version.unwrap_or(text), commit }
    }
}

impl fmt::Display for Release<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.commit {
            Some(commit) => write!(out, "{}+{commit}", self.version),
            None => out.write_str(self.version),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_is_written_and_read_with_and_without_a_commit() {
        for (text, commit) in [("0.2.0", None), ("0.2.0+1a2b3c4d", Some("1a2b3c4d"))] {
            let version = "0.2.0";
            let release = Release { version, commit };

            assert_eq!(release.to_string(), text);
            assert_eq!(Release::parse(text), release);
        }
    }
}

//! The errors that end the program, and their exit codes.

use std::path::PathBuf;

use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::config::ConfigErrors;
use rollcall_base::host::HostError;
use rollcall_base::output::WriteError;
use rollcall_base::process::exit::Exit;
use rollcall_import::ImportError;
use rollcall_node::StartError;

use crate::cli::certificates::CertificateError;
use crate::cli::journal::JournalError;

/// Why the program failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The command line is invalid.
    #[error("{}", usage_line(.0))]
    Usage(clap::Error),
    /// A command group was given without a subcommand; this is its help.
    #[error("{0}")]
    NoSubcommand(String),
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// An argument or an input file cannot be used, for these reasons.
    #[error("{}", .0.join("; "))]
    Input(Vec<String>),
    /// The host does not meet a requirement.
    #[error(transparent)]
    Host(#[from] HostError),
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// Logging did not start.
    #[error("cannot start the log thread: {0}")]
    Log(std::io::Error),
    /// The journal cannot be read.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// Verification found this many damaged regions in the journal.
    #[error("journal verification failed; damaged regions: {0}")]
    Damaged(usize),
    /// A request to a node failed.
    #[error(transparent)]
    Status(#[from] StatusError),
    /// The cluster is degraded for these reasons.
    #[error("{}", .0.join("; "))]
    Degraded(Vec<String>),
    /// A certificate command failed.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// A file or directory named on the command line cannot be written.
    #[error("cannot write {path}: {1}", path = .0.display())]
    File(PathBuf, std::io::Error),
    /// Standard output cannot be written.
    #[error("cannot write to standard output: {0}")]
    Output(std::io::Error),
}

impl Error {
    /// Invalid input with one reason.
    pub(super) fn input(why: impl Into<String>) -> Self {
        Self::Input(vec![why.into()])
    }

    /// The lines to print. A line break within one of them comes from a value, and is escaped.
    pub fn lines(&self) -> Vec<String> {
        match self {
            Self::Config(errors) => errors.0.iter().map(ToString::to_string).collect(),
            Self::Status(error) => error.lines(),
            Self::Degraded(lines) | Self::Input(lines) => lines.clone(),
            _ => vec![self.to_string()],
        }
    }

    /// The exit code for this error.
    pub fn exit(&self) -> Exit {
        match self {
            Self::Usage(_)
            | Self::NoSubcommand(_)
            | Self::Config(_)
            | Self::Input(_)
            | Self::Certificate(_)
            | Self::File(..) => Exit::Usage,
            Self::Host(_) | Self::Log(_) => Exit::Unavailable,
            Self::Journal(JournalError::NotFound(_)) => Exit::Usage,
            Self::Journal(_) => Exit::Unavailable,
            Self::Damaged(_) | Self::Status(_) | Self::Degraded(_) => Exit::Damaged,
            Self::Start(error) => error.exit(),
            Self::Output(_) => Exit::Internal,
        }
    }
}

impl From<WriteError> for Error {
    fn from(error: WriteError) -> Self {
        Self::Output(error.0)
    }
}

impl From<ImportError> for Error {
    fn from(failure: ImportError) -> Self {
        match failure {
            ImportError::Status(error) => error.into(),
            ImportError::Output(error) => error.into(),
        }
    }
}

impl From<clap::Error> for Error {
    fn from(error: clap::Error) -> Self {
        Self::Usage(error)
    }
}

/// Condenses clap's error to one line: the problem, and the tip if there is one.
fn usage_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let relevant = lines
        .filter(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"));
    let line = relevant.collect::<Vec<_>>().join("; ").replace(":; ", ": ");
    let line = line.strip_prefix("error: ").unwrap_or(&line).to_owned();
    let usage = text.lines().find_map(|line| line.strip_prefix("Usage: "));
    let words = usage.unwrap_or_default().split(' ').skip(1);
    let path = words.take_while(|word| word.starts_with(char::is_alphabetic));
    let command: Vec<_> = std::iter::once("rollcall").chain(path).collect();
    format!("{line}; see `{} --help`", command.join(" "))
}

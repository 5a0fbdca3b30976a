//! Runs the commands of the `rollcall` binary, independently of the settings in the developer's shell.

use std::ffi::OsStr;
use std::fmt::Display;
use std::process::{Command, Output, Stdio};

use crate::access::Key;
use crate::program::binary;

const TOKEN_VARIABLE: &str = "ROLLCALL__ADMIN__TOKEN";

/// One invocation of `rollcall`.
#[derive(Debug)]
#[must_use]
pub struct Cli(Command);

impl Cli {
    /// Prepares a command with these arguments.
    pub fn new(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        let mut command = Command::new(binary());
        for variable in ["ROLLCALL_HTTP", "ROLLCALL_CONFIG", TOKEN_VARIABLE] {
            command.env_remove(variable);
        }
        Self(command).args(arguments)
    }

    /// Prepares a command whose arguments are separated by spaces.
    pub fn line(line: &str) -> Self {
        Self::new(line.split(' '))
    }

    /// Adds an argument.
    pub fn arg(self, argument: impl AsRef<OsStr>) -> Self {
        self.args([argument])
    }

    /// Adds arguments.
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.0.args(arguments);
        self
    }

    /// Directs the command to this HTTP address or URL.
    pub fn at(self, address: impl Display) -> Self {
        self.args(["--http", &address.to_string()])
    }

    /// Sets an environment variable.
    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.0.env(name, value);
        self
    }

    /// Authenticates with the admin token, if there is one.
    pub fn token(mut self, token: Option<&str>) -> Self {
        self.0.envs(token.map(|token| (TOKEN_VARIABLE, token)));
        self
    }

    /// Authenticates with the access key, if there is one.
    pub fn key(self, key: Option<&Key>) -> Self {
        let token = key.map(|key| format!("{}:{}", key.name, key.secret));
        self.token(token.as_deref())
    }

    /// Closes standard input and captures both outputs, also if the command is spawned.
    pub fn piped(mut self) -> Self {
        self.0.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        self
    }

    /// The command, for a test that controls the process itself.
    pub fn command(self) -> Command {
        self.0
    }

    /// Runs the command until it exits.
    pub fn output(mut self) -> Output {
        self.0.output().expect("the binary runs")
    }

    /// Runs the command. Returns its standard output if it succeeds, and its standard error otherwise.
    pub fn result(self) -> Result<String, String> {
        let output = self.output();
        let text = |bytes| String::from_utf8(bytes).expect("text");
        match output.status.success() {
            true => Ok(text(output.stdout)),
            false => Err(text(output.stderr)),
        }
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn ok(self) -> String {
        let command = format!("{:?}", self.0);
        let output = self.output();
        assert!(output.status.success(), "{command}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }
}

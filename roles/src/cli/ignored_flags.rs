//! Warns about the server flags that a command accepts but does not use.

use std::path::PathBuf;

use rollcall_base::output::warn;

use crate::cli::args::{Command, Flags};

/// Checks a command that neither runs a node nor contacts one.
pub fn check_local(command: &Command, flags: &Flags) {
    match command {
        Command::Demo { .. } => warn_unless(flags, &["--config", "--bind"], |_| ""),
        Command::Journal { .. }
        | Command::Tls { .. }
        | Command::ExportSofaregistry { .. }
        | Command::Version
        | Command::Completions { .. }
        | Command::Man { .. } => warn_unless(flags, &[], |_| ""),
        _ => {}
    }
}

/// Checks a command that contacts a node, whose address the flags in `locating` determine.
pub(super) fn check_remote(flags: &Flags, locating: &[&str]) {
    let used = [locating, &["--config", "--token-file", "--data-dir"]].concat();
    warn_unless(flags, &used, |flag| match flag {
        "--zone" => {
            "; commands list all zones, and publish in the zone of the node that they contact"
        }
        "--bind" | "--listen" | "--session-http" | "--meta-http" | "--data-http" | "--meta"
        | "--node-name" => "; --http selects the node to contact",
        _ => "",
    });
}

fn warn_unless(flags: &Flags, used: &[&str], advice: fn(&str) -> &'static str) {
    // A variable is set for all commands of a shell, so it deserves no warning.
    let inherited = std::env::var_os("ROLLCALL_CONFIG").map(PathBuf::from);
    let file = (flags.config.is_some() && flags.config != inherited).then_some("--config");
    let given = flags.clone().values().into_iter().map(|it| it.flag);
    for flag in given.chain(file).filter(|it| !used.contains(it)) {
        warn(&format!(
            "{flag} has no effect on this command: it configures a node{}",
            advice(flag)
        ));
    }
}

//! The `rollcall` binary: parses the command line, loads the configuration, runs the command and
//! sets the exit code.
#![forbid(unsafe_code)]

use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use rollcall::cli::args::{
    AccessCommand, AdminArgs, CenterCommand, ClientCommand, Command, CommandLine, Flags,
    MetaSubcommand, MovesAction, ServiceArgs, TlsCommand, manual,
};
use rollcall::cli::certificates::{CertificateFolder, CertificateKind};
use rollcall::cli::error::Error;
use rollcall::cli::status::StatusError;
use rollcall::cli::{completion, demo, journal, status, top};
use rollcall::config::Config;
use rollcall::node;
use rollcall::runtime::admin_client::AdminClient;
use rollcall::runtime::exit::Exit;
use rollcall::runtime::{host, log};
use rollcall_io::allocator::SmallPages;
use tikv_jemallocator::Jemalloc;

/// jemalloc returns the memory of disconnected clients within seconds, even on an idle node.
/// Pipelined registrations cost 10 % less than with glibc's allocator; single ones and fan-outs
/// cost the same.
#[global_allocator]
static ALLOCATOR: SmallPages<Jemalloc> = SmallPages(Jemalloc);

fn main() -> ExitCode {
    install_panic_hook();
    match run() {
        Ok(()) => {
            log::finish();
            ExitCode::SUCCESS
        }
        Err(error @ Error::NoSubcommand(_)) => {
            // Help is printed as it is, without the prefix of an error line.
            let _ = write!(std::io::stderr(), "{error}");
            error.exit().into()
        }
        Err(error) => {
            print_error(&error.to_string());
            error.exit().into()
        }
    }
}

fn run() -> Result<(), Error> {
    let shell = std::env::var(completion::VARIABLE).ok();
    if let Some(shell) = shell.and_then(|name| name.parse().ok()) {
        let load = |file| load(Flags::from_file(file)).ok();
        let candidates = completion::answer(shell, std::env::args_os(), load);
        return print(&candidates.map_err(Error::Output)?);
    }
    let args = match CommandLine::from_words(std::env::args_os()) {
        Err(Error::Usage(help)) if !help.use_stderr() => {
            return print(&help.render().to_string());
        }
        parsed => parsed?,
    };
    match args.command.unwrap_or_default() {
        Command::Serve => serve(args.flags),
        Command::CheckConfig => check_config(args.flags),
        Command::Journal { directory, verify } => {
            let report = journal::inspect(&directory)?;
            print(&report.to_string())?;
            match report.damages() {
                regions if verify && regions > 0 => Err(Error::Damaged(regions)),
                _ => Ok(()),
            }
        }
        Command::Status { admin, json, wait } => show_status(
            &open(args.flags, admin)?,
            json,
            wait.map(Duration::from_secs),
        ),
        Command::Top { once, admin } => top::show(open(args.flags, admin)?, once, print),
        Command::Drain {
            node,
            cancel,
            admin,
        } => {
            let admin = open(args.flags, admin)?;
            if cancel {
                Ok(admin.undrain(&node)?)
            } else {
                admin.drain(&node, |line| print(&format!("{line}\n")))
            }
        }
        Command::Copies { count, admin } => Ok(open(args.flags, admin)?.set_replica_count(count)?),
        Command::Meta { subcommand } => change_meta(args.flags, subcommand),
        Command::Center { subcommand } => change_centers(args.flags, subcommand),
        Command::Moves { wish, admin } => {
            Ok(open(args.flags, admin)?.pause_moves(wish == MovesAction::Pause)?)
        }
        Command::Backup { admin } => {
            let backup = open(args.flags, admin)?.back_up()?;
            print(&format!("{backup}\n"))
        }
        Command::Restore { file, admin } => restore(args.flags, admin, &file),
        Command::Tls { subcommand } => print(&run_tls_command(subcommand)?),
        Command::Access { subcommand } => print(&change_access(args.flags, subcommand)?),
        Command::Client(subcommand) => run_client_command(args.flags, subcommand),
        Command::Demo { nodes } => demo::run(load(args.flags)?.node.bind, nodes, print),
        Command::Completions { shell } => print(&completion::script(shell).map_err(Error::Output)?),
        Command::Man { out_dir: None } => print(&manual::main_page()?),
        Command::Man {
            out_dir: Some(directory),
        } => manual::write_pages(&directory),
    }
}

fn restore(flags: Flags, admin: AdminArgs, file: &Path) -> Result<(), Error> {
    let unread = |error| StatusError::Refused(format!("cannot read {}: {error}", file.display()));
    let backup = std::fs::read_to_string(file).map_err(unread)?;
    let done = open(flags, admin)?.restore(&backup)?;
    let plural = if done == 1 { "" } else { "s" };
    print(&format!("Restored {done} setting{plural}\n"))
}

fn check_config(flags: Flags) -> Result<(), Error> {
    let config = load(flags)?;
    for warning in config.warnings() {
        print_error(&format!("warning: {warning}"));
    }
    print(&config.to_string())
}

fn show_status(admin: &AdminClient, json: bool, timeout: Option<Duration>) -> Result<(), Error> {
    let status = match timeout {
        Some(timeout) => {
            admin.wait_until_stable(timeout, |why| print_error(&format!("waiting: {why}")))?
        }
        None => status::fetch(admin)?,
    };
    if json {
        print(&format!("{}\n", status.json()))?
    } else {
        print(&status.to_string())?
    }
    match timeout.map_or_else(|| status.faults(), |_| status.blockers()) {
        faults if faults.is_empty() => Ok(()),
        faults => Err(Error::Degraded(faults)),
    }
}

fn run_client_command(flags: Flags, subcommand: ClientCommand) -> Result<(), Error> {
    match subcommand {
        ClientCommand::Publish {
            service,
            provider,
            command,
        } => {
            let admin = AdminClient::from_config(service.http.clone(), load(flags)?);
            let status = admin.provide(&service, &provider, command.as_deref())?;
            match status.map(|status| status.code()) {
                None | Some(Some(0)) => Ok(()),
                // As in a shell, 128 stands for a command that a signal ended.
                Some(code) => std::process::exit(code.unwrap_or(128)),
            }
        }
        ClientCommand::Subscribe { service, once } => {
            let admin = AdminClient::from_config(service.http.clone(), load(flags)?);
            watch(&admin, &service, once)
        }
        ClientCommand::Show { service, node } => {
            print(&AdminClient::from_config(node.http, load(flags)?).show(&service)?)
        }
        ClientCommand::Clients { node } => {
            print(&AdminClient::from_config(node.http, load(flags)?).clients()?)
        }
        ClientCommand::Who { address, node } => {
            print(&AdminClient::from_config(node.http, load(flags)?).who(&address)?)
        }
        ClientCommand::List { group, http } => {
            let names = AdminClient::from_config(http, load(flags)?).services(&group)?;
            names
                .iter()
                .try_for_each(|name| print(&format!("{name}\n")))
        }
    }
}

fn watch(admin: &AdminClient, service: &ServiceArgs, once: bool) -> Result<(), Error> {
    let mut list = admin.providers(service)?;
    let mut previous = list.values();
    if once {
        return previous.iter().try_for_each(|it| print(&format!("{it}\n")));
    }
    let mut lines: Vec<_> = previous.iter().map(|it| format!("+ {it}\n")).collect();
    while print_to_reader(&lines.concat())? {
        list = admin.next_providers(service, &list)?;
        let now = list.values();
        let gone = previous.difference(&now).map(|it| format!("- {it}\n"));
        lines = gone
            .chain(now.difference(&previous).map(|it| format!("+ {it}\n")))
            .collect();
        previous = now;
    }
    Ok(())
}

fn change_access(flags: Flags, subcommand: AccessCommand) -> Result<String, Error> {
    Ok(match subcommand {
        AccessCommand::AddKey {
            name,
            publish,
            subscribe,
            may,
            anyway,
            admin,
        } => open(flags, admin)?.add_key(&name, &publish, &subscribe, may, anyway)?,
        AccessCommand::RemoveKey { name, admin } => {
            open(flags, admin)?.remove_key(&name)?;
            String::new()
        }
        AccessCommand::List { admin } => format!("{}\n", open(flags, admin)?.keys()?),
    })
}

fn change_centers(flags: Flags, subcommand: CenterCommand) -> Result<(), Error> {
    match subcommand {
        CenterCommand::Add {
            name,
            servers,
            admin,
        } => Ok(open(flags, admin)?.add_center(&name, &servers)?),
        CenterCommand::Remove { name, admin } => Ok(open(flags, admin)?.remove_center(&name)?),
    }
}

fn change_meta(flags: Flags, subcommand: MetaSubcommand) -> Result<(), Error> {
    match subcommand {
        MetaSubcommand::Add { node, admin } => Ok(open(flags, admin)?.add_meta(&node)?),
        MetaSubcommand::Remove { node, admin } => Ok(open(flags, admin)?.remove_meta(&node)?),
        MetaSubcommand::Replace { old, new, admin } => {
            Ok(open(flags, admin)?.replace_meta(&old, &new)?)
        }
        MetaSubcommand::Recover { yes: false, admin } => {
            let status = status::fetch(&open(flags, admin)?)?;
            print(&status.recovery_preview()?)
        }
        MetaSubcommand::Recover { yes: true, admin } => print(&open(flags, admin)?.recover()?),
    }
}

/// A client for the node, with the credentials from the configuration.
fn open(flags: Flags, admin: AdminArgs) -> Result<AdminClient, Error> {
    Ok(AdminClient::from_config(admin.http, load(flags)?))
}

fn run_tls_command(subcommand: TlsCommand) -> Result<String, Error> {
    Ok(match subcommand {
        TlsCommand::Init {
            name,
            hosts,
            folder,
        } => CertificateFolder::at(folder).init(&name, &hosts)?,
        TlsCommand::Sign {
            name,
            holder,
            hosts,
            folder,
        } => CertificateFolder::at(folder).sign(
            &name,
            holder.unwrap_or(CertificateKind::Client),
            &hosts,
        )?,
        TlsCommand::Revoke { name, folder } => CertificateFolder::at(folder).revoke(&name)?,
    })
}

fn load(flags: Flags) -> Result<Config, Error> {
    let environment = std::env::vars_os();
    let environment = environment.map(|(name, value)| {
        (
            name.to_string_lossy().into(),
            value.to_string_lossy().into(),
        )
    });
    let file = flags.config.clone();
    Ok(Config::load(file.as_deref(), environment, flags.values())?)
}

fn serve(flags: Flags) -> Result<(), Error> {
    let mut config = load(flags.clone())?;
    let source = move || match load(flags.clone()) {
        Ok(config) => Ok(config.log),
        Err(error) => Err(error.to_string()),
    };
    log::start(&config.log, Box::new(source)).map_err(Error::Log)?;
    host::prepare(&mut config)?;
    for warning in config.warnings() {
        tracing::warn!(target: "rollcall", "{warning}");
    }
    tracing::info!(target: "rollcall", version = rollcall::version(), "starting");
    Ok(node::run(config)?)
}

/// Prints to standard output. A closed pipe, as in `rollcall man | head`, is not an error.
fn print(text: &str) -> Result<(), Error> {
    print_to_reader(text).map(drop)
}

/// Prints, and returns whether standard output still has a reader.
fn print_to_reader(text: &str) -> Result<bool, Error> {
    let mut output = std::io::stdout().lock();
    match output
        .write_all(text.as_bytes())
        .and_then(|()| output.flush())
    {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Error::Output(error)),
    }
}

/// Makes any panic print its location and end the process, because it may have left shared state
/// inconsistent.
fn install_panic_hook() {
    std::panic::set_hook(Box::new(|panic| {
        let message = panic
            .payload_as_str()
            .unwrap_or("no reason given")
            .replace('\n', " ");
        let location = panic
            .location()
            .map(|at| format!(" at {}:{}", at.file(), at.line()))
            .unwrap_or_default();
        print_error(&format!("internal error{location}: {message}"));
        std::process::exit(Exit::Internal as i32);
    }));
}

/// Writes to standard error after flushing the log. A write error is ignored, since it cannot be
/// reported.
fn print_error(text: &str) {
    log::finish();
    for line in text.lines() {
        let _ = writeln!(std::io::stderr(), "rollcall: {line}");
    }
}

//! The `rollcall` binary: parses the command line, loads the configuration, runs the command and
//! sets the exit code.
#![forbid(unsafe_code)]

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use rollcall::cli::args::{
    AccessCommand, AdminArgs, CenterCommand, ClientCommand, Command, CommandLine, Flags,
    MetaSubcommand, MovesAction, ServiceArgs, TlsCommand, manual,
};
use rollcall::cli::certificates::{CertificateFolder, CertificateKind};
use rollcall::cli::error::Error;
use rollcall::cli::output::{Output, report, warn};
use rollcall::cli::{backup, completion, demo, journal, sofaregistry, status, top};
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
            Output::local_text(&error.to_string()).print_to_stderr();
            error.exit().into()
        }
        Err(error) => {
            error.lines().iter().for_each(|line| report(line));
            error.exit().into()
        }
    }
}

fn run() -> Result<(), Error> {
    let shell = std::env::var(completion::VARIABLE).ok();
    if let Some(shell) = shell.and_then(|name| name.parse().ok()) {
        let load = |file| load(Flags::from_file(file)).ok();
        let candidates = completion::answer(shell, std::env::args_os(), load);
        return print(Output::local_text(&candidates.map_err(Error::Output)?));
    }
    let args = match CommandLine::from_words(std::env::args_os()) {
        Err(Error::Usage(help)) if !help.use_stderr() => {
            return print(Output::local_text(&help.render().to_string()));
        }
        parsed => parsed?,
    };
    run_command(args)
}

fn run_command(args: CommandLine) -> Result<(), Error> {
    match args.command.unwrap_or_default() {
        Command::Serve => serve(args.flags),
        Command::CheckConfig => check_config(args.flags),
        Command::Journal { directory, verify } => inspect_journal(&directory, verify),
        Command::Status { admin, json, wait } => show_status(
            &open(args.flags, admin)?,
            json,
            wait.map(Duration::from_secs),
        ),
        Command::Top { once, admin } => top::show(open(args.flags, admin)?, once),
        Command::Instance { subcommand } => {
            let client = AdminClient::from_config(subcommand.http().to_owned(), load(args.flags)?);
            print(subcommand.run(&client)?)
        }
        Command::Config { subcommand } => {
            let client = AdminClient::from_config(subcommand.http().to_owned(), load(args.flags)?);
            print(subcommand.run(&client)?)
        }
        Command::Drain {
            node,
            cancel,
            admin,
        } => drain(&open(args.flags, admin)?, &node, cancel),
        Command::Copies { count, admin } => Ok(open(args.flags, admin)?.set_replica_count(count)?),
        Command::Meta { subcommand } => change_meta(args.flags, subcommand),
        Command::Center { subcommand } => change_centers(args.flags, subcommand),
        Command::Moves { wish, admin } => {
            Ok(open(args.flags, admin)?.pause_moves(wish == MovesAction::Pause)?)
        }
        Command::LastRefTime { scale, admin } => {
            print(open(args.flags, admin)?.last_ref_time(scale)?)
        }
        Command::Backup {
            without_configs,
            admin,
        } => print(backup::back_up(
            &open(args.flags, admin)?,
            !without_configs,
        )?),
        Command::Restore {
            file,
            without_configs,
            admin,
        } => print(backup::restore(
            &open(args.flags, admin)?,
            &file,
            !without_configs,
        )?),
        Command::ExportSofaregistry { servers, ids } => {
            print(sofaregistry::export(&servers, &ids)?)
        }
        Command::Tls { subcommand } => print(run_tls_command(subcommand)?),
        Command::Access { subcommand } => print(change_access(args.flags, subcommand)?),
        Command::Client(subcommand) => run_client_command(args.flags, subcommand),
        Command::Demo { nodes } => demo::run(load(args.flags)?.node.bind, nodes),
        Command::Completions { shell } => print(Output::local_text(
            &completion::script(shell).map_err(Error::Output)?,
        )),
        Command::Man { out_dir: None } => print(Output::local_text(&manual::main_page()?)),
        Command::Man {
            out_dir: Some(directory),
        } => manual::write_pages(&directory),
    }
}

fn drain(admin: &AdminClient, node: &str, cancel: bool) -> Result<(), Error> {
    if cancel {
        Ok(admin.undrain(node)?)
    } else {
        admin.drain(node)
    }
}

fn inspect_journal(directory: &Path, verify: bool) -> Result<(), Error> {
    let report = journal::inspect(directory)?;
    Output::local_text(&report.to_string()).print()?;
    match report.damages() {
        regions if verify && regions > 0 => Err(Error::Damaged(regions)),
        _ => Ok(()),
    }
}

fn check_config(flags: Flags) -> Result<(), Error> {
    let config = load(flags)?;
    for warning in config.warnings() {
        warn(&warning);
    }
    print(Output::local_text(&config.to_string()))
}

fn show_status(admin: &AdminClient, json: bool, timeout: Option<Duration>) -> Result<(), Error> {
    let status = match timeout {
        Some(timeout) => {
            admin.wait_until_stable(timeout, |why| report(&format!("waiting: {why}")))?
        }
        None => status::fetch(admin)?,
    };
    if json {
        status.json().print()?
    } else {
        status.summary().print()?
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
            print(AdminClient::from_config(node.http, load(flags)?).show(&service)?)
        }
        ClientCommand::Clients { node } => {
            print(AdminClient::from_config(node.http, load(flags)?).clients()?)
        }
        ClientCommand::Who { address, node } => {
            print(AdminClient::from_config(node.http, load(flags)?).who(&address)?)
        }
        ClientCommand::List { group, http } => {
            let names = AdminClient::from_config(http, load(flags)?).services(&group)?;
            print(Output::lines(names))
        }
    }
}

fn watch(admin: &AdminClient, service: &ServiceArgs, once: bool) -> Result<(), Error> {
    let mut list = admin.providers(service)?;
    let mut previous = list.values();
    if once {
        return print(Output::lines(previous));
    }
    let mut lines: Vec<_> = previous.iter().map(|it| format!("+ {it}")).collect();
    while Output::lines(&lines).print_to_reader()? {
        list = admin.next_providers(service, &list)?;
        let now = list.values();
        let gone = previous.difference(&now).map(|it| format!("- {it}"));
        lines = gone
            .chain(now.difference(&previous).map(|it| format!("+ {it}")))
            .collect();
        previous = now;
    }
    Ok(())
}

fn change_access(flags: Flags, subcommand: AccessCommand) -> Result<Output, Error> {
    Ok(match subcommand {
        AccessCommand::AddKey {
            name,
            permissions,
            anyway,
            admin,
        } => open(flags, admin)?.add_key(&name, &permissions, anyway)?,
        AccessCommand::RemoveKey { name, admin } => {
            open(flags, admin)?.remove_key(&name)?;
            Output::default()
        }
        AccessCommand::List { admin } => open(flags, admin)?.keys()?,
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
            print(status.recovery_preview()?)
        }
        MetaSubcommand::Recover { yes: true, admin } => print(open(flags, admin)?.recover()?),
    }
}

/// A client for the node, with the credentials from the configuration.
fn open(flags: Flags, admin: AdminArgs) -> Result<AdminClient, Error> {
    Ok(AdminClient::from_config(admin.http, load(flags)?))
}

fn run_tls_command(subcommand: TlsCommand) -> Result<Output, Error> {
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
        TlsCommand::Revoke {
            name,
            anyway,
            folder,
        } => CertificateFolder::at(folder).revoke(&name, anyway)?,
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

fn print(output: Output) -> Result<(), Error> {
    Ok(output.print()?)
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
        report(&format!("internal error{location}: {message}"));
        std::process::exit(Exit::Internal as i32);
    }));
}

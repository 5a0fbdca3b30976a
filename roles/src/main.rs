//! The `rollcall` binary: parses the command line, loads the configuration, runs the command and
//! sets the exit code.
#![forbid(unsafe_code)]

use std::io::{ErrorKind, Write};
use std::process::ExitCode;
use std::time::Duration;

use rollcall::cli::args::{
    AccessOrder, CenterOrder, ClientOrder, Command, DoorArgs, Flags, LowArgs, MetaOrder, Moves,
    ServiceArgs, TlsOrder, manual,
};
use rollcall::cli::certificates::{Folder, Holder};
use rollcall::cli::error::Error;
use rollcall::cli::status::StatusError;
use rollcall::cli::{completion, demo, journal, status, top};
use rollcall::config::Config;
use rollcall::node;
use rollcall::runtime::admin_client::Door;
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
    die_in_one_line();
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
            complain(&error.to_string());
            error.exit().into()
        }
    }
}

fn run() -> Result<(), Error> {
    let shell = std::env::var(completion::VARIABLE).ok();
    if let Some(shell) = shell.and_then(|name| name.parse().ok()) {
        let load = |file| load(Flags::of_file(file)).ok();
        let told = completion::answer(shell, std::env::args_os(), load);
        return print(&told.map_err(Error::Output)?);
    }
    let args = match LowArgs::from_words(std::env::args_os()) {
        Err(Error::Usage(asked)) if !asked.use_stderr() => {
            return print(&asked.render().to_string());
        }
        parsed => parsed?,
    };
    match args.command.unwrap_or_default() {
        Command::Serve => serve(args.flags),
        Command::CheckConfig => check_config(args.flags),
        Command::Journal { directory, verify } => {
            let survey = journal::survey(&directory)?;
            print(&survey.to_string())?;
            match survey.damages() {
                places if verify && places > 0 => Err(Error::Damaged(places)),
                _ => Ok(()),
            }
        }
        Command::Status { door, json, wait } => show_status(
            &open(args.flags, door)?,
            json,
            wait.map(Duration::from_secs),
        ),
        Command::Top { once, door } => top::show(open(args.flags, door)?, once, print),
        Command::Drain { node, cancel, door } => {
            let door = open(args.flags, door)?;
            if cancel {
                Ok(door.undrain(&node)?)
            } else {
                door.drain(&node, |line| print(&format!("{line}\n")))
            }
        }
        Command::Copies { count, door } => Ok(open(args.flags, door)?.set_copies(count)?),
        Command::Meta { order } => change_meta(args.flags, order),
        Command::Center { order } => change_centers(args.flags, order),
        Command::Moves { wish, door } => {
            Ok(open(args.flags, door)?.pause_moves(wish == Moves::Pause)?)
        }
        Command::Backup { door } => {
            let backup = open(args.flags, door)?.back_up()?;
            print(&format!("{backup}\n"))
        }
        Command::Restore { file, door } => {
            let unread =
                |error| StatusError::Refused(format!("cannot read {}: {error}", file.display()));
            let backup = std::fs::read_to_string(&file).map_err(unread)?;
            let done = open(args.flags, door)?.restore(&backup)?;
            let plural = if done == 1 { "" } else { "s" };
            print(&format!("Restored {done} setting{plural}\n"))
        }
        Command::Tls { order } => print(&certify(order)?),
        Command::Access { order } => print(&change_access(args.flags, order)?),
        Command::Client(order) => serve_shell(args.flags, order),
        Command::Demo { nodes } => demo::show(load(args.flags)?.node.bind, nodes, print),
        Command::Completions { shell } => print(&completion::script(shell).map_err(Error::Output)?),
        Command::Man { out_dir: None } => print(&manual::main_page()?),
        Command::Man {
            out_dir: Some(directory),
        } => manual::write_pages(&directory),
    }
}

fn check_config(flags: Flags) -> Result<(), Error> {
    let config = load(flags)?;
    for warning in config.warnings() {
        complain(&format!("warning: {warning}"));
    }
    print(&config.to_string())
}

fn show_status(door: &Door, json: bool, patience: Option<Duration>) -> Result<(), Error> {
    let status = match patience {
        Some(patience) => door.await_rest(patience, |why| complain(&format!("waiting: {why}")))?,
        None => status::ask(door)?,
    };
    if json {
        print(&format!("{}\n", status.json()))?
    } else {
        print(&status.to_string())?
    }
    match patience.map_or_else(|| status.faults(), |_| status.unrest()) {
        faults if faults.is_empty() => Ok(()),
        faults => Err(Error::Unwell(faults)),
    }
}

fn serve_shell(flags: Flags, order: ClientOrder) -> Result<(), Error> {
    match order {
        ClientOrder::Publish {
            service,
            provider,
            command,
        } => {
            let door = Door::of(service.http.clone(), load(flags)?);
            let status = door.provide(&service, &provider, command.as_deref())?;
            match status.map(|status| status.code()) {
                None | Some(Some(0)) => Ok(()),
                // As in a shell, 128 stands for a command that a signal ended.
                Some(code) => std::process::exit(code.unwrap_or(128)),
            }
        }
        ClientOrder::Subscribe { service, once } => {
            let door = Door::of(service.http.clone(), load(flags)?);
            watch(&door, &service, once)
        }
        ClientOrder::Show { service, node } => {
            print(&Door::of(node.http, load(flags)?).show(&service)?)
        }
        ClientOrder::Clients { node } => print(&Door::of(node.http, load(flags)?).clients()?),
        ClientOrder::Who { address, node } => {
            print(&Door::of(node.http, load(flags)?).who(&address)?)
        }
        ClientOrder::List { group, http } => {
            let names = Door::of(http, load(flags)?).services(&group)?;
            names
                .iter()
                .try_for_each(|name| print(&format!("{name}\n")))
        }
    }
}

fn watch(door: &Door, service: &ServiceArgs, once: bool) -> Result<(), Error> {
    let mut list = door.providers(service)?;
    let mut known = list.values();
    if once {
        return known.iter().try_for_each(|it| print(&format!("{it}\n")));
    }
    let mut came: Vec<_> = known.iter().map(|it| format!("+ {it}\n")).collect();
    while print_to_reader(&came.concat())? {
        list = door.next_providers(service, &list)?;
        let now = list.values();
        let gone = known.difference(&now).map(|it| format!("- {it}\n"));
        came = gone
            .chain(now.difference(&known).map(|it| format!("+ {it}\n")))
            .collect();
        known = now;
    }
    Ok(())
}

fn change_access(flags: Flags, order: AccessOrder) -> Result<String, Error> {
    Ok(match order {
        AccessOrder::AddKey {
            name,
            publish,
            subscribe,
            may,
            anyway,
            door,
        } => open(flags, door)?.add_key(&name, &publish, &subscribe, may, anyway)?,
        AccessOrder::RemoveKey { name, door } => {
            open(flags, door)?.remove_key(&name)?;
            String::new()
        }
        AccessOrder::List { door } => format!("{}\n", open(flags, door)?.keys()?),
    })
}

fn change_centers(flags: Flags, order: CenterOrder) -> Result<(), Error> {
    match order {
        CenterOrder::Add {
            name,
            servers,
            door,
        } => Ok(open(flags, door)?.add_center(&name, &servers)?),
        CenterOrder::Remove { name, door } => Ok(open(flags, door)?.remove_center(&name)?),
    }
}

fn change_meta(flags: Flags, order: MetaOrder) -> Result<(), Error> {
    match order {
        MetaOrder::Add { node, door } => Ok(open(flags, door)?.add_meta(&node)?),
        MetaOrder::Remove { node, door } => Ok(open(flags, door)?.remove_meta(&node)?),
        MetaOrder::Replace { old, new, door } => Ok(open(flags, door)?.replace_meta(&old, &new)?),
        MetaOrder::Recover { yes: false, door } => {
            let status = status::ask(&open(flags, door)?)?;
            print(&status.of_recovery()?)
        }
        MetaOrder::Recover { yes: true, door } => print(&open(flags, door)?.recover()?),
    }
}

/// A client for the node, with the credentials from the configuration.
fn open(flags: Flags, door: DoorArgs) -> Result<Door, Error> {
    Ok(Door::of(door.http, load(flags)?))
}

fn certify(order: TlsOrder) -> Result<String, Error> {
    Ok(match order {
        TlsOrder::Init {
            name,
            hosts,
            folder,
        } => Folder::at(folder).begin(&name, &hosts)?,
        TlsOrder::Sign {
            name,
            holder,
            hosts,
            folder,
        } => Folder::at(folder).sign(&name, holder.unwrap_or(Holder::Client), &hosts)?,
        TlsOrder::Revoke { name, folder } => Folder::at(folder).revoke(&name)?,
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
fn die_in_one_line() {
    std::panic::set_hook(Box::new(|panic| {
        let said = panic
            .payload_as_str()
            .unwrap_or("no reason given")
            .replace('\n', " ");
        let place = panic
            .location()
            .map(|at| format!(" at {}:{}", at.file(), at.line()))
            .unwrap_or_default();
        complain(&format!("internal error{place}: {said}"));
        std::process::exit(Exit::Internal as i32);
    }));
}

/// Writes to standard error after flushing the log. A write error is ignored, since it cannot be
/// reported.
fn complain(text: &str) {
    log::finish();
    for line in text.lines() {
        let _ = writeln!(std::io::stderr(), "rollcall: {line}");
    }
}

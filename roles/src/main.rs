//! The `rollcall` binary: parses the command line, loads the configuration, runs the command and
//! sets the exit code.
#![forbid(unsafe_code)]

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use rollcall::cli::args::{
    AccessCommand, AdminArgs, BackupArgs, CenterCommand, ClientCommand, Command, CommandLine,
    Flags, MetaSubcommand, MovesAction, SessionArgs, TlsCommand, manual,
};
use rollcall::cli::certificates::{CertificateFolder, CertificateKind};
use rollcall::cli::client::CommandClient;
use rollcall::cli::connect::{self, Listener, load};
use rollcall::cli::error::Error;
use rollcall::cli::shell::{self, Nodes};
use rollcall::cli::{
    backup, check_config, completion, demo, emergency, ignored_flags, import_nacos, journal,
    sofaregistry, status, top,
};
use rollcall_base::output::{Output, report};
use rollcall_base::process::exit::Exit;
use rollcall_base::{host, log};
use rollcall_node as node;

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
        let load = |file| connect::load_for_command(Flags::from_file(file)).ok();
        let candidates = completion::answer(shell, std::env::args_os(), load);
        return print(Output::local_text(&candidates.map_err(Error::Output)?));
    }
    let args = match CommandLine::from_words(std::env::args_os()) {
        Err(Error::Usage(help)) if !help.use_stderr() => {
            return print(Output::local_text(&help.render().to_string()));
        }
        parsed => parsed?,
    };
    if let Some(command) = &args.command {
        ignored_flags::check_local(command, &args.flags);
    }
    run_command(args)
}

fn run_command(args: CommandLine) -> Result<(), Error> {
    let flags = args.flags;
    match args.command.unwrap_or_default() {
        Command::Serve => serve(flags),
        Command::CheckConfig { json, strict } => print(check_config::run(flags, json, strict)?),
        Command::Journal { directory, verify, json } => inspect_journal(&directory, verify, json),
        Command::Status { admin, json, wait } => show_status(&open(flags, admin)?, json, wait),
        Command::Ready { json, node } => print(open_session(flags, node)?.ready(json)?),
        Command::Top { once, json, admin } => top::show(open(flags, admin)?, once, json),
        Command::History(search) => print(search.run(&open_session(flags, search.node.clone())?)?),
        Command::Watch(args) => {
            let nodes = connect::open_all(flags, &args.admin.http, Listener::Meta)?;
            rollcall::cli::watch::run(Nodes::new(nodes), &args)
        }
        Command::Instance { subcommand } => {
            let client = connect::open(flags, subcommand.http(), Listener::Session)?;
            print(subcommand.run(&client)?)
        }
        Command::Config { subcommand } => print(subcommand.run(flags)?),
        Command::Drain { node, cancel, admin } => drain(&open(flags, admin)?, &node, cancel),
        Command::Forget { node, admin } => print(open(flags, admin)?.forget(&node)?),
        Command::Copies { count, admin } => print(open(flags, admin)?.set_replica_count(count)?),
        Command::Meta { subcommand } => print(change_meta(flags, subcommand)?),
        Command::Center { subcommand } => print(change_centers(flags, subcommand)?),
        Command::Moves { wish, admin } => {
            print(open(flags, admin)?.pause_moves(wish == MovesAction::Pause)?)
        }
        Command::Emergency { subcommand } => print(emergency::run(flags, subcommand)?),
        Command::LastRefTime { scale, json, admin } => {
            print(open(flags, admin)?.last_ref_time(scale, json)?)
        }
        Command::Backup(args) => back_up(flags, args),
        Command::Restore(args) => {
            print(backup::run_restore(&open(flags, args.admin.clone())?, &args)?)
        }
        Command::ExportSofaregistry { servers, ids, output, .. } => {
            export_sofaregistry(&servers, &ids, output.as_deref())
        }
        Command::ImportNacos(args) => import_nacos::run(flags, &args),
        Command::Tls { subcommand } => print(run_tls_command(subcommand)?),
        Command::Access { subcommand } => print(change_access(flags, subcommand)?),
        Command::Client(subcommand) => run_client_command(flags, subcommand),
        Command::Demo { nodes } => demo::run(demo::requested_address(flags)?, nodes),
        Command::Version => print(Output::line(format!("rollcall {}", rollcall::version()))),
        Command::Completions { shell } => {
            print(Output::local_text(&completion::script(shell).map_err(Error::Output)?))
        }
        Command::Man { out_dir } => write_manual(out_dir.as_deref()),
    }
}

fn write_manual(directory: Option<&Path>) -> Result<(), Error> {
    let Some(directory) = directory else {
        return print(Output::local_text(&manual::main_page()?));
    };
    manual::write_pages(directory)?;
    report(&format!("wrote the manual pages to {}", directory.display()));
    Ok(())
}

fn drain(admin: &CommandClient, node: &str, cancel: bool) -> Result<(), Error> {
    if cancel { print(admin.undrain(node)?) } else { admin.drain(node) }
}

fn inspect_journal(directory: &Path, verify: bool, json: bool) -> Result<(), Error> {
    let report = journal::inspect(directory)?;
    print(match json {
        true => Output::json(&report.json()),
        false => Output::local_text(&report.to_string()),
    })?;
    match report.damages() {
        regions if verify && regions > 0 => Err(Error::Damaged(regions)),
        _ => Ok(()),
    }
}

fn show_status(admin: &CommandClient, json: bool, timeout: Option<Duration>) -> Result<(), Error> {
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
        ClientCommand::Publish { service, provider, command, node } => {
            match shell::publish(open_all(flags, node)?, &service, &provider, command)? {
                0 => Ok(()),
                code => std::process::exit(code),
            }
        }
        ClientCommand::Subscribe { service, once, json, node } => {
            shell::subscribe(open_all(flags, node)?, &service, once, json)
        }
        ClientCommand::Show { service, json, node } => {
            print(open_session(flags, node)?.show(&service, json)?)
        }
        ClientCommand::Clients { json, node } => print(open_session(flags, node)?.clients(json)?),
        ClientCommand::Who { address, scope, json, node } => {
            print(open_session(flags, node)?.who(&address, &scope, json)?)
        }
        ClientCommand::List { search, node } => print(open_session(flags, node)?.list(&search)?),
    }
}

fn change_access(flags: Flags, subcommand: AccessCommand) -> Result<Output, Error> {
    Ok(match subcommand {
        AccessCommand::AddKey { name, permissions, password_file, change } => {
            let client = open(flags, change.admin.clone())?;
            client.add_key(&name, &permissions, password_file.as_deref(), &change)?
        }
        AccessCommand::RotateKey { name, overlap, password_file, dry_run, admin } => {
            open(flags, admin)?.rotate_key(&name, overlap, password_file.as_deref(), dry_run)?
        }
        AccessCommand::AcceptNacosTokens { key_file, until, admin } => {
            open(flags, admin)?.accept_nacos_tokens(&key_file, until)?
        }
        AccessCommand::RefuseNacosTokens { dry_run, admin } => {
            open(flags, admin)?.refuse_nacos_tokens(dry_run)?
        }
        AccessCommand::RemoveKey { name, change } => {
            open(flags, change.admin.clone())?.remove_key(&name, &change)?
        }
        AccessCommand::List { admin, .. } => open(flags, admin)?.keys()?,
        AccessCommand::ListRoles { admin } => open(flags, admin)?.roles()?,
        AccessCommand::Users(command) => {
            open(flags, command.options().admin.clone())?.change_users(&command)?
        }
    })
}

fn change_centers(flags: Flags, subcommand: CenterCommand) -> Result<Output, Error> {
    Ok(match subcommand {
        CenterCommand::Add(args) => open(flags, args.admin.clone())?.add_center(&args)?,
        CenterCommand::List { json, admin } => open(flags, admin)?.centers(json)?,
        CenterCommand::Pause(args) => open(flags, args.admin)?.pause_center(&args.name, true)?,
        CenterCommand::Resume(args) => open(flags, args.admin)?.pause_center(&args.name, false)?,
        CenterCommand::Remove(args) => open(flags, args.admin)?.remove_center(&args.name)?,
    })
}

fn change_meta(flags: Flags, subcommand: MetaSubcommand) -> Result<Output, Error> {
    Ok(match subcommand {
        MetaSubcommand::Add { node, admin } => open(flags, admin)?.add_meta(&node)?,
        MetaSubcommand::Remove { node, admin } => open(flags, admin)?.remove_meta(&node)?,
        MetaSubcommand::Replace { old, new, admin } => {
            open(flags, admin)?.replace_meta(&old, &new)?
        }
        MetaSubcommand::Recover { yes, json, admin } => {
            // The result depends on the node, so no other may stand in for it.
            let nodes = connect::open_all(flags, &admin.http, Listener::Meta)?;
            let [node] = &nodes[..] else {
                let why = "a recovery starts from one node: name it with --http";
                return Err(Error::Input(vec![why.to_owned()]));
            };
            if yes {
                return Ok(node.recover()?);
            }
            let status = status::fetch(node)?;
            let preview = status.recovery_preview()?;
            if json { status.json() } else { preview }
        }
    })
}

fn open(flags: Flags, admin: AdminArgs) -> Result<CommandClient, Error> {
    connect::open(flags, &admin.http, Listener::Meta)
}

fn open_session(flags: Flags, node: SessionArgs) -> Result<CommandClient, Error> {
    connect::open(flags, &node.http, Listener::Session)
}

fn open_all(flags: Flags, node: SessionArgs) -> Result<Nodes, Error> {
    connect::open_all(flags, &node.http, Listener::Session).map(Nodes::new)
}

fn back_up(flags: Flags, args: BackupArgs) -> Result<(), Error> {
    let client = open(flags, args.admin.clone())?;
    print(backup::run_backup(&client, &args)?)
}

fn export_sofaregistry(
    servers: &[String],
    ids: &[String],
    file: Option<&Path>,
) -> Result<(), Error> {
    let take = || Ok(sofaregistry::export(servers, ids)?);
    print(backup::save(file, take)?)
}

fn run_tls_command(subcommand: TlsCommand) -> Result<Output, Error> {
    Ok(match subcommand {
        TlsCommand::Init { name, hosts, folder } => {
            CertificateFolder::at(folder).init(&name, &hosts)?
        }
        TlsCommand::Sign { name, holder, hosts, folder } => CertificateFolder::at(folder).sign(
            &name,
            holder.unwrap_or(CertificateKind::Client),
            &hosts,
        )?,
        TlsCommand::Revoke { name, anyway, folder } => {
            CertificateFolder::at(folder).revoke(&name, anyway)?
        }
    })
}

fn serve(flags: Flags) -> Result<(), Error> {
    let mut config = connect::load_for_start(&flags)?;
    let source = move || match load(flags.clone()) {
        Ok(config) => Ok(config.log),
        Err(error) => Err(error.to_string()),
    };
    log::start(&config.log, Box::new(source)).map_err(Error::Log)?;
    host::prepare(&mut config)?;
    for warning in config
        .warnings()
        .iter()
        .map(|it| it.as_str())
        .chain(config.ignored_inputs().map(String::as_str))
    {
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
        let message = panic.payload_as_str().unwrap_or("no reason given").replace('\n', " ");
        let location = panic
            .location()
            .map(|at| format!(" at {}:{}", at.file(), at.line()))
            .unwrap_or_default();
        report(&format!("internal error{location}: {message}"));
        std::process::exit(Exit::Internal as i32);
    }));
}

//! `rollcall import-nacos`: copies the data of a running Nacos, once or continuously.
//!
//! Each kind of data is copied in rounds. With `--follow` they run on separate threads, so that neither a slow Nacos nor a large
//! copy delays a config change or the renewal of a placeholder.

mod catalog;
mod configs;
mod job;
mod offline;
mod placeholders;
mod source;
mod tally;
mod target;
mod users;
mod values;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_core::limits;

use crate::cli::args::{Flags, ImportNacosArgs};
use crate::cli::connect::{self, Listener};
use crate::cli::error::Error;
use crate::cli::output::{Output, report, warn};
use crate::cli::status::StatusError;

use catalog::NacosCatalog;
use configs::ConfigCopier;
use job::{ImportJob, locked};
use offline::OfflineCopier;
use placeholders::PlaceholderKeeper;
use source::NacosSource;
use target::ImportTarget;
use users::UserCopier;
use values::ValueCopier;

type Fallible<T = ()> = Result<T, StatusError>;

/// One round of a task. It returns whether the task has caught up with Nacos.
type ImportRound<'a> = &'a mut (dyn FnMut() -> Fallible<bool> + Send);

/// Runs the command. The error lists what was not copied.
pub fn run(flags: Flags, args: &ImportNacosArgs) -> Result<(), Error> {
    let source = NacosSource::new(args).map_err(Error::input)?;
    let target = ImportTarget::new(connect::open_all(
        flags,
        &args.node.http,
        Listener::Session,
    )?);
    let job = ImportJob::new(args, source, target)?;
    let result = if args.follow {
        follow(&job)
    } else {
        copy_once(&job)
    };
    let result = result.and(job.save_ledger());
    let mut problems = job.tally.problems();
    match result {
        Ok(()) => job.tally.summary().print()?,
        Err(error) => problems.extend(error.lines()),
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(StatusError::Explained(problems).into())
    }
}

fn copy_once(job: &ImportJob<'_>) -> Fallible {
    UserCopier::default().round(job)?;
    ConfigCopier::default().round(job)?;
    let catalog = NacosCatalog::read(job, None)?;
    ValueCopier::new(Duration::ZERO).round(job, &catalog)?;
    OfflineCopier::default().round(job, Some(&catalog))?;
    let live = catalog.services.values().flat_map(|it| it.instances.iter());
    match live.filter(|it| it.ephemeral).count() {
        0 => {}
        count => report(&format!(
            "Nacos has {count} ephemeral instances; use --follow to keep them listed while clients move"
        )),
    }
    Ok(())
}

fn follow(job: &ImportJob<'_>) -> Fallible {
    let grace = job.args.grace;
    let mut keeper = PlaceholderKeeper::start(job)?;
    let mut users = UserCopier::default();
    // The first key would end placeholders without one, so the users come first. A restart must work without Nacos.
    if !keeper.has_placeholders() {
        users.round(job)?;
    }
    job.stop_on_signal()?;
    let (mut configs, mut values, mut offline) = (
        ConfigCopier::default(),
        ValueCopier::new(grace),
        OfflineCopier::default(),
    );
    let shared = Mutex::new(None::<Arc<NacosCatalog>>);
    let (latest, started) = (|| locked(&shared).clone(), Instant::now());
    let tasks: [(&str, ImportRound<'_>); 4] = [
        ("reading services", &mut || {
            let catalog = NacosCatalog::read(job, latest().as_deref())?;
            *locked(&shared) = Some(Arc::new(catalog));
            Ok(true)
        }),
        ("updating placeholders", &mut || {
            keeper.round(job, latest().as_deref())
        }),
        ("copying users and config entries", &mut || {
            users.round(job)?;
            configs.round(job).map(|()| true)
        }),
        ("copying service data", &mut || match latest() {
            Some(catalog) if catalog.read_at.elapsed() < grace => {
                offline.round(job, Some(&catalog))?;
                values.round(job, &catalog).map(|()| true)
            }
            _ if started.elapsed() < grace => Ok(false),
            _ => offline.round(job, None).map(|()| false),
        }),
    ];
    let behind = &AtomicUsize::new(tasks.len());
    thread::scope(|scope| {
        for (name, round) in tasks {
            scope.spawn(move || repeat(job, name, round, behind));
        }
    });
    if keeper.has_placeholders() {
        warn(
            "the remaining placeholders expire after the grace period, unless the command runs again",
        );
    }
    Ok(())
}

/// Repeats a round until the command stops. `behind` counts the tasks that have never caught up.
fn repeat(job: &ImportJob<'_>, name: &str, round: ImportRound<'_>, behind: &AtomicUsize) {
    let (mut failure, mut has_caught_up) = (None, false);
    while !job.is_stopping() {
        let result = round();
        let error = result.as_ref().err().map(ToString::to_string);
        match &error {
            _ if error == failure || job.is_stopping() => {}
            Some(error) => warn(&format!("{name} is paused: {error}")),
            None => report(&format!("{name} has resumed")),
        }
        failure = error;
        if matches!(result, Ok(true))
            && !std::mem::replace(&mut has_caught_up, true)
            && behind.fetch_sub(1, Ordering::SeqCst) == 1
        {
            let line = match job.tally.problems().len() {
                0 => {
                    "Following Nacos; you can switch the clients once pushEnabled is false in Nacos"
                        .to_owned()
                }
                count => format!(
                    "Following Nacos; check the {count} items that were not copied before you switch the clients"
                ),
            };
            // The placeholders must outlive a closed terminal.
            let _ = job.tally.summary().then(Output::line(line)).print();
        }
        thread::sleep(limits::IMPORT_POLL_INTERVAL);
    }
}

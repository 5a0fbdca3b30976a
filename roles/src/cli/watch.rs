//! `rollcall watch`: polls the nodes for events, and prints each or hands it to a program.
//!
//! Events are saved with the position that follows them, and removed once they are delivered. After a
//! crash, one can therefore come twice, but none is lost.

mod configs;
mod drafts;
mod services;

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{Output, report, warn};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cli::admin_commands::escaped;
use crate::cli::args::{WatchArgs, WatchSubject};
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::output_file::{self, Readers};
use crate::cli::shell::Nodes;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the nodes get to fetch a part of the history from each other, before it counts as lost.
const GAP_TIMEOUT: Duration = Duration::from_secs(10);
const COMMAND_RETRY_MAX: Duration = Duration::from_secs(60);

/// How far one kind of events has been followed. The default is the present.
trait Position: Default + PartialEq + Serialize + DeserializeOwned {
    fn poll(&self, node: &CommandClient, scope: &Scope) -> Result<Polled<Self>, StatusError>;
}

struct Polled<P> {
    events: Vec<Value>,
    position: P,
    /// The history does not have all events since the previous position.
    has_gap: bool,
    has_more: bool,
}

/// The namespace and the group. An empty one selects all.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Scope {
    namespace: String,
    group: String,
}

impl Scope {
    fn query(&self) -> String {
        format!("namespace={}&group={}", escaped(&self.namespace), escaped(&self.group))
    }
}

/// The content of the state file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct State<P> {
    scope: Scope,
    position: P,
    undelivered: VecDeque<Value>,
}

pub fn run(nodes: Nodes, args: &WatchArgs) -> Result<(), Error> {
    match args.subject {
        WatchSubject::Configs => Watch::<configs::ConfigPosition>::open(nodes, args)?.run(),
        WatchSubject::Drafts => Watch::<drafts::WaitingDrafts>::open(nodes, args)?.run(),
        WatchSubject::Services => Watch::<services::ServicePosition>::open(nodes, args)?.run(),
    }
}

/// A row of the admin API as an event of this kind.
fn event(kind: &str, row: impl Serialize) -> Value {
    let mut event = json!({ "event": kind });
    if let (Some(event), Value::Object(fields)) = (event.as_object_mut(), json!(row)) {
        event.extend(fields);
    }
    event
}

struct Watch<'a, P> {
    nodes: Nodes,
    args: &'a WatchArgs,
    state: State<P>,
    /// Since when polls have found a gap, and whether it is reported.
    gap: Option<(Instant, bool)>,
    is_failing: bool,
}

impl<'a, P: Position> Watch<'a, P> {
    fn open(nodes: Nodes, args: &'a WatchArgs) -> Result<Self, Error> {
        let [namespace, group] =
            [&args.namespace, &args.group].map(|it| it.clone().unwrap_or_default());
        let scope = Scope { namespace, group };
        let saved =
            args.state.as_deref().map(|file| load::<P>(file, &scope)).transpose()?.flatten();
        let state =
            saved.unwrap_or(State { scope, position: P::default(), undelivered: VecDeque::new() });
        Ok(Self { nodes, args, state, gap: None, is_failing: false })
    }

    fn run(mut self) -> Result<(), Error> {
        while self.deliver()? {
            let has_more = self.poll()?;
            if !self.deliver()? || (self.args.once && has_more == Some(false)) {
                break;
            } else if has_more != Some(true) {
                thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    /// Returns whether more events are ready, or `None` if the poll must be repeated.
    fn poll(&mut self) -> Result<Option<bool>, Error> {
        let State { position, scope, .. } = &self.state;
        let polled = match self.nodes.request(|node| position.poll(node, scope)) {
            Err(error) if error.is_transient() && !self.args.once => {
                if !std::mem::replace(&mut self.is_failing, true) {
                    report(&format!("not watching: {error} (retrying)"));
                }
                return Ok(None);
            }
            polled => polled?,
        };
        if std::mem::take(&mut self.is_failing) {
            report("watching again");
        }
        if !polled.has_gap {
            self.gap = None;
        } else if let (since, is_reported @ false) = self.gap.get_or_insert((Instant::now(), false))
        {
            if since.elapsed() < GAP_TIMEOUT {
                self.nodes.rotate();
                return Ok(None);
            }
            *is_reported = true;
            warn("the history no longer reaches back to the last position; events may be missing");
            // Bounded by one page: the next poll waits for the delivery.
            self.state.undelivered.push_back(json!({ "event": "gap" }));
        }
        self.state.undelivered.extend(polled.events);
        if std::mem::replace(&mut self.state.position, polled.position) != self.state.position
            || !self.state.undelivered.is_empty()
        {
            self.save()?;
        }
        Ok(Some(polled.has_more))
    }

    /// Returns false if the reader of the output has gone.
    fn deliver(&mut self) -> Result<bool, Error> {
        while let Some(event) = self.state.undelivered.front() {
            let line = Output::json(&event.to_string());
            match self.args.command.split_first() {
                Some((program, arguments)) => self.hand_over(program, arguments, &line)?,
                None if line.print_to_reader()? => {}
                None => return Ok(false),
            }
            self.state.undelivered.pop_front();
            if !self.args.command.is_empty() || self.state.undelivered.is_empty() {
                self.save()?;
            }
        }
        Ok(true)
    }

    /// Runs the program until it succeeds.
    fn hand_over(
        &self,
        program: &OsString,
        arguments: &[OsString],
        line: &Output,
    ) -> Result<(), Error> {
        let (name, mut delay) = (program.display(), POLL_INTERVAL);
        let run = || {
            let (reader, mut writer) = io::pipe()?;
            // An event is far smaller than the buffer of a pipe.
            writer.write_all(line.as_str().as_bytes())?;
            drop(writer);
            Command::new(program).args(arguments).stdin(reader).status()
        };
        loop {
            let status =
                run().map_err(|error| Error::input(format!("cannot run {name}: {error}")))?;
            if status.success() {
                return Ok(());
            } else if self.args.once {
                return Err(StatusError::Refused(format!("{name} failed ({status})")).into());
            }
            warn(&format!(
                "{name} failed ({status}); it gets the event again in {} s",
                delay.as_secs()
            ));
            thread::sleep(delay);
            delay = COMMAND_RETRY_MAX.min(2 * delay);
        }
    }

    fn save(&self) -> Result<(), Error> {
        let Some(file) = &self.args.state else {
            return Ok(());
        };
        let written = output_file::replace(file, Readers::Owner, &json!(self.state).to_string());
        written.map_err(|error| Error::File(file.clone(), error))
    }
}

/// `None` if the file does not exist yet, or is empty.
fn load<P: Position>(file: &Path, scope: &Scope) -> Result<Option<State<P>>, Error> {
    let unusable = |error| Error::File(file.to_owned(), error);
    output_file::check(file).map_err(unusable)?;
    let bytes = rollcall_io::file::read_if_exists(file).map_err(unusable)?;
    let Some(bytes) = bytes.filter(|it| !it.is_empty()) else {
        return Ok(None);
    };
    let state = serde_json::from_slice::<State<P>>(&bytes).ok().filter(|it| it.scope == *scope);
    state.map(Some).ok_or_else(|| {
        let file = file.display();
        Error::input(format!(
            "{file} is not the state of a watch with these arguments; name another file"
        ))
    })
}

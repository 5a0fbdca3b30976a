//! `rollcall top`: a live view of the registry in a terminal.
//!
//! One thread waits for keys and another for the node, so neither blocks the other. A `TopView` is
//! computed from two consecutive samples, and drawing uses nothing else.

mod draw;
mod sample;
mod view;

use std::io::IsTerminal;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_io::executor::signal;

use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use sample::TopSample;
use view::{TopOptions, TopView};

/// The interval between samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The time between the first two samples, which is all that `--once` takes.
const FIRST_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The capacity of the event queue. Senders block while it is full.
const EVENTS_MAX: usize = 16;

/// An input of the interactive view.
enum TopEvent {
    Key(KeyEvent),
    /// The terminal was resized.
    Resized,
    /// A sample arrived, or its request failed.
    Sampled(Box<Result<TopSample, StatusError>>),
    /// A stop signal arrived, or the terminal is gone.
    Stop,
}

/// Runs the interactive view until the user quits. Prints one view as text if `once` is set or
/// standard output is not a terminal, and one sample as JSON if `json` is set.
pub fn show(client: CommandClient, once: bool, json: bool) -> Result<(), Error> {
    let options = TopOptions::default();
    let first = TopSample::fetch(&client, &options)?;
    if json {
        return Ok(first.json().print()?);
    }
    if !once && std::io::stdout().is_terminal() {
        return TopSession::new(first).run(client);
    }
    thread::sleep(FIRST_SAMPLE_INTERVAL);
    let then = TopSample::fetch(&client, &options)?;
    let view = TopView::new(Some(&first), &then, &options, None);
    Ok(draw::text(&view).print()?)
}

/// The state of the interactive view.
struct TopSession {
    options: TopOptions,
    before: Option<TopSample>,
    now: TopSample,
    /// The error of the last request, if it failed.
    error: Option<StatusError>,
    /// When to take the next sample; `None` while a request is in flight.
    due: Option<Instant>,
    /// Whether the options changed after the last request was sent.
    is_outdated: bool,
}

impl TopSession {
    fn new(now: TopSample) -> Self {
        Self {
            options: TopOptions::default(),
            before: None,
            now,
            error: None,
            due: Some(Instant::now() + FIRST_SAMPLE_INTERVAL),
            is_outdated: false,
        }
    }

    fn run(mut self, client: CommandClient) -> Result<(), Error> {
        let (sender, events) = mpsc::sync_channel(EVENTS_MAX);
        let by_signal = sender.clone();
        signal::on_stop(move || drop(by_signal.send(TopEvent::Stop))).map_err(Error::Output)?;
        // This also installs a panic hook that restores the terminal before the existing hook runs.
        let terminal = ratatui::try_init().map_err(Error::Output);
        let outcome = terminal.and_then(|mut terminal| {
            let requests = spawn_sampler(client, sender.clone());
            read_keys(sender);
            self.event_loop(&mut terminal, &events, &requests)
        });
        // The terminal may be gone, and `restore` panics if it cannot report that.
        let _ = ratatui::try_restore();
        outcome
    }

    fn event_loop(
        &mut self,
        terminal: &mut DefaultTerminal,
        events: &Receiver<TopEvent>,
        requests: &SyncSender<TopOptions>,
    ) -> Result<(), Error> {
        loop {
            let view =
                TopView::new(self.before.as_ref(), &self.now, &self.options, self.error.as_ref());
            terminal.draw(|frame| draw::draw(frame, &view)).map_err(Error::Output)?;
            let left = self
                .due
                .map_or(SAMPLE_INTERVAL, |due| due.saturating_duration_since(Instant::now()));
            match events.recv_timeout(left) {
                Ok(TopEvent::Key(key)) if !self.on_key(key) => return Ok(()),
                Ok(TopEvent::Key(_) | TopEvent::Resized) => {}
                Ok(TopEvent::Sampled(result)) => self.on_sample(*result)?,
                Ok(TopEvent::Stop) | Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            if self.due.is_some_and(|due| due <= Instant::now()) {
                (self.due, self.is_outdated) = (None, false);
                // The previous request has been answered, so the channel has room.
                let _ = requests.send(self.options.clone());
            }
        }
    }

    /// Keeps the last view while the node is down. A refusal ends the command.
    fn on_sample(&mut self, result: Result<TopSample, StatusError>) -> Result<(), StatusError> {
        match result {
            Ok(facts) => {
                self.before = Some(std::mem::replace(&mut self.now, facts));
                self.error = None;
            }
            Err(error) if error.is_transient() => self.error = Some(error),
            // The selected node may have left the cluster: retry with the queried node.
            Err(_) if self.options.node.is_some() => {
                (self.options.node, self.is_outdated) = (None, true)
            }
            Err(error) => return Err(error),
        }
        let rest = if self.is_outdated { Duration::ZERO } else { SAMPLE_INTERVAL };
        self.due = Some(Instant::now() + rest);
        Ok(())
    }

    /// Handles a key, and returns whether to keep running.
    fn on_key(&mut self, key: KeyEvent) -> bool {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return false,
            code if self.options.is_typing => self.on_typed(code),
            KeyCode::Char('q') | KeyCode::Esc => return false,
            KeyCode::Char('s') => self.options.order = self.options.order.next(),
            KeyCode::Char('/') => self.options.is_typing = true,
            KeyCode::Char('n') => {
                self.options.node = self.now.node_after(self.options.node.as_deref());
                self.refresh_soon();
            }
            _ => {}
        }
        true
    }

    /// Handles a key while the user types a search.
    fn on_typed(&mut self, code: KeyCode) {
        match code {
            KeyCode::Enter => self.options.is_typing = false,
            KeyCode::Esc => {
                self.options.is_typing = false;
                self.options.search.clear();
            }
            KeyCode::Backspace => drop(self.options.search.pop()),
            KeyCode::Char(letter) => self.options.search.push(letter),
            _ => return,
        }
        self.refresh_soon();
    }

    /// Requests a sample now, or as soon as the request in flight completes.
    fn refresh_soon(&mut self) {
        self.is_outdated = true;
        self.due = self.due.map(|_| Instant::now());
    }
}

/// Starts a thread that fetches a sample for each message on the returned channel.
fn spawn_sampler(client: CommandClient, sender: SyncSender<TopEvent>) -> SyncSender<TopOptions> {
    let (requests, receiver) = mpsc::sync_channel::<TopOptions>(1);
    thread::spawn(move || {
        let result = receiver.iter().map(|options| TopSample::fetch(&client, &options));
        let mut result = result.map(|result| sender.send(TopEvent::Sampled(Box::new(result))));
        result.all(|sent| sent.is_ok())
    });
    requests
}

fn read_keys(sender: SyncSender<TopEvent>) {
    thread::spawn(move || {
        loop {
            let event = match event::read() {
                Ok(event::Event::Key(key)) if key.kind == KeyEventKind::Press => TopEvent::Key(key),
                Ok(event::Event::Resize(..)) => TopEvent::Resized,
                Ok(_) => continue,
                Err(_) => TopEvent::Stop,
            };
            let is_last = matches!(event, TopEvent::Stop);
            if sender.send(event).is_err() || is_last {
                return;
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_keeps_the_view_and_a_refusal_ends_the_command() {
        let mut session = TopSession::new(view::tests::facts(10, 1));
        let refusal = || Err(StatusError::Refused("authentication failed".to_owned()));

        let outage = session.on_sample(Err(StatusError::Unavailable("starting".to_owned())));
        assert!(outage.is_ok() && session.error.is_some());

        session.options.node = Some("02".to_owned());
        assert!(session.on_sample(refusal()).is_ok() && session.options.node.is_none());
        assert!(session.on_sample(refusal()).is_err());
    }
}

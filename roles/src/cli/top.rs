//! `rollcall top`: a live view of the registry in a terminal.
//!
//! One thread waits for keys and another for the node, so neither blocks the other. A `TopView` is
//! computed from two consecutive samples, and drawing uses nothing else.

mod draw;
mod facts;
mod view;

use std::io::IsTerminal;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use rollcall_io::signal;

use crate::cli::error::Error;
use crate::cli::status::StatusError;
use crate::runtime::admin_client::Door;

use facts::Facts;
use view::{View, Wish};

/// The interval between samples.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The time between the first two samples, which is all that `--once` takes.
const LOOK_ONCE: Duration = Duration::from_secs(1);
/// The capacity of the event queue. Senders block while it is full.
const EVENTS_MAX: usize = 16;

/// An input of the interactive view.
enum Event {
    Key(KeyEvent),
    /// The terminal was resized.
    Resized,
    /// A sample arrived, or its request failed.
    Told(Box<Result<Facts, StatusError>>),
    /// A stop signal arrived, or the terminal is gone.
    Stop,
}

/// Runs the interactive view until the user quits. Prints one view as text if `once` is set or
/// standard output is not a terminal.
pub fn show(
    door: Door,
    once: bool,
    print: impl Fn(&str) -> Result<(), Error>,
) -> Result<(), Error> {
    let wish = Wish::default();
    let first = Facts::ask(&door, &wish)?;
    if !once && std::io::stdout().is_terminal() {
        return Watch::new(first).go(door);
    }
    thread::sleep(LOOK_ONCE);
    let then = Facts::ask(&door, &wish)?;
    print(&draw::text(&View::of(Some(&first), &then, &wish, None)))
}

/// The state of the interactive view.
struct Watch {
    wish: Wish,
    before: Option<Facts>,
    now: Facts,
    /// The error of the last request, if it failed.
    trouble: Option<StatusError>,
    /// When to take the next sample; `None` while a request is in flight.
    due: Option<Instant>,
    /// Whether the options changed after the last request was sent.
    is_outdated: bool,
}

impl Watch {
    fn new(now: Facts) -> Self {
        Self {
            wish: Wish::default(),
            before: None,
            now,
            trouble: None,
            due: Some(Instant::now() + LOOK_ONCE),
            is_outdated: false,
        }
    }

    fn go(mut self, door: Door) -> Result<(), Error> {
        let (tell, events) = mpsc::sync_channel(EVENTS_MAX);
        let by_signal = tell.clone();
        signal::on_stop(move || drop(by_signal.send(Event::Stop))).map_err(Error::Output)?;
        // This also installs a panic hook that restores the terminal before the existing hook runs.
        let terminal = ratatui::try_init().map_err(Error::Output);
        let seen = terminal.and_then(|mut terminal| {
            let asks = ask(door, tell.clone());
            read_keys(tell);
            self.follow(&mut terminal, &events, &asks)
        });
        ratatui::restore();
        seen
    }

    fn follow(
        &mut self,
        terminal: &mut DefaultTerminal,
        events: &Receiver<Event>,
        asks: &SyncSender<Wish>,
    ) -> Result<(), Error> {
        loop {
            let view = View::of(
                self.before.as_ref(),
                &self.now,
                &self.wish,
                self.trouble.as_ref(),
            );
            terminal
                .draw(|frame| draw::draw(frame, &view))
                .map_err(Error::Output)?;
            let left = self.due.map_or(LOOK_EVERY, |due| {
                due.saturating_duration_since(Instant::now())
            });
            match events.recv_timeout(left) {
                Ok(Event::Key(key)) if !self.on_key(key) => return Ok(()),
                Ok(Event::Key(_) | Event::Resized) => {}
                Ok(Event::Told(told)) => self.on_told(*told)?,
                Ok(Event::Stop) | Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            if self.due.is_some_and(|due| due <= Instant::now()) {
                (self.due, self.is_outdated) = (None, false);
                // The previous request has been answered, so the channel has room.
                let _ = asks.send(self.wish.clone());
            }
        }
    }

    /// Keeps the last view while the node is down. A refusal ends the command.
    fn on_told(&mut self, told: Result<Facts, StatusError>) -> Result<(), StatusError> {
        match told {
            Ok(facts) => {
                self.before = Some(std::mem::replace(&mut self.now, facts));
                self.trouble = None;
            }
            Err(error) if error.is_transient() => self.trouble = Some(error),
            // The selected node may have left the cluster: retry with the queried node.
            Err(_) if self.wish.node.is_some() => (self.wish.node, self.is_outdated) = (None, true),
            Err(error) => return Err(error),
        }
        let rest = if self.is_outdated {
            Duration::ZERO
        } else {
            LOOK_EVERY
        };
        self.due = Some(Instant::now() + rest);
        Ok(())
    }

    /// Handles a key, and returns whether to keep running.
    fn on_key(&mut self, key: KeyEvent) -> bool {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return false,
            code if self.wish.is_typing => self.on_typed(code),
            KeyCode::Char('q') | KeyCode::Esc => return false,
            KeyCode::Char('s') => self.wish.order = self.wish.order.next(),
            KeyCode::Char('/') => self.wish.is_typing = true,
            KeyCode::Char('n') => {
                self.wish.node = self.now.node_after(self.wish.node.as_deref());
                self.want();
            }
            _ => {}
        }
        true
    }

    /// Handles a key while the user types a search.
    fn on_typed(&mut self, code: KeyCode) {
        match code {
            KeyCode::Enter => self.wish.is_typing = false,
            KeyCode::Esc => {
                self.wish.is_typing = false;
                self.wish.named.clear();
            }
            KeyCode::Backspace => drop(self.wish.named.pop()),
            KeyCode::Char(letter) => self.wish.named.push(letter),
            _ => return,
        }
        self.want();
    }

    /// Requests a sample now, or as soon as the request in flight completes.
    fn want(&mut self) {
        self.is_outdated = true;
        self.due = self.due.map(|_| Instant::now());
    }
}

/// Starts a thread that fetches a sample for each message on the returned channel.
fn ask(door: Door, tell: SyncSender<Event>) -> SyncSender<Wish> {
    let (asks, wanted) = mpsc::sync_channel::<Wish>(1);
    thread::spawn(move || {
        let told = wanted.iter().map(|wish| Facts::ask(&door, &wish));
        let mut told = told.map(|told| tell.send(Event::Told(Box::new(told))));
        told.all(|sent| sent.is_ok())
    });
    asks
}

fn read_keys(tell: SyncSender<Event>) {
    thread::spawn(move || {
        loop {
            let event = match event::read() {
                Ok(event::Event::Key(key)) if key.kind == KeyEventKind::Press => Event::Key(key),
                Ok(event::Event::Resize(..)) => Event::Resized,
                Ok(_) => continue,
                Err(_) => Event::Stop,
            };
            let is_last = matches!(event, Event::Stop);
            if tell.send(event).is_err() || is_last {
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
        let mut watch = Watch::new(view::tests::facts(10, 1));
        let refusal = || Err(StatusError::Refused("authentication failed".to_owned()));

        let outage = watch.on_told(Err(StatusError::Unavailable("starting".to_owned())));
        assert!(outage.is_ok() && watch.trouble.is_some());

        watch.wish.node = Some("02".to_owned());
        assert!(watch.on_told(refusal()).is_ok() && watch.wish.node.is_none());
        assert!(watch.on_told(refusal()).is_err());
    }
}

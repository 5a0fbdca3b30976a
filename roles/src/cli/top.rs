//! `rollcall top`: a registry as it is at this moment, on a terminal, for whoever has no browser.
//!
//! A thread waits for keys and another for the node, so neither makes the other wait. What is seen is made from two looks at the node
//! (`View`), and drawn from that alone.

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

/// How often the node is asked.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// How long `--once` looks.
const LOOK_ONCE: Duration = Duration::from_secs(1);
/// What may have happened while a picture is drawn; whoever has more to tell waits.
const EVENTS_MAX: usize = 16;

/// What happens while somebody looks.
enum Event {
    Key(KeyEvent),
    /// The terminal has another size.
    Resized,
    /// The node has answered, or why it has not.
    Told(Box<Result<Facts, StatusError>>),
    /// This process is told to end, or the terminal is gone.
    Stop,
}

/// Shows it until somebody has seen enough; once, as text, where that is wanted or standard output is no terminal.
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

/// What somebody sees, and how they want it.
struct Watch {
    wish: Wish,
    before: Option<Facts>,
    now: Facts,
    /// Why the node did not answer the last time.
    trouble: Option<StatusError>,
    /// When the node is to be asked; nothing while it is.
    due: Option<Instant>,
    /// Something else is wanted than what it is asked for.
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
        // A panic gives the terminal back as well: this puts itself before what is done then.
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
                // Whoever asks has answered what was wanted before, so there is room.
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
            // The selected node may have left the cluster: ask again, for the first node.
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

    /// Whether somebody wants to see more.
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

    /// A part of a name is written.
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

    /// Has the node asked at once, or as soon as it has answered what it is asked.
    fn want(&mut self) {
        self.is_outdated = true;
        self.due = self.due.map(|_| Instant::now());
    }
}

/// Asks the node each time something is wanted of it.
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

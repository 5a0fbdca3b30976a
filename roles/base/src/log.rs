//! Logs to standard error without ever blocking a data core.
//!
//! Lines go through a bounded queue to a writer thread. If the reader is too slow, lines are
//! dropped, and the log reports how many. Both formats escape control characters and redact
//! credentials, so no log call needs to.

pub mod change_trace;
mod json_lines;

use std::convert::Infallible;
use std::fmt;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::iter;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use rollcall_core::limits::LOG_QUEUE_LINES_MAX;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter};
use tracing_subscriber::layer::{Filter, SubscriberExt};
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

use self::json_lines::JsonLines;
use crate::config::redaction::{redact, redact_json};
use crate::config::{LogConfig, LogFormat};
use crate::text::printable::{EscapingWriter, printable_json};

/// How long the process waits at exit for the last lines to be written.
const FINISH_WAIT_MAX: Duration = Duration::from_secs(1);
/// The pause after the queue was emptied, so that each line of a burst does not wake the writer.
const WRITE_INTERVAL: Duration = Duration::from_millis(1);
/// Whole lines share a write up to this size, which a pipe does not mix with the output of other processes.
const WRITE_BYTES: usize = 4_096;

static QUEUE: OnceLock<SyncSender<LogQueueItem>> = OnceLock::new();
static DROPPED: AtomicU64 = AtomicU64::new(0);
static FILTER: OnceLock<(reload::Handle<EnvFilter, Registry>, LogConfigSource)> = OnceLock::new();

/// Loads the log configuration for a reload.
pub type LogConfigSource = Box<dyn Fn() -> Result<LogConfig, String> + Send + Sync>;

enum LogQueueItem {
    Text(Vec<u8>),
    /// The writer drops this sender after it has written all earlier lines.
    Finish(SyncSender<Infallible>),
}

/// Starts logging for the rest of the process. Call it once. `source` provides the configuration on
/// a reload.
pub fn start(config: &LogConfig, source: LogConfigSource) -> io::Result<()> {
    let (queue, lines) = sync_channel(LOG_QUEUE_LINES_MAX);
    let is_json = !is_human(config);
    std::thread::Builder::new()
        .name("log".to_owned())
        .spawn(move || write_lines(&lines, is_json, io::stderr()))?;
    change_trace::set_sample_rate(config.trace_one_in);
    QUEUE.set(queue.clone()).expect("logging is initialized only once");
    let (filter, handle) = reload::Layer::new(config.filter.to_env_filter());
    FILTER.set((handle, source)).ok().expect("logging is initialized only once");
    let subscriber = Registry::default().with(layer(config, filter, LogQueueWriter(queue)));
    tracing::subscriber::set_global_default(subscriber).expect("logging is initialized only once");
    Ok(())
}

/// Reloads the log configuration. Keeps the current one if that fails.
pub fn reload_config() {
    let Some((handle, source)) = FILTER.get() else {
        return;
    };
    let config = match source() {
        Ok(config) => config,
        Err(error) => {
            return tracing::error!(
                target: "rollcall::log",
                error,
                "cannot reload the configuration; keeping the current log settings"
            );
        }
    };
    let LogConfig { filter, trace_one_in, .. } = config;
    change_trace::set_sample_rate(trace_one_in);
    let changed = handle.reload(filter.to_env_filter());
    match changed {
        Ok(()) => {
            tracing::info!(target: "rollcall::log", %filter, follow_one_in = trace_one_in, "log settings reloaded")
        }
        Err(error) => {
            tracing::error!(target: "rollcall::log", %error, "cannot change the log filter")
        }
    }
}

/// Waits up to a second until all queued lines are written.
pub fn finish() {
    let Some(queue) = QUEUE.get() else { return };
    let deadline = Instant::now() + FINISH_WAIT_MAX;
    let (written, wait) = sync_channel(0);
    let mut finish = LogQueueItem::Finish(written);
    while let Err(TrySendError::Full(again)) = queue.try_send(finish) {
        if Instant::now() > deadline {
            return;
        }
        finish = again;
        std::thread::sleep(Duration::from_millis(1));
    }
    // If the reader is blocked, the remaining lines are lost.
    let _ = wait.recv_timeout(deadline.saturating_duration_since(Instant::now()));
}

/// The number of lines dropped because the reader was too slow.
pub fn dropped_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

fn is_human(config: &LogConfig) -> bool {
    match config.format {
        LogFormat::Human => true,
        LogFormat::Json => false,
        LogFormat::Auto => io::stderr().is_terminal(),
    }
}

fn layer(
    config: &LogConfig,
    filter: impl Filter<Registry> + Send + Sync + 'static,
    lines: LogQueueWriter,
) -> Box<dyn Layer<Registry> + Send + Sync> {
    if !is_human(config) {
        return JsonLines(lines).with_filter(filter).boxed();
    }
    let terminal = io::stderr().is_terminal();
    let colour = terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let lines = tracing_subscriber::fmt::layer().with_writer(lines).fmt_fields(EscapedFields);
    lines.with_ansi(colour).with_target(false).with_filter(filter).boxed()
}

/// Formats the message and the fields of the human log, with control characters escaped.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut EscapingWriter(writer)), fields)
    }
}

/// The sending end of the queue. Each write is one line.
#[derive(Clone)]
struct LogQueueWriter(SyncSender<LogQueueItem>);

impl LogQueueWriter {
    fn send(&self, line: Vec<u8>) {
        if self.0.try_send(LogQueueItem::Text(line)).is_err() {
            DROPPED.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl<'a> MakeWriter<'a> for LogQueueWriter {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

impl Write for LogQueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.send(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// There is nowhere to report a failed write to standard error, so errors are ignored.
fn write_lines(lines: &Receiver<LogQueueItem>, is_json: bool, out: impl Write) {
    let (mut out, mut reported) = (BufWriter::with_capacity(WRITE_BYTES, out), 0);
    for first in lines {
        for line in iter::once(first).chain(lines.try_iter()) {
            match line {
                LogQueueItem::Text(text) => {
                    let line = safe_line(str::from_utf8(&text).unwrap_or_default(), is_json);
                    drop(out.write_all(line.as_bytes()));
                }
                LogQueueItem::Finish(written) => drop((out.flush(), written)),
            }
            let dropped = dropped_lines();
            if dropped > reported {
                // This goes through the queue to get the log's format. There is room, because a line
                // was just removed.
                tracing::warn!(target: "rollcall::log", lines = dropped - reported, "log lines dropped");
                reported = dropped;
            }
        }
        drop(out.flush());
        std::thread::sleep(WRITE_INTERVAL);
    }
}

/// The line as it is written. It is redacted on the writer thread, at no cost to a data core.
fn safe_line(line: &str, is_json: bool) -> String {
    let mut redacted = redact(line);
    if !is_json {
        return redacted;
    }
    // Redacting JSON as text can remove a quote, so such a line is redone field by field.
    if redacted != line
        && let Ok(mut fields) = serde_json::from_str(line)
    {
        redact_json(&mut fields);
        redacted = fields.to_string();
    }
    printable_json(&redacted) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::filter::LevelFilter;

    #[test]
    fn both_formats_are_redacted() {
        assert_eq!(safe_line("a=\"?token=x\" b=1\n", false), "a=\"?token=***\" b=1\n");
        assert_eq!(
            safe_line(r#"{"a":"?token=","b":"token=x"}"#, true).trim_end(),
            r#"{"a":"?token=","b":"token=***"}"#
        );
    }

    #[test]
    fn queued_lines_share_writes_and_none_is_split() {
        struct Writes(Vec<Vec<u8>>);
        impl Write for Writes {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.0.push(bytes.to_vec());
                Ok(bytes.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let (queue, lines) = sync_channel(10);
        let (line, mut writes) = ("a ".repeat(500) + "\n", Writes(Vec::new()));
        (0..10).for_each(|_| queue.send(LogQueueItem::Text(line.clone().into())).expect("room"));
        drop(queue);

        write_lines(&lines, false, &mut writes);

        assert_eq!(writes.0, [4, 4, 2].map(|count| line.repeat(count).into_bytes()));
    }

    #[test]
    fn a_reader_that_does_not_read_costs_lines_and_no_time() {
        let (queue, _unread) = sync_channel(2);
        let mut lines = LogQueueWriter(queue);
        let before = dropped_lines();

        for _ in 0..5 {
            lines.write_all(b"line\n").expect("writing never fails");
        }

        assert_eq!(dropped_lines() - before, 3);
    }

    #[test]
    fn no_message_or_field_makes_a_second_line_in_the_human_log() {
        let (queue, written) = sync_channel(2);
        let config = LogConfig { format: LogFormat::Human, ..crate::config::Config::default().log };
        let layer = layer(&config, LevelFilter::INFO, LogQueueWriter(queue));
        let text = "a\nb\u{202e}";

        tracing::subscriber::with_default(Registry::default().with(layer), || {
            tracing::info!(shown = %text, quoted = text, "{text}");
        });

        let Ok(LogQueueItem::Text(line)) = written.try_recv() else { panic!("no line") };
        let line = String::from_utf8(line).expect("text");
        let end = r#"a\nb\u{202e} shown=a\nb\u{202e} quoted="a\nb\u{202e}""#;
        assert!(line.ends_with(&format!("{end}\n")), "{line}");
    }

    #[test]
    fn a_json_line_holds_the_fields_beside_the_message() {
        let (queue, written) = sync_channel(2);
        let config = LogConfig { format: LogFormat::Json, ..crate::config::Config::default().log };
        let subscriber = Registry::default()
            .with(layer(&config, config.filter.to_env_filter(), LogQueueWriter(queue)))
            .with(LevelFilter::INFO);

        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(
                role = "session",
                protocol = "bolt",
                address = "127.0.0.1:9600",
                "listening"
            );
            tracing::debug!("too quiet to be written");
        });

        let lines: Vec<_> = written.try_iter().collect();
        let [LogQueueItem::Text(line)] = &lines[..] else {
            panic!("one line, not {}", lines.len())
        };
        let line: serde_json::Value = serde_json::from_slice(line).expect("JSON");
        assert_eq!(line["level"], "INFO");
        assert_eq!(line["message"], "listening");
        assert_eq!(line["role"], "session");
        assert_eq!(line["address"], "127.0.0.1:9600");
        assert!(line["timestamp"].is_string());
    }
}

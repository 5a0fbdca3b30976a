//! Formats each event as one line of JSON, with its fields beside the message.
//!
//! The JSON format of `tracing_subscriber` gives the same lines, but validates each token as UTF-8 and passes it through
//! two dynamic writers. With an audit line for each config write, that costs 3 % of the write.

use serde::ser::{SerializeMap, Serializer};
use tracing_serde::SerdeMapVisitor;
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::Context;

use super::LogQueueWriter;

/// Most lines fit into this.
const LINE_BYTES: usize = 512;

pub(super) struct JsonLines(pub(super) LogQueueWriter);

impl<S: tracing::Subscriber> Layer<S> for JsonLines {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if let Ok(line) = line_of(event) {
            self.0.send(line);
        }
    }
}

fn line_of(event: &tracing::Event<'_>) -> serde_json::Result<Vec<u8>> {
    let mut timestamp = String::with_capacity("2000-01-01T00:00:00.000000Z".len());
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
    let mut json = serde_json::Serializer::new(Vec::with_capacity(LINE_BYTES));
    let mut fields = json.serialize_map(None)?;
    fields.serialize_entry("timestamp", &timestamp)?;
    fields.serialize_entry("level", event.metadata().level().as_str())?;
    let mut visitor = SerdeMapVisitor::new(fields);
    event.record(&mut visitor);
    let mut fields = visitor.take_serializer()?;
    fields.serialize_entry("target", event.metadata().target())?;
    fields.end()?;
    Ok(json.into_inner())
}

//! The peer link metrics of a cluster member.

use rollcall_io::links::{Direction, LinkCounts, LinkTable};

use super::Exposition;

/// Appends the link metrics.
pub(super) fn write(text: &mut Exposition, register: &LinkTable) {
    let links = register.links();
    text.family("links", "Open peer links, outbound and inbound.", "gauge");
    for direction in [Direction::Out, Direction::In] {
        let up = links.iter().filter(|link| link.direction == direction);
        let label = format!("direction=\"{}\"", direction.as_str());
        text.sample("links", &label, up.count());
    }
    text.family(
        "links_relayed",
        "Peer links relayed through a third node because the direct connection fails.",
        "gauge",
    );
    let relayed = links.iter().filter(|link| link.relay.is_some());
    text.sample("links_relayed", "", relayed.count());
    text.family("links_in_clear", "Peer links without TLS.", "gauge");
    let in_clear = links.iter().filter(|link| !link.security.is_tls());
    text.sample("links_in_clear", "", in_clear.count());
    let queued: usize = links.iter().map(|link| link.queue_bytes).sum();
    text.family("link_queue_bytes", "Bytes queued for sending to peers.", "gauge");
    text.sample("link_queue_bytes", "", queued);
    let oldest = links.iter().map(|link| link.queue_age).max();
    text.family(
        "link_queue_age_seconds",
        "How long the oldest message that is queued for a peer has waited.",
        "gauge",
    );
    text.sample("link_queue_age_seconds", "", oldest.unwrap_or_default().as_secs_f64());
    write_counters(text, register.counts());
}

fn write_counters(text: &mut Exposition, counts: LinkCounts) {
    text.family(
        "link_overloads_total",
        "Peer links closed because their send queue exceeded its size or age limit.",
        "counter",
    );
    text.sample("link_overloads_total", "", counts.overloads);
    text.family("link_sent_bytes_total", "Bytes sent to peers.", "counter");
    text.sample("link_sent_bytes_total", "", counts.sent_bytes);
    text.family("link_sent_messages_total", "Messages about slots sent to peers.", "counter");
    text.sample("link_sent_messages_total", "", counts.sent_messages);
    text.family("link_received_bytes_total", "Bytes received from peers.", "counter");
    text.sample("link_received_bytes_total", "", counts.received_bytes);
    text.family(
        "link_unreadable_total",
        "Peer links closed because of a malformed message.",
        "counter",
    );
    text.sample("link_unreadable_total", "", counts.unreadable);
    text.family("link_reconnects_total", "Reconnections of lost peer links.", "counter");
    text.sample("link_reconnects_total", "", counts.reconnects);
    text.family(
        "link_refusals_total",
        "Rejected peer handshakes, by the side that rejected and the reason.",
        "counter",
    );
    for (by, refused) in [("us", counts.refused), ("peer", counts.refused_by_peer)] {
        for (reason, count) in refused {
            let labels = format!("by=\"{by}\",reason=\"{reason}\"");
            text.sample("link_refusals_total", &labels, count);
        }
    }
}

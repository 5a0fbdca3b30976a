//! Per-core metrics: one struct of plain numbers per core, summed on request.
//!
//! A metric's name, help text and label are declared once, next to its field, and `/metrics` is
//! rendered from the same table. Gauges are set when the stats are queried; counters only grow.

use serde::{Deserialize, Serialize};

use crate::admission::{AdmissionCounts, WorkClass};

/// The description of one metric, for the Prometheus exposition.
#[derive(Debug)]
pub struct MetricFamily<R: 'static> {
    /// The name with its unit, without the product prefix. A counter's name ends in `_total`.
    pub name: &'static str,
    /// The help text.
    pub help: &'static str,
    /// The metric type.
    pub kind: MetricKind,
    /// The label that distinguishes the samples, if there are several.
    pub label: Option<&'static str>,
    pub samples: &'static [MetricSample<R>],
}

/// The Prometheus type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Only increases while the process runs.
    Counter,
    /// Goes up and down.
    Gauge,
    /// A distribution of durations.
    Histogram,
}

/// One time series of a metric.
#[derive(Debug)]
pub struct MetricSample<R: 'static> {
    /// The value of the family's label, or empty if the family has none.
    pub value: &'static str,
    /// Returns the sample's field.
    pub read: fn(&Stats) -> &R,
}

/// Declares `Stats` and the tables of its families from one list.
macro_rules! stats {
    (
        numbers { $(
            #[doc = $help:literal]
            $kind:ident $name:literal $(by $label:literal)? { $( $field:ident $(= $value:literal)? ),* $(,)? }
        )* }
        times { $(
            #[doc = $time_help:literal]
            $time_name:literal by $time_label:literal { $( $time_field:ident = $time_value:literal ),* $(,)? }
        )* }
    ) => {
        /// The metrics of one core. Each field has the name and meaning of its metric.
        ///
        /// Fields missing from another version's serialized stats default to zero.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        pub struct Stats {
            $( $(
                #[doc = concat!("`", $name, "`" $(, ", ", $value)?, ":", $help)]
                pub $field: u64,
            )* )*
            $( $(
                #[doc = concat!("`", $time_name, "`, ", $time_value, ":", $time_help)]
                pub $time_field: Histogram,
            )* )*
        }

        impl Stats {
            /// All counters and gauges.
            pub const NUMBERS: &'static [MetricFamily<u64>] = &[ $( MetricFamily {
                name: $name,
                help: $help,
                kind: MetricKind::$kind,
                label: stats!(@label $($label)?),
                samples: &[ $( MetricSample { value: stats!(@value $($value)?), read: |stats| &stats.$field } ),* ],
            } ),* ];

            /// All histograms.
            pub const TIMES: &'static [MetricFamily<Histogram>] = &[ $( MetricFamily {
                name: $time_name,
                help: $time_help,
                kind: MetricKind::Histogram,
                label: Some($time_label),
                samples: &[ $( MetricSample { value: $time_value, read: |stats| &stats.$time_field } ),* ],
            } ),* ];

            /// Adds another core's stats.
            pub fn add(&mut self, other: &Self) {
                $( $( self.$field = self.$field.saturating_add(other.$field); )* )*
                $( $( self.$time_field.add(&other.$time_field); )* )*
            }
        }
    };
    (@label) => { None };
    (@label $label:literal) => { Some($label) };
    (@value) => { "" };
    (@value $value:literal) => { $value };
}

stats! {
    numbers {
        /// Open client connections.
        Gauge "connections" { connections }
        /// Open client connections, by protocol.
        Gauge "connections_by_protocol" by "protocol" {
            connections_bolt = "bolt",
            connections_nacos = "nacos",
            connections_v1 = "v1",
            connections_dns = "dns",
        }
        /// Client connections accepted.
        Counter "connections_opened_total" { connections_opened }
        /// Client connections closed, by reason. With keepalive, the client's host stopped responding. Clients are sent to other nodes by a running node (drain) or a stopping one (stop).
        Counter "connections_closed_total" by "reason" {
            closed_by_peer = "peer",
            closed_by_error = "error",
            closed_idle = "idle",
            closed_keepalive = "keepalive",
            closed_bad_frame = "bad_frame",
            closed_slow_frame = "slow_frame",
            closed_partial_memory = "partial_memory",
            closed_slow_reader = "slow_reader",
            closed_drain = "drain",
            closed_operator = "operator",
            closed_stop = "stop",
        }
        /// Client connections refused before any request was read, by reason. A stopping node counts only those that arrive before its ports close (draining).
        Counter "connections_refused_total" by "reason" {
            refused_total_limit = "total_limit",
            refused_per_ip_limit = "per_ip_limit",
            refused_draining = "draining",
            refused_without_tls = "without_tls",
            refused_proxy_header = "proxy_header",
        }
        /// Client connections that used TLS, by outcome. Failed connections are also counted as opened.
        Counter "tls_connections_total" by "outcome" {
            tls_opened = "opened",
            tls_faults = "failed",
        }

        /// Publishers registered by clients of this node, and the leases and persistent instances of the slots that it serves.
        Gauge "publishers" { publishers }
        /// Subscribers registered by clients of this node.
        Gauge "subscribers" { subscribers }
        /// Configurators (subscriptions to persistent data) registered by clients of this node.
        Gauge "configurators" { configurators }
        /// Services stored by this node's data role, including replicas and those that have recently lost their last publisher.
        Gauge "datums" { datums }
        /// Publishers stored by this node's data role, including replicas.
        Gauge "stored_publishers" { stored_publishers }
        /// Responses and notifications held back until the slot's first replica has the change. A measure of replication lag.
        Gauge "said_awaiting_copies" { said_awaiting_copies }
        /// Slots of which this node is a replica, and whose snapshot it has not received yet.
        Gauge "replicas_loading" { replicas_loading }
        /// The memory budget in bytes: the amount in use (held) and the limit. The first core reports the limit and, in a cluster, all lists.
        Gauge "published_bytes" by "of" {
            published_bytes = "held",
            published_bytes_max = "limit",
        }
        /// Estimated memory use in bytes, by purpose. The program's code is counted on the first core.
        Gauge "memory_bytes" by "kind" {
            memory_publishers = "publishers",
            memory_removals = "removals",
            memory_subscribers = "subscribers",
            memory_services = "services",
            memory_lists = "lists",
            memory_connections = "connections",
            memory_buffers = "buffers",
            memory_program = "program",
        }
        /// Publishers kept for a grace period after the server closed their connection.
        Gauge "publishers_in_grace" { publishers_in_grace }
        /// Subscribed services that are served in degraded mode, from their last known list and this node's own clients.
        Gauge "services_degraded" { services_degraded }
        /// Publishers restored from the journal whose clients have not registered again.
        Gauge "publishers_awaiting" { publishers_awaiting }

        /// Cores whose disk is failing, or has been slow for several seconds.
        Gauge "journal_degraded" { journal_degraded }
        /// Bytes written to the journal.
        Counter "journal_written_bytes_total" { journal_written_bytes }
        /// Damaged ranges of the journal that were skipped at startup.
        Counter "journal_damages_total" { journal_damages }
        /// Changes that are missing from the history because its disk failed or was too slow.
        Counter "history_dropped_total" { history_dropped }
        /// Cores whose journal may have been missing recent changes at startup, and that recovered as after a power loss.
        Gauge "journal_gaps" { journal_gaps }
        /// 1 if the operator settings file of an earlier run was missing at startup, else 0.
        Gauge "operators_lost" { operators_lost }
        /// Journal size in bytes: all files (disk), the uncompressed records of live publishers (live), and data not written yet (pending).
        Gauge "journal_bytes" by "of" {
            journal_disk_bytes = "disk",
            journal_live_bytes = "live",
            journal_pending_bytes = "pending",
        }

        /// Requests handled, by kind.
        Counter "requests_total" by "kind" {
            requests_publish = "publish",
            requests_unpublish = "unpublish",
            requests_subscribe = "subscribe",
            requests_unsubscribe = "unsubscribe",
            requests_configure = "configure",
            requests_unconfigure = "unconfigure",
            requests_sync_config = "sync_config",
            requests_cancel_address = "cancel_address",
            requests_heartbeat = "heartbeat",
            requests_query = "query",
            requests_config_read = "config_read",
            requests_config_write = "config_write",
            requests_config_listen = "config_listen",
            requests_login = "login",
            requests_other = "other",
        }
        /// Responses by outcome: accepted registrations and subscriptions (success), refused requests, and errors.
        Counter "responses_total" by "outcome" {
            responses_success = "success",
            responses_refused = "refused",
            responses_error = "error",
        }
        /// Requests and new connections refused because the node was overloaded, by class.
        Counter "requests_shed_total" by "class" {
            shed_reads = "read",
            shed_registrations = "registration",
            shed_stored_writes = "stored_write",
            shed_handshakes = "handshake",
        }
        /// Requests and new connections that had to wait for admission. Bursts cause this too.
        Counter "requests_delayed_total" { requests_delayed }
        /// Requests and new connections that are waiting for admission.
        Gauge "requests_waiting" { requests_waiting }
        /// Registrations refused because a limit was reached, by limit.
        Counter "registrations_refused_total" by "bound" {
            refused_connection_registrations = "registrations_per_connection",
            refused_data_info_ids = "data_info_ids",
            refused_bytes = "bytes",
            refused_name_length = "name_length",
            refused_boxes = "boxes",
            refused_zones = "zones",
            refused_claims = "claims",
            refused_list_bytes = "list_bytes",
        }
        /// Nacos requests refused as malformed, incomplete or unsupported.
        Counter "nacos_requests_refused_total" { nacos_refused }
        /// Config entries that clients listen to, counted once for each gRPC connection or long poll.
        Gauge "config_listeners" { config_listeners }
        /// HTTP long polls that wait for a change of a config entry.
        Gauge "config_long_polls" { config_long_polls }
        /// Notifications of changed config entries: gRPC pushes, their retries, and entries in the responses to waiting long polls.
        Counter "config_notifications_total" by "kind" {
            config_notifications_push = "push",
            config_notifications_retry = "retry",
            config_notifications_long_poll = "long_poll",
        }
        /// DNS queries, by result: answered in full (whole), truncated, malformed, or not answered in time (none).
        Counter "dns_questions_total" by "answer" {
            dns_answered = "whole",
            dns_truncated = "truncated",
            dns_malformed = "malformed",
            dns_unanswered = "none",
        }
        /// Names that this node subscribes to because of DNS queries.
        Gauge "dns_names" { dns_names }
        /// Registrations refused because the client lacks permission.
        Counter "registrations_denied_total" { refused_denied }
        /// Registrations refused because a newer version was already unregistered.
        Counter "registrations_superseded_total" { refused_superseded }
        /// Registrations answered with a failure because the owner of their slot did not confirm them in time.
        Counter "registrations_unconfirmed_total" { refused_unconfirmed }
        /// Registrations that had no effect because a newer version was already stored.
        Counter "registrations_stale_total" { registrations_stale }
        /// Nacos instances that a heartbeat has published again, because their registration was lost.
        Counter "leases_republished_total" { leases_republished }
        /// Tombstones evicted early because there were too many. A delayed older registration may then reappear.
        Counter "removals_forgotten_early_total" { removals_forgotten_early }

        /// Times that removals were delayed because a service would have lost most of its publishers to closed connections.
        Counter "lists_protected_total" { lists_protected }
        /// Slot takeovers that completed after a timeout because a live session node did not resend its registrations.
        Counter "takeovers_without_a_session_total" { takeovers_without_a_session }
        /// Slots resynchronized because the owner's data differed from a session node's digest.
        Counter "divergences_repaired_total" { divergences_repaired }
        /// New versions assigned to provider lists.
        Counter "datum_versions_total" { datum_versions }
        /// Push bodies encoded. Each is shared by all subscribers of its scope and zone.
        Counter "push_bodies_encoded_total" { bodies_encoded }
        /// Instances serialized for Nacos and JSON lists. An unchanged instance is reused.
        Counter "push_instances_encoded_total" { instances_encoded }
        /// Bytes of encoded push bodies cached for later subscribers.
        Gauge "push_bodies_held_bytes" { bodies_bytes }
        /// Services subscribed to in other data centers for subscribers with global scope.
        Gauge "center_services" { center_services }
        /// Other data centers that are unreachable or have a refused or stale list, counted per core. Their last known publishers are still served.
        Gauge "centers_lost" { centers_lost }
        /// Provider lists from other data centers dropped for lack of memory. The previous list is served until a retry succeeds.
        Counter "center_lists_refused_total" { center_lists_refused }
        /// Services whose consumers on this node get the instances of another data center.
        Gauge "services_failed_over" { services_failed_over }
        /// Times that a service has failed over to another data center on this node.
        Counter "service_failovers_total" { failovers }
        /// Pushes sent, including retries.
        Counter "pushes_sent_total" { pushes_sent }
        /// Completed pushes, by outcome.
        Counter "pushes_ended_total" by "outcome" {
            pushes_acknowledged = "acknowledged",
            pushes_refused = "refused",
            pushes_timed_out = "timed_out",
            pushes_lost = "connection_closed",
            pushes_too_long = "too_long",
        }
        /// Pushes resent after a failure or timeout.
        Counter "pushes_retried_total" { pushes_retried }
        /// Pushes left out because a later version replaced the list while its subscriber was busy with an earlier one.
        Counter "pushes_replaced_total" { pushes_replaced }
        /// Pushes withheld because an operator stopped pushing.
        Counter "pushes_withheld_total" { pushes_withheld }
        /// Pushes sent and not yet acknowledged.
        Gauge "pushes_in_flight" { pushes_in_flight }

        /// Bytes received from clients.
        Counter "received_bytes_total" { received_bytes }
        /// Bytes sent to clients.
        Counter "sent_bytes_total" { sent_bytes }
        /// Frames received.
        Counter "frames_received_total" { frames_received }
        /// Invalid frames received, by reason.
        Counter "frames_bad_total" by "reason" {
            frames_bad_protocol = "protocol",
            frames_bad_type = "type",
            frames_bad_command = "command",
            frames_bad_codec = "codec",
            frames_bad_crc = "crc",
            frames_bad_length = "length",
            frames_bad_class = "class",
            frames_bad_body = "body",
        }
        /// Stale, unknown or invalid completions, messages and responses that were dropped, by reason. An unknown response has an id that no push can have had.
        Counter "dropped_total" by "reason" {
            dropped_stale_completion = "stale_completion",
            dropped_stale_message = "stale_message",
            dropped_stale_response = "stale_response",
            dropped_unknown_response = "unknown_response",
        }
        /// Overflows of the network ring's io_uring completion queue.
        Counter "ring_overflows_total" { ring_overflows }
        /// Completions that the kernel dropped for lack of memory. The core then closes all its connections.
        Counter "ring_lost_completions_total" { ring_lost_completions }
        /// Connections released although the kernel never completed their pending operations.
        Counter "connections_abandoned_total" { connections_abandoned }
        /// Times that the network ring ran out of receive buffers.
        Counter "ring_buffers_exhausted_total" { ring_buffers_exhausted }

        /// Messages sent to other cores.
        Counter "mesh_messages_total" { mesh_messages }
        /// Batches of messages sent to other cores.
        Counter "mesh_batches_total" { mesh_batches }
        /// Times that a request waited because another core applied backpressure.
        Counter "mesh_waits_total" { mesh_waits }
        /// Items or bytes waiting in internal queues, by queue.
        Gauge "queue_depth" by "queue" {
            queue_outbox = "outbox",
            queue_parked_requests = "parked_requests",
            queue_changes = "changes",
            queue_behind = "subscribers_behind",
            queue_write_bytes = "write_bytes",
            queue_partial_bytes = "partial_frame_bytes",
            queue_waiting_bytes = "waiting_request_bytes",
        }
        /// Event loop stalls of 2 seconds or more, as when the process is stopped, the machine is paused or the CPU is starved.
        Counter "standstills_total" { standstills }
        /// Time spent in event loop stalls, in milliseconds.
        Counter "standstill_milliseconds_total" { standstill_ms }
        /// CPU time used by the core's thread, in milliseconds.
        Counter "cpu_milliseconds_total" { cpu_ms }
        /// Event loop iterations.
        Counter "turns_total" { turns }
        /// Event loop iterations that began more than 10 milliseconds after they were due.
        Counter "turns_late_total" { turns_late }
    }
    times {
        /// Time for a change to reach its subscribers, in seconds, by stage. The stages change_to_notice and notice_to_body are sampled and precede the total. The former compares wall clocks, in whole milliseconds.
        "push_latency_seconds" by "stage" {
            push_change_to_notice = "change_to_notice",
            push_notice_to_body = "notice_to_body",
            push_body_to_socket = "body_to_socket",
            push_socket_to_ack = "socket_to_ack",
            push_total = "total",
        }
    }
}

impl Stats {
    /// Adds the counts of an admission queue in which `waiting` requests wait.
    pub fn add_admission(&mut self, counts: AdmissionCounts, waiting: usize) {
        self.requests_delayed += counts.delayed;
        self.requests_waiting += waiting as u64;
        for class in WorkClass::ALL {
            let shed = match class {
                WorkClass::Read => &mut self.shed_reads,
                WorkClass::Registration => &mut self.shed_registrations,
                WorkClass::StoredWrite => &mut self.shed_stored_writes,
                WorkClass::Handshake => &mut self.shed_handshakes,
            };
            *shed += counts.refused[class.index()];
        }
    }

    /// Returns the memory use in bytes, by purpose.
    pub fn memory(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let family = Self::NUMBERS.iter().filter(|it| it.name == "memory_bytes");
        let kinds = family.flat_map(|family| family.samples);
        kinds.map(|kind| (kind.value, *(kind.read)(self)))
    }
}

/// A distribution of durations in fixed buckets. Recording costs a few comparisons and no
/// allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram {
    /// One count per bound, and one for durations above all bounds.
    counts: [u64; BOUNDS + 1],
    sum_nanos: u64,
}

impl Histogram {
    /// The inclusive upper bounds of the buckets in nanoseconds: 1, 2 and 5 times each power of
    /// ten, from 1 µs to 50 s.
    pub const BOUNDS: [u64; BOUNDS] = bounds();

    /// Records one duration.
    #[inline]
    pub fn record(&mut self, nanos: u64) {
        let bucket = Self::BOUNDS.partition_point(|&bound| bound < nanos);
        self.counts[bucket] += 1;
        self.sum_nanos = self.sum_nanos.saturating_add(nanos);
    }

    /// Adds another histogram's counts.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.counts.iter_mut().zip(other.counts) {
            *mine = mine.saturating_add(theirs);
        }
        self.sum_nanos = self.sum_nanos.saturating_add(other.sum_nanos);
    }

    /// Returns what was recorded since `earlier`, an older clone of this histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            counts: std::array::from_fn(|bucket| {
                self.counts[bucket].saturating_sub(earlier.counts[bucket])
            }),
            sum_nanos: self.sum_nanos.saturating_sub(earlier.sum_nanos),
        }
    }

    /// Returns the bucket bound, in nanoseconds, at or below which this fraction of the durations
    /// lies. Returns `None` if the histogram is empty.
    pub fn quantile(&self, fraction: f64) -> Option<u64> {
        let count = self.count();
        let mut bounds = Self::BOUNDS.iter().zip(self.cumulative());
        let found = bounds.find(|(_, below)| *below as f64 >= fraction * count as f64);
        let longest = Self::BOUNDS[BOUNDS - 1];
        (count > 0).then(|| found.map_or(longest, |(bound, _)| *bound))
    }

    /// Returns the cumulative count for each of `BOUNDS`, followed by the total count.
    pub fn cumulative(&self) -> impl Iterator<Item = u64> + '_ {
        self.counts.iter().scan(0_u64, |below, count| {
            *below = below.saturating_add(*count);
            Some(*below)
        })
    }

    /// Returns the number of recorded durations.
    pub fn count(&self) -> u64 {
        self.counts.into_iter().fold(0, u64::saturating_add)
    }

    /// Returns the sum of the recorded durations, in nanoseconds.
    pub fn sum_nanos(&self) -> u64 {
        self.sum_nanos
    }
}

/// The number of buckets with an upper bound.
const BOUNDS: usize = 24;

const fn bounds() -> [u64; BOUNDS] {
    let mut bounds = [0; BOUNDS];
    let mut power = 1_000;
    let mut index = 0;
    while index < BOUNDS {
        bounds[index] = power;
        bounds[index + 1] = 2 * power;
        bounds[index + 2] = 5 * power;
        power *= 10;
        index += 3;
    }
    bounds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_first_bucket_that_holds_it() {
        let mut histogram = Histogram::default();

        for nanos in [0, 1_000, 1_001, 50_000_000_000, 50_000_000_001] {
            histogram.record(nanos);
        }

        let counts: Vec<u64> = histogram.cumulative().collect();
        assert_eq!((counts[0], counts[1], counts[23], counts[24]), (2, 3, 4, 5));
        assert_eq!(histogram.count(), 5);
        assert_eq!(histogram.sum_nanos(), 100_000_002_002);
    }

    #[test]
    fn a_quantile_is_a_bucket_bound() {
        let mut times = Histogram::default();
        assert_eq!(times.quantile(0.5), None);

        (0..98).for_each(|_| times.record(900_000));
        let earlier = times.clone();
        (0..2).for_each(|_| times.record(40_000_000));

        assert_eq!(times.quantile(0.5), Some(1_000_000));
        assert_eq!(times.quantile(0.99), Some(50_000_000));
        assert_eq!(times.since(&earlier).quantile(0.5), Some(50_000_000));
    }

    #[test]
    fn bounds_grow_from_a_microsecond_to_50_seconds() {
        assert!(Histogram::BOUNDS.is_sorted_by(|a, b| a < b));
        assert_eq!((Histogram::BOUNDS[0], Histogram::BOUNDS[23]), (1_000, 50_000_000_000));
    }

    #[test]
    fn stats_of_two_cores_add_up() {
        let mut one = Stats { publishers: 3, ..Stats::default() };
        one.push_total.record(10);
        let mut other = Stats { publishers: 4, pushes_sent: 1, ..Stats::default() };
        other.push_total.record(20);

        one.add(&other);

        assert_eq!((one.publishers, one.pushes_sent), (7, 1));
        assert_eq!((one.push_total.count(), one.push_total.sum_nanos()), (2, 30));
    }

    #[test]
    fn metric_names_are_unique_and_counters_end_in_total() {
        let mut names: Vec<&str> = Stats::NUMBERS.iter().map(|family| family.name).collect();
        names.extend(Stats::TIMES.iter().map(|family| family.name));
        let families = names.len();

        names.sort_unstable();
        names.dedup();

        assert_eq!(names.len(), families);
        for family in Stats::NUMBERS {
            assert_eq!(
                family.name.ends_with("_total"),
                family.kind == MetricKind::Counter,
                "{}",
                family.name
            );
            assert_eq!(family.label.is_some(), family.samples.len() > 1, "{}", family.name);
        }
    }

    #[test]
    fn absurd_numbers_from_a_peer_do_not_overflow() {
        let mut stats = Stats { publishers: u64::MAX, ..Stats::default() };
        stats.push_total.counts.fill(u64::MAX);

        stats.add(&stats.clone());

        assert_eq!(stats.publishers, u64::MAX);
        assert_eq!(stats.push_total.count(), u64::MAX);
        assert_eq!(stats.push_total.cumulative().last(), Some(u64::MAX));
    }
}

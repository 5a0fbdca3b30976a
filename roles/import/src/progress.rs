//! Reports how far a move is: it counts the moved, waiting and lost instances, and names all that have not moved.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rollcall_base::output::{Output, report, warn};
use rollcall_core::limits;
use rollcall_core::migration::mirror::MoveProgress;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::namespace_name;
use serde_json::{Value, json};

use super::catalog::NacosCatalog;
use super::comparison::SETTLING_TIME_MAX;
use super::job::ImportJob;
use super::offline::name_of;

/// The shortest time between two JSON events, and between two reports of what the comparison waits for.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of instances that a recurring report names.
const NAMES_MAX: usize = 20;

type MovingInstance = (DataInfoId, InstanceAddress);

pub(super) struct ProgressReporter {
    latest: Option<MoveProgress>,
    /// When a catalog first had all namespaces.
    listed_at: Option<Instant>,
    /// The instances that were waiting at `named_at`.
    named: Vec<MovingInstance>,
    named_at: Instant,
    /// The last JSON event.
    printed: Option<(Instant, MoveProgress)>,
}

impl ProgressReporter {
    pub(super) fn new() -> Self {
        Self {
            latest: None,
            listed_at: None,
            named: Vec::new(),
            named_at: Instant::now(),
            printed: None,
        }
    }

    pub(super) fn round(
        &mut self,
        job: &ImportJob<'_>,
        progress: MoveProgress,
        catalog: Option<&NacosCatalog>,
    ) {
        if progress.waiting.is_empty() && self.latest.is_none() && self.is_zero_premature(catalog) {
            return;
        }
        let known = BTreeSet::from_iter(self.latest.iter().flat_map(|it| &it.lost));
        for instance in progress.lost.iter().filter(|it| !known.contains(it)) {
            warn(&lost_line(instance));
        }
        let known = BTreeSet::from_iter(self.latest.iter().flat_map(|it| &it.stopped));
        let stopped = progress.stopped.iter().filter(|it| !known.contains(it));
        for line in abridged(stopped.map(stopped_line).collect()) {
            report(&line);
        }
        let counts = counts_line(&progress);
        if self.latest.as_ref().is_none_or(|it| counts_line(it) != counts) {
            report(&counts);
        }
        if self.named_at.elapsed() >= limits::IMPORT_REVIEW_INTERVAL
            && self.named != progress.waiting
        {
            (self.named, self.named_at) = (progress.waiting.clone(), Instant::now());
            for name in abridged(self.named.iter().map(name_of).collect()) {
                report(&format!("waiting: {name}"));
            }
        }
        // A script that waits for the end of the move gets it at once.
        let is_due = self.printed.as_ref().is_none_or(|(at, printed)| {
            *printed != progress && (at.elapsed() >= REPORT_INTERVAL || progress.waiting.is_empty())
        });
        if job.args.json && is_due {
            print_event(job, &progress);
            self.printed = Some((Instant::now(), progress.clone()));
        }
        self.latest = Some(progress);
    }

    /// `0 placeholders` ends a move, so it must not stand for a Nacos that has not been read, or for providers that have just
    /// gone back to it and have no placeholders yet.
    fn is_zero_premature(&mut self, catalog: Option<&NacosCatalog>) -> bool {
        let Some(catalog) = catalog.filter(|it| it.unread_namespaces.is_empty()) else {
            return true;
        };
        let mut instances = catalog.services.values().flat_map(|it| it.instances.iter());
        self.listed_at.get_or_insert_with(Instant::now).elapsed() < SETTLING_TIME_MAX
            && instances.any(|it| it.ephemeral && it.healthy)
    }

    /// Names every waiting or lost instance.
    pub(super) fn finish(self, job: &ImportJob<'_>) {
        let Some(progress) = self.latest else {
            return;
        };
        for instance in &progress.waiting {
            report(&format!("waiting: {}", name_of(instance)));
        }
        for instance in &progress.lost {
            warn(&lost_line(instance));
        }
        report(&counts_line(&progress));
        print_event(job, &progress);
    }
}

/// The first lines, and the number of the others.
pub(super) fn abridged(mut lines: Vec<String>) -> Vec<String> {
    let omitted = lines.len().saturating_sub(NAMES_MAX);
    lines.truncate(NAMES_MAX);
    lines.extend((omitted > 0).then(|| format!("and {omitted} more instances")));
    lines
}

fn lost_line(instance: &MovingInstance) -> String {
    format!("lost: {} left Nacos and has not registered in Rollcall", name_of(instance))
}

fn stopped_line(instance: &MovingInstance) -> String {
    format!("stopped in Nacos: {}; check it only if you have switched it", name_of(instance))
}

fn counts_line(progress: &MoveProgress) -> String {
    let (waiting, moved, lost) = (progress.waiting.len(), progress.moved, progress.lost.len());
    format!("{waiting} placeholders, {moved} instances registered in Rollcall, {lost} lost")
}

fn print_event(job: &ImportJob<'_>, progress: &MoveProgress) {
    // The placeholders must outlive a closed terminal.
    let _ = job.print(&Output::default(), &event(progress));
}

fn event(progress: &MoveProgress) -> Value {
    let lists = [&progress.waiting, &progress.lost, &progress.stopped];
    let [waiting, lost, stopped] = lists.map(|instances| {
        Value::from_iter(instances.iter().map(|(id, address)| {
            json!({"namespace": namespace_name(id.instance_id()), "group": id.group(), "service": id.data_id(), "address": address})
        }))
    });
    json!({"event": "progress", "moved": progress.moved, "waiting": waiting, "lost": lost, "stopped": stopped})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_instance_is_counted_and_named() {
        let address = InstanceAddress::new("10.0.0.2", 80).expect("an address");
        let progress = MoveProgress {
            moved: 3,
            waiting: Vec::new(),
            stopped: Vec::new(),
            lost: vec![(DataInfoId::new("cart", "prod", "SHOP"), address)],
        };

        assert_eq!(
            counts_line(&progress),
            "0 placeholders, 3 instances registered in Rollcall, 1 lost"
        );
        let lost = json!({"namespace": "prod", "group": "SHOP", "service": "cart", "address": "10.0.0.2:80"});
        assert_eq!(
            event(&progress),
            json!({"event": "progress", "moved": 3, "waiting": [], "lost": [lost], "stopped": []})
        );
    }

    #[test]
    fn a_long_report_counts_what_it_omits() {
        let lines = |count| abridged(vec![String::new(); count]);
        assert_eq!(lines(NAMES_MAX).len(), NAMES_MAX);
        assert_eq!(lines(NAMES_MAX + 5)[NAMES_MAX..], ["and 5 more instances"]);
    }
}

//! Runs the schedule against a model of Nacos on MySQL, whose lists show no changes of an entry.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct ModelEntry {
    content: u64,
    /// Only a review sees it.
    description: u64,
}

impl ModelEntry {
    fn hashes(self) -> ContentHashes {
        ContentHashes { md5: self.content.to_string(), fingerprint: self.content }
    }
}

struct CopyModel {
    seed: u64,
    random: u64,
    fault_percent: u64,
    now: Instant,
    nacos: BTreeMap<EntryName, ModelEntry>,
    copies: BTreeMap<EntryName, ModelEntry>,
    /// The entries that Nacos has had without a break since its last list.
    lasting: BTreeSet<EntryName>,
    schedule: EntrySchedule,
    reads: usize,
}

fn name(number: u64) -> EntryName {
    EntryName::new("prod", "G", &number.to_string())
}

impl CopyModel {
    /// A model whose entries are all copied.
    fn new(seed: u64, count: u64) -> Self {
        let mut model = Self {
            seed,
            random: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1,
            fault_percent: 0,
            now: Instant::now(),
            nacos: (0..count).map(|it| (name(it), ModelEntry::default())).collect(),
            copies: BTreeMap::new(),
            lasting: BTreeSet::new(),
            schedule: EntrySchedule::default(),
            reads: 0,
        };
        model.run(1);
        model
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % bound
    }

    fn fails(&mut self) -> bool {
        self.below(100) < self.fault_percent
    }

    /// Changes any entry but the first, so that Nacos is never empty.
    fn change(&mut self) {
        let (name, value) = (name(1 + self.below(9)), self.below(3));
        match self.below(3) {
            0 => self.nacos.entry(name).or_default().content = value,
            1 => self.nacos.entry(name).or_default().description = value,
            _ => {
                self.nacos.remove(&name);
                self.lasting.remove(&name);
            }
        }
    }

    fn restart(&mut self) {
        self.schedule = EntrySchedule::default();
        for name in self.copies.keys() {
            self.schedule.on_reported(self.now, name.clone());
        }
        self.list();
    }

    fn list(&mut self) {
        let mut listing = EntryListing::default();
        if self.fails() {
            listing.entries = self.schedule.listing.entries.clone();
            listing.unread.insert("prod".to_owned());
        } else {
            let row = ListedEntry { tenant: "prod".to_owned(), stamp: 0 };
            self.lasting = self.nacos.keys().cloned().collect();
            listing.entries = self.nacos.keys().map(|it| (it.clone(), row.clone())).collect();
        }
        self.schedule.on_listing(listing);
    }

    fn listen(&mut self) {
        let mut probes = self.schedule.probes(self.now);
        probes
            .retain(|it| self.nacos.get(it.name).map(|it| it.hashes()).as_ref() != Some(it.hashes));
        for name in Vec::from_iter(probes.iter().map(|it| it.name.clone())) {
            self.schedule.on_reported(self.now, name);
        }
    }

    fn copy(&mut self) {
        self.schedule.start_reviews(self.now);
        for name in self.schedule.due(self.now) {
            let [is_unavailable, is_blank, mut has_failed] = [(); 3].map(|()| self.fails());
            if is_unavailable {
                return;
            }
            self.reads += 1;
            let entry = self.nacos.get(&name).copied().filter(|_| !is_blank);
            has_failed |=
                entry.is_none() && self.schedule.on_absent(&name) != EntryAbsence::Confirmed;
            match entry {
                _ if has_failed => {}
                Some(entry) => {
                    self.copies.insert(name.clone(), entry);
                }
                None => {
                    assert!(!self.lasting.contains(&name), "seed {}: {name} is deleted", self.seed);
                    self.copies.remove(&name);
                }
            }
            // The response of Rollcall is lost.
            if self.fails() {
                return;
            }
            self.schedule.on_compared(self.now, &name, entry.map(ModelEntry::hashes), has_failed);
        }
        assert!(
            self.schedule.due(self.now).is_empty(),
            "seed {}: a repeated round reads again",
            self.seed
        );
    }

    /// Runs a round a second, and returns the number of reads.
    fn run(&mut self, rounds: usize) -> usize {
        self.reads = 0;
        for _ in 0..rounds {
            self.now += SECOND;
            self.list();
            self.listen();
            self.copy();
        }
        self.reads
    }
}

#[test]
fn slow_failing_and_repeated_rounds_delete_no_living_entry_and_miss_no_change() {
    for seed in 0..300 {
        let mut model = CopyModel::new(seed, 6);
        model.fault_percent = seed % 5 * 10;
        for _ in 0..150 {
            match model.below(20) {
                0..5 => model.change(),
                5..8 => model.list(),
                8..11 => model.listen(),
                11..16 => model.copy(),
                16..18 => model.now += SECOND,
                18 => model.now += 200 * SECOND,
                _ => model.restart(),
            }
        }

        model.fault_percent = 0;
        model.run(12);

        assert_eq!(model.copies, model.nacos, "seed {seed}");
        assert!(model.schedule.reviews.keys().eq(model.nacos.keys()), "seed {seed}");
        assert!(model.run(5) <= 10, "seed {seed}");
    }
}

#[test]
fn idle_entries_cost_two_reads_a_second_and_a_change_takes_one_round() {
    let mut model = CopyModel::new(0, 500);
    assert_eq!(model.run(4), 0);
    assert_eq!(model.run(10), 20);

    model.nacos.entry(name(77)).or_default().content = 1;
    model.nacos.insert(name(500), ModelEntry::default());
    model.nacos.remove(&name(88));

    assert_eq!(model.run(1), 5);
    assert_eq!(model.copies, model.nacos);
}

#[test]
fn entries_with_gray_versions_take_turns_at_a_limited_rate() {
    for (gray_count, reads) in [(1, 12), (9, 4)] {
        let mut model = CopyModel::new(0, 500);
        model.run(4);
        let names = [name(498), name(499)];
        names.iter().for_each(|it| model.schedule.on_gray_versions(it, gray_count));
        for name in &names {
            model.nacos.entry(name.clone()).or_default().description = 1;
        }

        assert_eq!(model.run(12), 24 + reads);
        assert_eq!(model.copies, model.nacos);
    }
}

#[test]
fn a_lost_database_deletes_nothing_even_if_the_listener_shows_it_first() {
    let mut model = CopyModel::new(0, 3);
    model.nacos.clear();

    model.listen();
    model.copy();
    model.run(20);

    assert!(model.schedule.is_wiped());
    assert_eq!(model.copies.len(), 3);
}

#[test]
fn an_entry_that_is_reported_without_a_change_is_rarely_probed() {
    let mut model = CopyModel::new(0, 1);
    for _ in 0..FALSE_REPORTS_MAX {
        assert_eq!(model.schedule.probes(model.now).len(), 1);
        model.schedule.on_reported(model.now, name(0));
        model.copy();
    }

    let times = [model.now, model.now + limits::IMPORT_REVIEW_INTERVAL];
    assert_eq!(times.map(|at| model.schedule.probes(at).len()), [0, 1]);
}

#[test]
fn a_refused_entry_is_tried_again_at_growing_intervals() {
    let CopyModel { mut schedule, mut now, .. } = CopyModel::new(0, 1);
    for seconds in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 512] {
        schedule.on_compared(now, &name(0), None, true);
        now += Duration::from_secs(seconds);

        assert!(schedule.due(now - SECOND).is_empty());
        assert_eq!(schedule.due(now), [name(0)]);
    }
}

//! What a shard does with publishers known from before a restart, as they come back or do not.

use std::time::Duration;

use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::clients::Clients;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::Publisher;

use super::awaiting::{Asking, Awaiting, End};
use crate::data::datum::Datum;
use crate::data::journal::replay::ReplayedService;
use crate::data::{Data, Effect, Report};

impl Data {
    /// Takes what was replayed. Its publishers await their clients for this grace, which begins when the shard [serves](Self::serve).
    ///
    /// If the journal may lack something, because the machine went down, lists are withheld until all in them are back, for a while.
    pub fn recover(&mut self, now: Instant, grace: Duration, replayed: Vec<ReplayedService>) {
        let is_complete = self.journal.is_complete();
        let mut awaited = Vec::new();
        for service in replayed {
            let data_info_id = service.data_info_id;
            // Once for a service: all cores count in one place, and they start together.
            let weights = service.publishers.iter().map(|it| it.weight());
            self.room.await_back(weights.sum());
            for publisher in &service.publishers {
                self.journal.put_unseen(&data_info_id, publisher, None);
            }
            let datum = Datum::replayed(service.version, service.publishers);
            self.stored.add(datum.publishers());
            let is_empty = datum.publishers().is_empty();
            *self.datums.get_or_insert(&data_info_id) = datum;
            match is_empty {
                true => self.forget_later(now, &data_info_id),
                false => awaited.push(data_info_id),
            }
        }
        let publishers = self.stored.count;
        (self.return_grace, self.awaited) = (grace, publishers);
        if !is_complete {
            self.unsure = self.versions.highest();
            self.renewing = Some(0);
        }
        if publishers > 0 || !is_complete {
            let awaiting = Awaiting::new(grace, awaited, publishers, is_complete);
            self.awaiting = Some(awaiting);
        }
    }

    /// Clients can reach the shard from here on. Cores get ready one after the other, and some disks take long.
    pub fn serve(&mut self, now: Instant) {
        if let Some(awaiting) = &mut self.awaiting {
            awaiting.begin(now);
        }
    }

    /// What is wrong with this shard, for whoever asks after its health.
    pub fn trouble(&self) -> Option<String> {
        let missing = self.awaiting.as_ref().filter(|it| it.is_extended());
        let missing = missing.map(|awaiting| {
            let (left, replayed) = (self.awaited, awaiting.replayed());
            format!("{left} of {replayed} publishers have not registered again since the restart")
        });
        self.journal.trouble().or(missing)
    }

    /// How many publishers from before the restart await their client.
    pub fn awaiting(&self) -> usize {
        self.awaited
    }

    /// Counts a publisher without a client that becomes visible, so that its removal has something to subtract. Only a peer can cause this.
    #[inline]
    pub(in crate::data) fn count_if_awaited(
        &mut self,
        data_info_id: &DataInfoId,
        publisher: &Publisher,
    ) {
        if publisher.awaits_client()
            && let Some(datum) = self.datums.get_mut(data_info_id)
        {
            datum.awaiting += 1;
            self.awaited += 1;
            self.room.await_back(publisher.weight());
        }
    }

    /// A publisher of this service need not be waited for any more.
    pub(in crate::data) fn on_returned(&mut self, now: Now, data_info_id: &DataInfoId) {
        let Some(datum) = self.datums.get_mut(data_info_id) else {
            return;
        };
        self.awaited -= 1;
        datum.awaiting -= 1;
        datum.is_whole_again = datum.awaiting == 0;
        if datum.is_whole_again {
            datum.forget_former_lives();
        }
        if datum.is_whole_again
            && let Some(awaiting) = &mut self.awaiting
            && let Some(asking) = awaiting.release(data_info_id)
        {
            self.show(now, data_info_id, asking);
        }
    }

    /// After a loss of power: gives every list a version of its own, and counts as complete once all are and none is withheld any more.
    ///
    /// Not before the journal takes them down: a further restart would go back behind what was shown.
    pub(in crate::data) fn renew_unsure(&mut self, now: Now) {
        if !self.journal.is_ready() {
            return;
        }
        for _ in 0..limits::SERVICES_SETTLED_PER_TURN {
            let Some(place) = self.renewing else {
                return;
            };
            if let Some((place, data_info_id, datum)) = self.datums.next_from(place) {
                self.renewing = Some(place + 1);
                // One of which nothing is known may have been lost as a whole: it is renewed when it is shown.
                if !datum.was_never_published() {
                    let data_info_id = data_info_id.clone();
                    self.renew_if_unsure(now, &data_info_id);
                }
            } else if self.awaiting.as_ref().is_some_and(Awaiting::withholds_any) {
                return;
            } else {
                self.renewing = None;
                self.journal.be_complete();
            }
        }
    }

    /// Whether the walk of `renew_unsure` has something to do.
    pub(in crate::data) fn is_renewing(&self) -> bool {
        let withholds_any = || self.awaiting.as_ref().is_some_and(Awaiting::withholds_any);
        let renewing = self.renewing.filter(|_| self.journal.is_ready());
        renewing.is_some_and(|place| self.datums.next_from(place).is_some() || !withholds_any())
    }

    /// Ends what is over at `now`: lists that were withheld, then the grace; in slices.
    pub(in crate::data) fn settle_returning(&mut self, now: Now, out: &mut Vec<Effect>) {
        for _ in 0..limits::SERVICES_SETTLED_PER_TURN {
            let Some(awaiting) = &mut self.awaiting else {
                return;
            };
            if let Some((data_info_id, asking)) = awaiting.release_next(now.monotonic) {
                self.show(now, &data_info_id, asking);
                continue;
            }
            if self.graces_are_held {
                return;
            }
            let (left, replayed) = (self.awaited, awaiting.replayed());
            match awaiting.end(now.monotonic, left) {
                None => return,
                Some(End::Extended) => out.push(Effect::Report(Report::ReturnExtended {
                    missing: left,
                    awaited: replayed,
                })),
                Some(End::Expired(data_info_id)) => self.expire(now, &data_info_id),
                Some(End::Over) => {
                    self.awaiting = None;
                    out.push(Effect::Report(Report::ReturnOver {
                        removed: self.removed_awaiting,
                        awaited: replayed,
                    }));
                }
            }
        }
    }

    /// Whoever has not come back to this service is gone; all of them are one notice.
    fn expire(&mut self, now: Now, data_info_id: &DataInfoId) {
        let Some(datum) = self.datums.get(data_info_id) else {
            return;
        };
        let gone: Vec<_> = datum.awaited().map(|it| it.register_id.clone()).collect();
        self.removed_awaiting += gone.len();
        self.take_all_out(now, data_info_id, gone);
    }

    /// These clients are not awaited any more, on an operator's word.
    pub(in crate::data) fn expel(&mut self, now: Now, clients: &Clients) {
        for (data_info_id, gone) in self.awaited_of(clients) {
            self.take_all_out(now, &data_info_id, gone);
        }
    }

    /// How many publishers from before the restart await these clients.
    pub fn awaits(&self, clients: &Clients) -> u64 {
        let awaited = self.awaited_of(clients);
        awaited.iter().map(|(_, ids)| ids.len() as u64).sum()
    }

    /// The publishers that await these clients, by service.
    fn awaited_of(&self, clients: &Clients) -> Vec<(DataInfoId, Vec<RegisterId>)> {
        if self.awaited == 0 {
            return Vec::new();
        }
        let datums = self.datums.iter();
        let awaited = datums.filter(|(id, datum)| datum.awaiting > 0 && self.may_remove(id));
        let of_service = |(data_info_id, datum): (&DataInfoId, &Datum)| {
            let meant = datum
                .awaited()
                .filter(|it| clients.have(it.address.into(), &it.app));
            let meant: Vec<_> = meant.map(|it| it.register_id.clone()).collect();
            (!meant.is_empty()).then(|| (data_info_id.clone(), meant))
        };
        awaited.filter_map(of_service).collect()
    }

    pub(in crate::data) fn take_all_out(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        gone: Vec<RegisterId>,
    ) {
        for register_id in gone {
            if let Some(datum) = self.datums.get_mut(data_info_id) {
                let shift = datum.take_out(&register_id);
                self.on_shift(now, data_info_id, shift);
            }
        }
    }

    /// A list that was withheld is shown to those who asked for it.
    fn show(&mut self, now: Now, data_info_id: &DataInfoId, asking: Asking) {
        self.renew_if_unsure(now, data_info_id);
        let asking = asking.into_iter();
        self.asking
            .extend(asking.map(|(session, have)| (session, data_info_id.clone(), have)));
    }

    /// What is shown under a version may not be what was shown under it before the machine went down: so it gets another.
    pub(in crate::data) fn renew_if_unsure(&mut self, now: Now, data_info_id: &DataInfoId) {
        let datum = self.datums.get(data_info_id);
        if datum.is_some_and(|datum| datum.version() <= self.unsure) {
            self.renew(now, data_info_id);
        }
    }
}

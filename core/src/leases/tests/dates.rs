//! Dates, and the tickets that requests get from them.

use rollcall_cluster::lease::LeaseDate;
use rollcall_cluster::slots::Epoch;

use crate::leases::KnownDate;

#[test]
fn every_date_of_an_epoch_follows_those_of_earlier_epochs() {
    let epochs = [Epoch::FIRST, Epoch(2), Epoch(70_000), Epoch::first_of(1), Epoch::first_of(9)];

    for [earlier, later] in epochs.map(LeaseDate::start_of).array_windows() {
        assert!(LeaseDate(earlier.0 + u64::from(u32::MAX)) < *later);
    }
}

#[test]
fn a_date_that_arrives_well_after_a_request_is_no_ticket_for_it() {
    let mut known = KnownDate::default();
    known.raise(5_000, LeaseDate(7));
    known.raise(9_000, LeaseDate(6));

    assert_eq!(known.ticket(9_000, 5_000), LeaseDate(7));
    assert_eq!(known.ticket(9_000, 4_000), LeaseDate::LOWEST);
}

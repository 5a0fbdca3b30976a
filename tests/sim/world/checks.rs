//! The invariants of a world, and the exemptions from them.

pub(super) mod deposed;
pub(super) mod exemption_tally;
pub(super) mod exemptions;
pub(super) mod invariants;
pub(super) mod pushes;
pub(super) mod resends;
pub(super) mod serving;

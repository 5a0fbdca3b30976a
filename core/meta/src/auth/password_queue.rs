//! The passwords that wait for bcrypt. Equal claims share one job, and addresses take turns, so that
//! neither a fleet nor a guesser holds up other logins.

use std::net::IpAddr;

use super::PasswordClaim;
use crate::limits;
use rollcall_protocol::support::address_key::AddressKey;

/// One claim to check.
#[derive(Clone, Debug)]
pub struct PasswordJob<Signal> {
    pub claim: PasswordClaim,
    /// Its first sender.
    pub address: IpAddr,
    /// Shared with the requests that wait for it.
    pub signal: Signal,
    /// The number of jobs that its network had when it arrived.
    rank: usize,
    held_bytes: usize,
    is_started: bool,
}

/// The jobs, including those in progress.
#[derive(Debug, Default)]
pub struct PasswordQueue<Signal> {
    jobs: Vec<PasswordJob<Signal>>,
}

impl<Signal: Clone + Default> PasswordQueue<Signal> {
    /// Returns the signal of the claim's job, or `None` if there is no room. `held_bytes` is the
    /// memory of the waiting request, as far as no other limit covers it.
    pub fn join(
        &mut self,
        claim: PasswordClaim,
        address: IpAddr,
        held_bytes: usize,
    ) -> Option<Signal> {
        let held: usize = self.jobs.iter().map(|job| job.held_bytes).sum();
        if held + held_bytes > limits::PASSWORD_WAITING_BYTES_MAX {
            return None;
        }
        if let Some(job) = self.jobs.iter_mut().find(|job| job.claim == claim) {
            job.held_bytes += held_bytes;
            return Some(job.signal.clone());
        }
        let network = AddressKey::grouped(address);
        let neighbors = self.jobs.iter().filter(|job| AddressKey::grouped(job.address) == network);
        let rank = neighbors.clone().count();
        let guesses =
            neighbors.filter(|job| job.address == address && job.claim.name == claim.name);
        // Anyone can invent user names, so provisional logins leave room for the others, and go last.
        let share = if claim.salt.is_some() { 4 } else { 1 };
        if guesses.count() > limits::AUTH_FREE_ATTEMPTS as usize
            || rank >= limits::PASSWORD_JOBS_MAX / share / 2
            || self.jobs.len() >= limits::PASSWORD_JOBS_MAX / share
        {
            return None;
        }
        let signal = Signal::default();
        self.jobs.push(PasswordJob {
            claim,
            address,
            signal: signal.clone(),
            rank,
            held_bytes,
            is_started: false,
        });
        Some(signal)
    }

    /// Starts the next job. It stays in the queue, so that more requests can join it.
    pub fn start_next(&mut self) -> Option<PasswordJob<Signal>> {
        let waiting = self.jobs.iter_mut().filter(|job| !job.is_started);
        let job = waiting.min_by_key(|job| (job.claim.salt.is_some(), job.rank))?;
        job.is_started = true;
        Some(job.clone())
    }

    /// Whether the claim has a job that has not finished.
    pub fn contains(&self, claim: &PasswordClaim) -> bool {
        self.jobs.iter().any(|job| job.claim == *claim)
    }

    /// Removes a finished job.
    pub fn remove(&mut self, claim: &PasswordClaim) {
        self.jobs.retain(|job| job.claim != *claim);
    }
}

//! The keys and certificates that a connection has authenticated as.

use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::caller::Principal;
use rollcall_protocol::model::names::RegistrationOwner;

use crate::limits;

/// The principals that one connection has authenticated as. The latest one makes its requests.
#[derive(Debug, Default)]
pub struct ConnectionIdentity {
    /// The latest one is last.
    principals: Vec<(Principal, RegistrationOwner)>,
    /// The connection's credentials are ignored until then.
    ignored_until: Instant,
}

impl ConnectionIdentity {
    /// The principal of the connection's requests.
    pub fn principal(&self) -> Option<&Principal> {
        self.principals.last().map(|(principal, _)| principal)
    }

    /// The owner of the connection's next registration.
    pub fn owner(&self) -> Option<RegistrationOwner> {
        self.principals.last().map(|&(_, owner)| owner)
    }

    /// All principals, the latest one last.
    pub fn principals(&self) -> impl Iterator<Item = &Principal> + Clone {
        self.principals.iter().map(|(principal, _)| principal)
    }

    /// Makes `principal` the latest one. At the limit, the one that is unused for longest is
    /// forgotten.
    pub fn switch_to(&mut self, principal: Principal) {
        self.principals.retain(|(known, _)| *known != principal);
        if self.principals.len() >= limits::PRINCIPALS_PER_CONNECTION_MAX {
            self.principals.remove(0);
        }
        let owner = principal.owner();
        self.principals.reserve_exact(1);
        self.principals.push((principal, owner));
    }

    /// Notes that a wrong secret of this connection delays its address by `wait`. The connection
    /// itself waits twice as long. Otherwise a client that retries an outdated secret would take
    /// every attempt that the address gets.
    pub fn on_wrong_secret(&mut self, now: Instant, wait: Duration) {
        self.ignored_until = now + 2 * wait;
    }

    /// Ends that wait, because the secret has turned out to be that of a key which was missing.
    pub fn on_key_found(&mut self) {
        self.ignored_until = Instant::default();
    }

    /// How much longer the connection's credentials are ignored.
    pub fn wait(&self, now: Instant) -> Option<Duration> {
        (now < self.ignored_until).then(|| self.ignored_until.since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_remembers_a_bounded_number_of_principals() {
        let mut identity = ConnectionIdentity::default();
        let [one, other] = ["one", "other"].map(Principal::certificate);
        for principal in [&one, &other, &one] {
            identity.switch_to(principal.clone());
        }

        assert_eq!(identity.principal(), Some(&one));
        assert!(identity.principals().eq([&other, &one]));

        (0..100).for_each(|it| identity.switch_to(Principal::certificate(&it.to_string())));
        let count = identity.principals().count();
        assert_eq!(count, limits::PRINCIPALS_PER_CONNECTION_MAX);
    }

    #[test]
    fn a_connection_with_a_wrong_secret_waits_longer_than_its_address() {
        let mut identity = ConnectionIdentity::default();
        let (now, wait) = (Instant(1), Duration::from_secs(4));
        identity.on_wrong_secret(now, Duration::ZERO);
        assert_eq!(identity.wait(now), None);

        identity.on_wrong_secret(now, wait);

        assert_eq!(identity.wait(now + wait), Some(wait));
        assert_eq!(identity.wait(now + 2 * wait), None);
    }
}

//! Connection limits for the process, per address and per application. All cores share the counts.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// The connection limits. 0 means unlimited.
#[derive(Clone, Debug, Default)]
pub struct Most {
    /// For the whole process.
    pub connections: usize,
    /// Per address. Loopback is never limited.
    pub per_address: usize,
    /// Per application, for clients that name theirs when they connect.
    pub per_app: usize,
    /// Overrides for individual addresses and applications, keyed by their text.
    pub of: BTreeMap<Box<str>, usize>,
}

/// The counts and their limits.
#[derive(Debug)]
pub struct Admission {
    most: Most,
    connections: AtomicUsize,
    /// Counts of the addresses and applications that have a limit. At most two entries per
    /// connection.
    counted: Mutex<HashMap<Whose, usize>>,
}

/// A group of connections that share a limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Whose {
    /// Those from an address.
    Address(IpAddr),
    /// Those of an application.
    App(Box<str>),
}

impl fmt::Display for Whose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "from {address}"),
            Self::App(app) => write!(f, "of application {app}"),
        }
    }
}

/// Which limit refused a connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The process has reached its limit.
    #[error("{limit} connections are open, which is the limit")]
    Connections {
        /// The limit.
        limit: usize,
    },
    /// An address or an application has reached its limit.
    #[error("{limit} connections {whose} are open, which is the limit")]
    Some {
        /// The address or application.
        whose: Whose,
        /// The limit.
        limit: usize,
    },
}

impl Admission {
    /// Starts with no open connections.
    pub fn new(most: Most) -> Arc<Self> {
        Arc::new(Self {
            most,
            connections: AtomicUsize::new(0),
            counted: Mutex::default(),
        })
    }

    /// The number of open connections in the process.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    pub(crate) fn enter(&self, address: IpAddr) -> Result<(), Refusal> {
        let before = self.connections.fetch_add(1, Ordering::Relaxed);
        let limit = self.most.connections;
        let result = if limit > 0 && before >= limit {
            Err(Refusal::Connections { limit })
        } else {
            self.count(&Whose::Address(address))
        };
        if result.is_err() {
            self.connections.fetch_sub(1, Ordering::Relaxed);
        }
        result
    }

    pub(crate) fn leave(&self, address: IpAddr) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
        self.forget(&Whose::Address(address));
    }

    /// Counts a connection toward an application's limit, or refuses it.
    pub fn place_of_app(self: &Arc<Self>, app: &str) -> Result<AppPlace, Refusal> {
        let whose = Whose::App(app.into());
        self.count(&whose)?;
        let admission = Arc::clone(self);
        Ok(AppPlace { admission, whose })
    }

    fn count(&self, whose: &Whose) -> Result<(), Refusal> {
        let Some(limit) = self.limit_of(whose) else {
            return Ok(());
        };
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counted.entry(whose.clone()).or_default();
        if *count >= limit {
            let whose = whose.clone();
            return Err(Refusal::Some { whose, limit });
        }
        *count += 1;
        Ok(())
    }

    fn forget(&self, whose: &Whose) {
        if self.limit_of(whose).is_none() {
            return;
        }
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        if let Entry::Occupied(mut count) = counted.entry(whose.clone()) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    fn limit_of(&self, whose: &Whose) -> Option<usize> {
        let Most {
            per_address,
            per_app,
            of,
            ..
        } = &self.most;
        let own = |name: &str| of.get(name).copied();
        let limit = match whose {
            Whose::Address(address) if address.to_canonical().is_loopback() => 0,
            Whose::Address(_) if of.is_empty() => *per_address,
            Whose::Address(address) => {
                own(&address.to_canonical().to_string()).unwrap_or(*per_address)
            }
            Whose::App(app) if app.is_empty() => 0,
            Whose::App(app) => own(app).unwrap_or(*per_app),
        };
        (limit > 0).then_some(limit)
    }
}

/// Counts one connection toward an application's limit until dropped.
#[derive(Debug)]
pub struct AppPlace {
    admission: Arc<Admission>,
    whose: Whose,
}

impl Drop for AppPlace {
    fn drop(&mut self) {
        self.admission.forget(&self.whose);
    }
}

/// Counts one connection toward the process and address limits until dropped.
#[derive(Debug)]
pub struct Place {
    admission: Arc<Admission>,
    address: IpAddr,
}

impl Place {
    /// Counts a connection from `address`, or refuses it.
    pub fn take(admission: &Arc<Admission>, address: IpAddr) -> Result<Self, Refusal> {
        admission.enter(address)?;
        let admission = Arc::clone(admission);
        Ok(Self { admission, address })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.admission.leave(self.address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn an_address_at_its_limit_does_not_hinder_another() {
        let admission = Admission::new(Most {
            per_address: 1,
            of: [("10.0.0.3".into(), 2)].into(),
            ..Most::default()
        });
        assert_eq!(admission.enter(address(1)), Ok(()));

        let again = admission.enter(address(1));

        assert_eq!(
            again,
            Err(Refusal::Some {
                whose: Whose::Address(address(1)),
                limit: 1
            })
        );
        assert_eq!(admission.enter(address(2)), Ok(()));
        let with_own_limit = [1, 2, 3].map(|_| admission.enter(address(3)).is_ok());
        assert_eq!(with_own_limit, [true, true, false]);
        admission.leave(address(1));
        assert_eq!(admission.enter(address(1)), Ok(()));
        assert_eq!(admission.connections(), 4);
    }

    #[test]
    fn loopback_has_no_limit_per_address() {
        let admission = Admission::new(Most {
            per_address: 1,
            ..Most::default()
        });
        let mapped = "::ffff:127.0.0.1".parse().expect("an address");

        for address in [
            IpAddr::from([127, 0, 0, 1]),
            IpAddr::from([127, 0, 0, 1]),
            mapped,
            mapped,
        ] {
            assert_eq!(admission.enter(address), Ok(()));
        }
    }

    #[test]
    fn the_limit_of_all_refuses_and_counts_no_refused_one() {
        let admission = Admission::new(Most {
            connections: 1,
            ..Most::default()
        });
        assert_eq!(admission.enter(address(1)), Ok(()));

        assert_eq!(
            admission.enter(address(2)),
            Err(Refusal::Connections { limit: 1 })
        );
        assert_eq!(admission.connections(), 1);
    }

    #[test]
    fn an_application_has_its_places_wherever_it_connects_from() {
        let admission = Admission::new(Most {
            per_app: 1,
            of: [("shop".into(), 2)].into(),
            ..Most::default()
        });
        let take = |app| admission.place_of_app(app).ok();

        let taken = ["pay", "shop", "shop"].map(take);

        assert!(taken.iter().all(Option::is_some));
        assert!(take("pay").is_none() && take("shop").is_none());
        // A client without an application name has no per-application limit.
        assert!([take(""), take("")].iter().all(Option::is_some));
        drop(taken);
        assert!(take("pay").is_some());
    }
}

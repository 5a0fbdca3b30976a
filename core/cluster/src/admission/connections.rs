//! Connection limits for the process, per address and per application. All cores share the counts.
//!
//! Each IPv6 address counts by itself, because all clients of a site may be in one /64 network.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use crate::limits;
use rollcall_protocol::support::address_key::AddressKey;
use rollcall_protocol::support::networks::Networks;

/// The connection limits. 0 means unlimited.
#[derive(Clone, Debug, Default)]
pub struct ConnectionLimits {
    /// The most connections of the whole process.
    pub connections: usize,
    /// The file descriptors that the connections of clients share with the links to other nodes.
    pub sockets: usize,
    /// Per address. The sockets of loopback and of trusted proxies are exempt.
    pub per_address: usize,
    /// Per application, for clients that name theirs when they connect.
    pub per_app: usize,
    /// Overrides for individual addresses and applications, keyed by their text.
    pub overrides: BTreeMap<Box<str>, usize>,
    /// The peers that may name the address of their clients.
    pub trusted_proxies: Networks,
}

/// The counts and their limits.
#[derive(Debug)]
pub struct Admission {
    limits: ConnectionLimits,
    connections: AtomicUsize,
    sockets: AtomicUsize,
    /// The limit of `sockets`: what the links leave of [`ConnectionLimits::sockets`].
    sockets_max: AtomicUsize,
    /// Counts of the addresses and applications that have a limit. At most three entries per
    /// connection.
    counted: Mutex<BTreeMap<LimitKey, usize>>,
    shared: Mutex<BTreeMap<u64, Weak<SharedPermit>>>,
}

/// A group of connections that share a limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LimitKey {
    /// The connections from one address.
    Address(AddressKey),
    /// The connections of one application.
    App(Box<str>),
    /// The connectionless clients at an address: their virtual connections, and the leases that this node serves.
    Connectionless(AddressKey),
}

impl LimitKey {
    fn remedy(&self) -> &'static str {
        match self {
            Self::Address(_) => {
                "; raise [session] connections_per_ip_max or connection_limits, or add a load balancer at this address to [access] trusted_proxies"
            }
            Self::App(_) => "",
            Self::Connectionless(_) => {
                "; if this address is a load balancer, add it to [access] trusted_proxies and have it send X-Forwarded-For or a PROXY protocol header"
            }
        }
    }
}

impl fmt::Display for LimitKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "from {address}"),
            Self::App(app) => write!(f, "of application {app}"),
            Self::Connectionless(address) => write!(f, "of HTTP clients from {address}"),
        }
    }
}

/// Which limit refused a connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    /// The process has reached its limit.
    #[error("{limit} connections are open, which is the limit")]
    Connections { limit: usize },
    /// An address or an application has reached its limit.
    #[error("{limit} connections {key} are open, which is the limit{}", key.remedy())]
    PerKey {
        /// The address or application.
        key: LimitKey,
        limit: usize,
    },
}

impl Admission {
    /// Starts with no open connections.
    pub fn new(limits: ConnectionLimits) -> Arc<Self> {
        Arc::new(Self {
            sockets_max: AtomicUsize::new(limits.sockets),
            limits,
            connections: AtomicUsize::new(0),
            sockets: AtomicUsize::new(0),
            counted: Mutex::default(),
            shared: Mutex::default(),
        })
    }

    /// The number of open connections in the process.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// The limit of the process that leaves no room for another socket, if one does.
    pub fn reached_limit(&self) -> Option<usize> {
        let reached = |count: &AtomicUsize, limit: usize| {
            (limit > 0 && count.load(Ordering::Relaxed) >= limit).then_some(limit)
        };
        reached(&self.connections, self.limits.connections)
            .or_else(|| reached(&self.sockets, self.sockets_max.load(Ordering::Relaxed)))
    }

    /// The peers that may name the address of their clients.
    pub fn trusted_proxies(&self) -> &Networks {
        &self.limits.trusted_proxies
    }

    /// Whether the sockets of this peer are exempt from the limit per address.
    fn is_exempt(&self, peer: IpAddr) -> bool {
        let key = AddressKey::exact(peer);
        key.is_loopback()
            || self.trusted_proxies().contains(peer)
                && !self.limits.overrides.contains_key(&*key.to_string())
    }

    /// The file descriptors that clients and links share, if they are limited.
    pub fn files(&self) -> Option<usize> {
        Some(self.limits.sockets).filter(|&it| it > 0)
    }

    /// How many more of those clients may take.
    pub fn free_files(&self) -> usize {
        match self.sockets_max.load(Ordering::Relaxed) {
            0 => usize::MAX,
            limit => limit.saturating_sub(self.sockets.load(Ordering::Relaxed)),
        }
    }

    /// Keeps this many of those from further clients. Open connections stay.
    pub fn reserve_files(&self, count: usize) {
        // 0 would lift the limit.
        let left = self.files().map_or(0, |it| it.saturating_sub(count).max(1));
        self.sockets_max.store(left, Ordering::Relaxed);
    }

    /// Counts only the file descriptor of a connection, until [`Self::release_file`], or refuses it.
    pub fn take_file(&self) -> Result<(), AdmissionError> {
        take(&self.sockets, self.sockets_max.load(Ordering::Relaxed))
    }

    /// Stops counting a file descriptor.
    pub fn release_file(&self) {
        give_back(&self.sockets);
    }

    /// Counts a socket from `address` until [`Self::leave`], or refuses it.
    pub fn enter(&self, address: IpAddr) -> Result<(), AdmissionError> {
        self.take_file()?;
        self.enter_without_socket(address).inspect_err(|_| self.release_file())
    }

    fn enter_without_socket(&self, address: IpAddr) -> Result<(), AdmissionError> {
        take(&self.connections, self.limits.connections)?;
        if self.is_exempt(address) {
            return Ok(());
        }
        self.count(&LimitKey::Address(AddressKey::exact(address)))
            .inspect_err(|_| give_back(&self.connections))
    }

    /// Stops counting a socket that has closed.
    pub fn leave(&self, address: IpAddr) {
        self.release_file();
        self.leave_without_socket(address);
    }

    fn leave_without_socket(&self, address: IpAddr) {
        give_back(&self.connections);
        if !self.is_exempt(address) {
            self.forget(&LimitKey::Address(AddressKey::exact(address)));
        }
    }

    /// Counts a connection toward the limit of an address that a proxy has named. None is exempt.
    pub fn acquire_forwarded(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Result<AppPermit, AdmissionError> {
        self.acquire(LimitKey::Address(AddressKey::exact(address)))
    }

    /// Counts a connection toward an application's limit, or refuses it.
    pub fn acquire_for_app(self: &Arc<Self>, app: &str) -> Result<AppPermit, AdmissionError> {
        self.acquire(LimitKey::App(app.into()))
    }

    /// Counts a connectionless client toward the fixed limit of its address, or refuses it.
    pub fn acquire_connectionless(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Result<AppPermit, AdmissionError> {
        self.acquire(LimitKey::Connectionless(AddressKey::exact(address)))
    }

    fn acquire(self: &Arc<Self>, key: LimitKey) -> Result<AppPermit, AdmissionError> {
        self.count(&key)?;
        let admission = Arc::clone(self);
        Ok(AppPermit { admission, key })
    }

    fn count(&self, key: &LimitKey) -> Result<(), AdmissionError> {
        let Some(limit) = self.limit_of(key) else {
            return Ok(());
        };
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counted.entry(key.clone()).or_default();
        if *count >= limit {
            let key = key.clone();
            return Err(AdmissionError::PerKey { key, limit });
        }
        *count += 1;
        Ok(())
    }

    fn forget(&self, key: &LimitKey) {
        if self.limit_of(key).is_none() {
            return;
        }
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        if let Entry::Occupied(mut count) = counted.entry(key.clone()) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    fn limit_of(&self, key: &LimitKey) -> Option<usize> {
        let ConnectionLimits { per_address, per_app, overrides, .. } = &self.limits;
        let own = |name: &str| overrides.get(name).copied();
        let limit = match key {
            LimitKey::Address(_) if overrides.is_empty() => *per_address,
            LimitKey::Address(address) => own(&address.to_string()).unwrap_or(*per_address),
            LimitKey::App(app) if app.is_empty() => 0,
            LimitKey::App(app) => own(app).unwrap_or(*per_app),
            LimitKey::Connectionless(_) => limits::NACOS_CONNECTIONLESS_PER_ADDRESS_MAX,
        };
        (limit > 0).then_some(limit)
    }
}

fn take(count: &AtomicUsize, limit: usize) -> Result<(), AdmissionError> {
    let before = count.fetch_add(1, Ordering::Relaxed);
    if limit > 0 && before >= limit {
        give_back(count);
        return Err(AdmissionError::Connections { limit });
    }
    Ok(())
}

fn give_back(count: &AtomicUsize) {
    count.fetch_sub(1, Ordering::Relaxed);
}

/// Counts one connection toward the limit of one [`LimitKey`] until dropped.
#[derive(Debug)]
pub struct AppPermit {
    admission: Arc<Admission>,
    key: LimitKey,
}

impl Drop for AppPermit {
    fn drop(&mut self) {
        self.admission.forget(&self.key);
    }
}

/// Counts one connection toward the process and address limits until dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    admission: Arc<Admission>,
    address: IpAddr,
    holds_file: bool,
}

impl ConnectionPermit {
    /// Counts a connection from `address`, or refuses it.
    pub fn acquire(admission: &Arc<Admission>, address: IpAddr) -> Result<Self, AdmissionError> {
        Self::new(admission, address, true)
    }

    fn new(
        admission: &Arc<Admission>,
        address: IpAddr,
        holds_file: bool,
    ) -> Result<Self, AdmissionError> {
        if holds_file {
            admission.enter(address)?;
        } else {
            admission.enter_without_socket(address)?;
        }
        let admission = Arc::clone(admission);
        Ok(Self { admission, address, holds_file })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        if self.holds_file {
            self.admission.leave(self.address);
        } else {
            self.admission.leave_without_socket(self.address);
        }
    }
}

/// Counts a client that has no socket until dropped.
#[derive(Debug)]
pub struct ConnectionlessPermit {
    _connection: ConnectionPermit,
    _of_address: [Option<AppPermit>; 2],
}

impl ConnectionlessPermit {
    /// Counts a client toward the limit of the process and those of its address, if it has one.
    pub fn acquire(
        admission: &Arc<Admission>,
        address: Option<IpAddr>,
        holds_file: bool,
    ) -> Result<Self, AdmissionError> {
        // The address may be a forwarded one, which must not get an exemption.
        let forwarded = address
            .filter(|&it| !admission.trusted_proxies().is_empty() && admission.is_exempt(it));
        Ok(Self {
            _connection: ConnectionPermit::new(
                admission,
                address.unwrap_or(Ipv4Addr::LOCALHOST.into()),
                holds_file,
            )?,
            _of_address: [
                forwarded.map(|it| admission.acquire_forwarded(it)).transpose()?,
                address.map(|it| admission.acquire_connectionless(it)).transpose()?,
            ],
        })
    }
}

/// Counts a connectionless client once, however many cores hold the permit.
#[derive(Debug)]
pub struct SharedPermit {
    admission: Arc<Admission>,
    client: u64,
    _permit: ConnectionlessPermit,
}

impl SharedPermit {
    /// Counts the client with this id, unless it is counted already.
    pub fn acquire(
        admission: &Arc<Admission>,
        client: u64,
        address: IpAddr,
    ) -> Result<Arc<Self>, AdmissionError> {
        let mut shared = admission.shared.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(permit) = shared.get(&client).and_then(Weak::upgrade) {
            return Ok(permit);
        }
        let _permit = ConnectionlessPermit::acquire(admission, Some(address), false)?;
        let permit = Arc::new(Self { admission: Arc::clone(admission), client, _permit });
        shared.insert(client, Arc::downgrade(&permit));
        Ok(permit)
    }
}

impl Drop for SharedPermit {
    fn drop(&mut self) {
        let mut shared = self.admission.shared.lock().unwrap_or_else(PoisonError::into_inner);
        // Another core may have counted the client again.
        if shared.get(&self.client).is_some_and(|it| it.strong_count() == 0) {
            shared.remove(&self.client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn a_client_that_several_cores_serve_counts_once_until_the_last_has_ended() {
        let admission = Admission::new(ConnectionLimits { per_address: 1, ..Default::default() });
        let acquire = |client| SharedPermit::acquire(&admission, client, address(1));
        let [first, second] = [7, 7].map(|client| acquire(client).expect("one client"));

        drop(first);
        assert!(acquire(8).is_err());
        drop(second);

        assert!(acquire(8).is_ok());
        assert!(admission.shared.lock().expect("a lock").is_empty());
    }

    #[test]
    fn an_address_at_its_limit_does_not_hinder_another() {
        let admission = Admission::new(ConnectionLimits {
            per_address: 1,
            overrides: [("10.0.0.3".into(), 2)].into(),
            ..ConnectionLimits::default()
        });
        assert_eq!(admission.enter(address(1)), Ok(()));

        let again = admission.enter(address(1));

        assert_eq!(
            again,
            Err(AdmissionError::PerKey {
                key: LimitKey::Address(AddressKey::exact(address(1))),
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
    fn only_clients_that_hold_a_file_count_as_sockets() {
        let admission = Admission::new(ConnectionLimits {
            connections: 2,
            sockets: 1,
            ..ConnectionLimits::default()
        });
        let admit = |holds_file| ConnectionlessPermit::acquire(&admission, None, holds_file);
        let full = |limit| Some(AdmissionError::Connections { limit });

        let leases = [false, false].map(|it| admit(it).expect("room"));
        assert_eq!(admit(true).err(), full(2));
        drop(leases);
        let watcher = admit(true).expect("room");
        assert_eq!(admission.enter(address(1)).err(), full(1));
        assert!(admit(false).is_ok());
        drop(watcher);
        assert_eq!(admission.enter(address(1)), Ok(()));
    }

    #[test]
    fn clients_leave_the_reserved_files() {
        let admission =
            Admission::new(ConnectionLimits { sockets: 5, ..ConnectionLimits::default() });
        let admitted = |reserved| {
            admission.reserve_files(reserved);
            (0..9).filter(|&it| admission.enter(address(it)).is_ok()).count()
        };

        assert_eq!([3, 5, 7, 1].map(admitted), [2, 0, 0, 2]);
        assert_eq!(admission.reached_limit(), Some(4));
    }

    #[test]
    fn a_trusted_proxy_is_exempt_and_a_forwarded_loopback_address_is_not() {
        let admission = Admission::new(ConnectionLimits {
            per_address: 1,
            trusted_proxies: Networks::parse(["10.0.0.1"].into_iter()).expect("an address"),
            ..ConnectionLimits::default()
        });
        let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
        for peer in [address(1), address(1), loopback, loopback] {
            assert_eq!(admission.enter(peer), Ok(()));
        }

        let first = admission.acquire_forwarded(loopback).expect("room");
        let refusal = admission.acquire_forwarded(loopback).expect_err("the limit");
        assert!(refusal.to_string().ends_with("[access] trusted_proxies"));
        assert!(ConnectionlessPermit::acquire(&admission, Some(loopback), false).is_err());
        assert!(ConnectionlessPermit::acquire(&admission, None, false).is_ok());
        drop(first);
        assert!(ConnectionlessPermit::acquire(&admission, Some(loopback), false).is_ok());
    }

    #[test]
    fn loopback_has_no_limit_per_address() {
        let admission =
            Admission::new(ConnectionLimits { per_address: 1, ..ConnectionLimits::default() });
        let mapped = "::ffff:127.0.0.1".parse().expect("an address");

        for address in [IpAddr::from([127, 0, 0, 1]), IpAddr::from([127, 0, 0, 1]), mapped, mapped]
        {
            assert_eq!(admission.enter(address), Ok(()));
        }
    }

    #[test]
    fn the_limit_of_all_refuses_and_counts_no_refused_one() {
        let admission =
            Admission::new(ConnectionLimits { connections: 1, ..ConnectionLimits::default() });
        assert_eq!(admission.enter(address(1)), Ok(()));

        assert_eq!(admission.enter(address(2)), Err(AdmissionError::Connections { limit: 1 }));
        assert_eq!(admission.connections(), 1);
    }

    #[test]
    fn an_application_limit_applies_across_addresses() {
        let admission = Admission::new(ConnectionLimits {
            per_app: 1,
            overrides: [("shop".into(), 2)].into(),
            ..ConnectionLimits::default()
        });
        let take = |app| admission.acquire_for_app(app).ok();

        let taken = ["pay", "shop", "shop"].map(take);

        assert!(taken.iter().all(Option::is_some));
        assert!(take("pay").is_none() && take("shop").is_none());
        // A client without an application name has no per-application limit.
        assert!([take(""), take("")].iter().all(Option::is_some));
        drop(taken);
        assert!(take("pay").is_some());
    }

    #[test]
    fn a_configured_limit_counts_each_ipv6_address_and_both_forms_of_an_ipv4_address() {
        let admission = Admission::new(ConnectionLimits {
            per_address: 1,
            overrides: [("2001:db8::3".into(), 2)].into(),
            ..ConnectionLimits::default()
        });
        let enter = |text: &str| admission.enter(text.parse().expect("an address")).is_ok();

        assert_eq!(["2001:db8::1", "2001:db8::2", "2001:db8::1"].map(enter), [true, true, false]);
        assert_eq!(["2001:db8::3"; 3].map(enter), [true, true, false]);
        assert_eq!(["10.0.0.1", "::ffff:10.0.0.1"].map(enter), [true, false]);
    }
}

//! Providers registered through the `/v1` API. Each has a TTL and must be renewed before it
//! expires.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use hyper::StatusCode;
use rollcall_core::auth::Right;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::protocol::nacos::Form;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::net::EndedBy;

use crate::session::gateway::requests::taken;
use crate::session::gateway::{Connection, Endpoints, Refused, access};

use super::HttpApi;

/// The TTL if the request names none.
const USUAL: Duration = Duration::from_secs(30);
const LONGEST: Duration = Duration::from_secs(3_600);

/// The leases of a core, by service and provider.
pub(super) type Leases = RefCell<BTreeMap<(DataInfoId, RegisterId), Lease>>;

pub(super) struct Lease {
    connection: Rc<Connection>,
    value: String,
    said_at: Instant,
    ttl: Duration,
}

impl HttpApi {
    /// Registers a provider with `value`, or renews its lease. Returns the TTL.
    pub(super) async fn lease(
        self: &Rc<Self>,
        service: DataInfoId,
        provider: &str,
        value: &str,
        form: &Form,
        ends: Endpoints,
    ) -> Result<Duration, Refused> {
        self.gateway.allow_id(form, Right::Publish, &service)?;
        let ttl = match form.value("ttl").map(str::parse) {
            None => USUAL,
            Some(Ok(seconds)) if (1..=LONGEST.as_secs()).contains(&seconds) => {
                Duration::from_secs(seconds)
            }
            Some(_) => {
                let why = format!("ttl must be 1 to {} seconds", LONGEST.as_secs());
                return Err(Refused(StatusCode::BAD_REQUEST, why));
            }
        };
        let key = (service, self.provider_id(provider, access::shown_by(form)));
        let known = self.leases.borrow().get(&key).map(|lease| {
            let is_over = lease.connection.line.is_cut();
            (Rc::clone(&lease.connection), is_over, lease.value == value)
        });
        let unable = |why| Refused(StatusCode::SERVICE_UNAVAILABLE, why);
        let (connection, is_said) = match known {
            Some((connection, false, is_same)) => (connection, is_same),
            _ => (self.gateway.visit(ends).map_err(unable)?, false),
        };
        if !is_said {
            let (service, id) = &key;
            let answer = self.gateway.put(&connection, service, id, value);
            let seen = self
                .gateway
                .see_to(&connection, service, id, value, answer)
                .await;
            if let Err(why) = seen {
                connection.line.cut(EndedBy::Peer);
                return Err(unable(why.to_string()));
            }
        }
        let lease = Lease {
            connection,
            value: value.to_owned(),
            said_at: Clock::monotonic(),
            ttl,
        };
        // Bounded by the limit on connectionless clients per address.
        self.leases.borrow_mut().insert(key, lease);
        Ok(ttl)
    }

    /// Deregisters a provider.
    pub(super) async fn end_lease(
        &self,
        service: DataInfoId,
        provider: &str,
        form: &Form,
    ) -> Result<(), Refused> {
        self.gateway.allow_id(form, Right::Publish, &service)?;
        let key = (service, self.provider_id(provider, access::shown_by(form)));
        let Some(lease) = self.leases.borrow_mut().remove(&key) else {
            let why = "provider not found: it was not registered on this node with this access key, or its TTL expired";
            return Err(Refused(StatusCode::NOT_FOUND, why.to_owned()));
        };
        let (service, id) = &key;
        self.take_out(service, id, &lease.connection).await;
        Ok(())
    }

    async fn take_out(&self, service: &DataInfoId, id: &RegisterId, by: &Rc<Connection>) {
        // If this fails, the registration ends with the connection.
        let _ = taken(self.gateway.withdraw(by, service, id)).await;
        by.line.cut(EndedBy::Peer);
    }

    /// Removes the providers whose leases have expired.
    pub(super) fn look_at_leases(self: &Rc<Self>, now: Instant) {
        // No client could renew a lease while this core was stalled.
        let heard_all_since = self.gateway.last_stall();
        self.leases.borrow_mut().retain(|key, lease| {
            let connection = &lease.connection;
            // The TTL decides when the lease ends, not the connection's idle timeout.
            connection.be_heard(now);
            let is_over = now.since(lease.said_at.max(heard_all_since)) >= lease.ttl;
            if is_over {
                let (api, (service, id), by) =
                    (Rc::clone(self), key.clone(), Rc::clone(connection));
                rt::spawn(async move { api.take_out(&service, &id, &by).await });
            }
            !is_over && !connection.line.is_cut()
        });
    }
}

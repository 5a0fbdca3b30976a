//! Providers registered through the `/v1` API. Each has a TTL and must be renewed before it
//! expires.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use hyper::StatusCode;
use rollcall_core::auth::Permission;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::protocol::nacos::Form;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::net::SocketEndedBy;

use crate::session::gateway::requests::{RegistrationError, accepted};
use crate::session::gateway::{Endpoints, GatewayConnection, HttpError, access};

use super::HttpApi;

/// The TTL if the request names none.
const TTL_DEFAULT: Duration = Duration::from_secs(30);
const TTL_MAX: Duration = Duration::from_secs(3_600);

/// The leases of a core, by service and provider.
pub(super) type ProviderLeases = RefCell<BTreeMap<(DataInfoId, RegisterId), ProviderLease>>;

pub(super) struct ProviderLease {
    connection: Rc<GatewayConnection>,
    value: String,
    renewed_at: Instant,
    ttl: Duration,
    /// The session has accepted `value`.
    is_confirmed: bool,
}

impl HttpApi {
    /// Registers a provider with `value`, or renews its lease. Returns the TTL.
    pub(super) async fn put_lease(
        self: &Rc<Self>,
        service: DataInfoId,
        provider: &str,
        value: &str,
        form: &Form,
        endpoints: Endpoints,
    ) -> Result<Duration, HttpError> {
        self.gateway
            .authorize(form, Permission::Publish, &service)?;
        let ttl = match form.value("ttl").map(str::parse) {
            None => TTL_DEFAULT,
            Some(Ok(seconds)) if (1..=TTL_MAX.as_secs()).contains(&seconds) => {
                Duration::from_secs(seconds)
            }
            Some(_) => {
                let reason = format!("ttl must be 1 to {} seconds", TTL_MAX.as_secs());
                return Err(HttpError(StatusCode::BAD_REQUEST, reason));
            }
        };
        let key = (
            service,
            self.provider_id(provider, access::principal_of(form)),
        );
        let existing = self.leases.borrow().get(&key).map(|lease| {
            let has_ended = lease.connection.outbox.is_closed();
            (
                Rc::clone(&lease.connection),
                has_ended,
                lease.is_confirmed && lease.value == value,
            )
        });
        let unavailable = |reason| HttpError(StatusCode::SERVICE_UNAVAILABLE, reason);
        let (connection, is_published) = match existing {
            Some((connection, false, is_same)) => (connection, is_same),
            _ => (
                self.gateway
                    .open_connectionless(endpoints)
                    .map_err(unavailable)?,
                false,
            ),
        };
        let lease = ProviderLease {
            connection: Rc::clone(&connection),
            value: value.to_owned(),
            renewed_at: Clock::monotonic(),
            ttl,
            is_confirmed: is_published,
        };
        // Bounded by the limit on connectionless clients per address.
        self.leases.borrow_mut().insert(key.clone(), lease);
        if is_published {
            self.gateway.check_staying()?;
        } else {
            let published = self.publish_lease(&key, &connection, value).await;
            published.map_err(|error| unavailable(error.to_string()))?;
        }
        Ok(ttl)
    }

    /// Publishes the value of a lease. The lease exists meanwhile, so that a retry uses the same
    /// connection, and a registration whose client gave up still expires.
    async fn publish_lease(
        &self,
        key: &(DataInfoId, RegisterId),
        connection: &Rc<GatewayConnection>,
        value: &str,
    ) -> Result<(), RegistrationError> {
        let (service, id) = key;
        let response = self.gateway.publish(connection, service, id, value);
        let confirmed = self
            .gateway
            .confirm_publish(connection, service, id, value, response);
        if let Err(error) = confirmed.await {
            if !error.is_kept() {
                connection.outbox.close(SocketEndedBy::Peer);
            }
            return Err(error);
        }
        if let Some(lease) = self.leases.borrow_mut().get_mut(key)
            && Rc::ptr_eq(&lease.connection, connection)
            && lease.value == value
        {
            lease.is_confirmed = true;
            lease.renewed_at = Clock::monotonic();
        }
        Ok(())
    }

    /// Deregisters a provider.
    pub(super) async fn end_lease(
        &self,
        service: DataInfoId,
        provider: &str,
        form: &Form,
    ) -> Result<(), HttpError> {
        self.gateway
            .authorize(form, Permission::Publish, &service)?;
        let key = (
            service,
            self.provider_id(provider, access::principal_of(form)),
        );
        let Some(lease) = self.leases.borrow_mut().remove(&key) else {
            let reason = "provider not found: it was not registered on this node with this access key, or its TTL expired";
            return Err(HttpError(StatusCode::NOT_FOUND, reason.to_owned()));
        };
        let (service, id) = &key;
        self.remove_provider(service, id, &lease.connection).await;
        Ok(())
    }

    async fn remove_provider(
        &self,
        service: &DataInfoId,
        id: &RegisterId,
        connection: &Rc<GatewayConnection>,
    ) {
        // If this fails, the registration ends with the connection.
        let _ = accepted(self.gateway.unpublish(connection, service, id)).await;
        connection.outbox.close(SocketEndedBy::Peer);
    }

    /// Removes the providers whose leases have expired.
    pub(super) fn expire_leases(self: &Rc<Self>, now: Instant) {
        // No client could renew a lease while this core was stalled.
        let last_stall = self.gateway.last_stall();
        self.leases.borrow_mut().retain(|key, lease| {
            let connection = &lease.connection;
            // The TTL decides when the lease ends, not the connection's idle timeout.
            connection.mark_active(now);
            let silence = now.since(lease.renewed_at.max(last_stall));
            // The client cannot renew while it waits for the response.
            let is_waiting = !lease.is_confirmed && silence < limits::REGISTRATION_RESPONSE_TIMEOUT;
            let has_ended = silence >= lease.ttl && !is_waiting;
            if has_ended {
                let (api, (service, id), holder) =
                    (Rc::clone(self), key.clone(), Rc::clone(connection));
                rt::spawn(async move { api.remove_provider(&service, &id, &holder).await });
            }
            !has_ended && !connection.outbox.is_closed()
        });
    }
}

//! Counts the requests of a core's Nacos and `/v1` clients by kind. The session counts those of Bolt clients.

use std::cell::Cell;

use rollcall_cluster::stats::Stats;
use rollcall_protocol::nacos::config_store::response::ConfigResponseKind;
use rollcall_protocol::nacos::request::NacosRequest;

/// A value of the label `kind` of `rollcall_requests_total`.
#[derive(Clone, Copy)]
pub(crate) enum RequestKind {
    Publish,
    Unpublish,
    Subscribe,
    Unsubscribe,
    Heartbeat,
    /// Reads instances or services.
    Query,
    ConfigRead,
    ConfigWrite,
    ConfigListen,
    Login,
    /// Must stay last.
    Other,
}

impl RequestKind {
    #[inline]
    pub(crate) fn of_call(request: &NacosRequest<'_>) -> Self {
        match request {
            NacosRequest::HealthCheck => Self::Heartbeat,
            NacosRequest::ServerCheck => Self::Other,
            NacosRequest::Publish { instances, .. } if instances.is_empty() => Self::Unpublish,
            NacosRequest::Persist { is_removal: true, .. } => Self::Unpublish,
            NacosRequest::Publish { .. } | NacosRequest::Persist { .. } => Self::Publish,
            NacosRequest::Subscribe { subscribes: true, .. } => Self::Subscribe,
            NacosRequest::Subscribe { .. } => Self::Unsubscribe,
            NacosRequest::Query { .. } | NacosRequest::List { .. } => Self::Query,
            NacosRequest::Ai(call, _) if call.is_query() => Self::ConfigRead,
            NacosRequest::Ai(call, _) if call.is_release() => Self::ConfigWrite,
            NacosRequest::Ai(..) => Self::Publish,
            NacosRequest::Watch(it) if it.is_cancellation => Self::Unsubscribe,
            NacosRequest::Watch(_) => Self::Subscribe,
            NacosRequest::Configuration(it) => match ConfigResponseKind::of(&it.action) {
                ConfigResponseKind::Query => Self::ConfigRead,
                ConfigResponseKind::Publish | ConfigResponseKind::Remove => Self::ConfigWrite,
                ConfigResponseKind::Listen => Self::ConfigListen,
            },
        }
    }
}

#[derive(Default)]
pub(crate) struct RequestCounts([Cell<u64>; RequestKind::Other as usize + 1]);

impl RequestCounts {
    #[inline]
    pub(crate) fn add(&self, kind: RequestKind) {
        self.0[kind as usize].update(|count| count + 1);
    }

    pub(crate) fn add_stats(&self, stats: &mut Stats) {
        for (kind, total) in [
            (RequestKind::Publish, &mut stats.requests_publish),
            (RequestKind::Unpublish, &mut stats.requests_unpublish),
            (RequestKind::Subscribe, &mut stats.requests_subscribe),
            (RequestKind::Unsubscribe, &mut stats.requests_unsubscribe),
            (RequestKind::Heartbeat, &mut stats.requests_heartbeat),
            (RequestKind::Query, &mut stats.requests_query),
            (RequestKind::ConfigRead, &mut stats.requests_config_read),
            (RequestKind::ConfigWrite, &mut stats.requests_config_write),
            (RequestKind::ConfigListen, &mut stats.requests_config_listen),
            (RequestKind::Login, &mut stats.requests_login),
            (RequestKind::Other, &mut stats.requests_other),
        ] {
            *total += self.0[kind as usize].get();
        }
    }
}

//! Parses the parameters of a history query.

use rollcall_cluster::history::HistoryFilter;
use rollcall_core::limits;
use rollcall_protocol::message;

use super::params::Params;
use super::reply::ApiError;
use super::time::parse_time;

/// Parses `service`, `group`, `namespace` or `instanceId`, `address`, `app`, `since`, `until` and `limit`.
pub fn parse_filter(params: &Params, now_ms: u64) -> Result<HistoryFilter, ApiError> {
    let invalid = |name, why| ApiError::Parameter { name, why };
    let text = |name| params.raw(name).filter(|it| !it.is_empty());
    let time = |name| {
        let parsed = params.value(name).map(|it| parse_time(it, now_ms));
        parsed.transpose().map_err(|why| invalid(name, why))
    };
    let address = params.value("address").map(str::parse).transpose();
    let most = limits::HISTORY_ROWS_MAX;
    let limit = params.value("limit").map_or(Ok(limits::HISTORY_ROWS_DEFAULT), str::parse);
    let limit = limit.ok().filter(|it| (1..=most).contains(it));
    Ok(HistoryFilter {
        service: text("service").map(str::to_owned),
        is_service_part: false,
        group: Some(params.group()?).filter(|it| !it.is_empty()).map(str::to_owned),
        instance_id: Some(params.instance_id()?).filter(|it| !it.is_empty()).map(str::to_owned),
        address: address.map_err(|why| {
            invalid("address", message!("parameter_invalid", "is invalid: {why}", why))
        })?,
        app: text("app").map(str::to_owned),
        since_ms: time("since")?.unwrap_or(0),
        until_ms: time("until")?,
        limit: limit.ok_or_else(|| {
            invalid("limit", message!("parameter_range", "must be 1 to {most}", most))
        })?,
    })
}

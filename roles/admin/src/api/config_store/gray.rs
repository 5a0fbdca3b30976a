//! The admin API for gray releases. `POST /api/config/set` starts one.

use rollcall_base::admin_api::change::ChangeResponse;
use rollcall_base::admin_api::config_store::{GrayList, WidenedGray};
use rollcall_base::admin_api::envelope::Envelope;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::message;

use super::{check_change, check_key_parameters, check_parameters, editor, percent_in, success};
use crate::api::{ApiCall, chunked};
use crate::config_store::gray::{Replaces, required_name_in, status_of};
use crate::config_store::{ListedEntry, ScopedConfigs};

/// `GET /api/configs/gray`: the gray versions of all entries, without their content.
pub async fn list(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_parameters(call, &[])?;
    let listed = configs.all_gray_versions();
    chunked::respond(async move |out| {
        let rows = listed.iter().map(ListedEntry::describe);
        let envelope = Envelope::of(&GrayList::default());
        out.values(&envelope.head, rows).await;
        out.raw(&envelope.tail).await;
    })
    .await
}

/// `GET /api/config/gray?namespace=&group=&dataId=`.
pub async fn status(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &[])?;
    let key = configs.key_in(&call.params)?;
    Ok(reply::json(&status_of(configs, &key).await?))
}

/// `POST /api/config/gray/widen?namespace=&group=&dataId=&betaIps=`, or with `grayPercent`.
pub async fn widen(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_change(call, &["betaIps", "grayPercent"])?;
    let (key, editor) = (configs.key_in(&call.params)?, editor(call)?);
    let is_changed = match (call.params.raw("betaIps"), percent_in(&call.params)?) {
        (Some(addresses), None) => editor.widen_beta(&key, addresses).await?,
        (None, Some(percent)) => editor.raise_percent(&key, percent).await?,
        _ => {
            let why = message!("gray_widening", "this path takes either betaIps or grayPercent");
            return Err(ApiError::Invalid { why });
        }
    };
    Ok(success(WidenedGray { changed: is_changed }))
}

/// `POST /api/config/gray/promote?namespace=&group=&dataId=&gray=&ifMd5=&replacesMd5=&force=`.
pub async fn promote(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_change(call, &["gray", "ifMd5", "replacesMd5", "force"])?;
    let (key, name) = (configs.key_in(&call.params)?, required_name_in(&call.params)?);
    let replaces = Replaces::from_params(&call.params)?;
    let md5 = call.params.raw("ifMd5");
    let warnings = editor(call)?.promote_gray(&key, &name, md5, replaces).await?;
    Ok(reply::json(&<ChangeResponse>::confirmed(None, warnings)))
}

/// `POST /api/config/gray/stop?namespace=&group=&dataId=&gray=&ifMd5=&via=`.
pub async fn stop(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_change(call, &["gray", "ifMd5", "via"])?;
    let (key, name) = (configs.key_in(&call.params)?, required_name_in(&call.params)?);
    editor(call)?.stop_gray(&key, &name, call.params.raw("ifMd5")).await?;
    Ok(reply::success())
}

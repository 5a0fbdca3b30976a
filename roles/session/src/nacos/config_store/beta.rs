//! Reads and stops the beta of an entry over HTTP.

use hyper::StatusCode;
use rollcall_base::http::reply;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::{BETA, GrayRule};
use rollcall_protocol::refusal::Refusal;
use serde_json::{Value, json};

use super::responses::{RESOURCE_NOT_FOUND, coded_response, success_response, summary, uncached};
use super::{ConfigStoreHandler, json_body, parameters};
use crate::nacos::http::RoutedRequest;
use crate::nacos::versions::ApiVersion;

impl ConfigStoreHandler {
    pub(super) async fn describe_beta(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let api = request.call.version();
        let Some(beta) =
            self.configs.find_config(request.caller, &parameters::name(request), BETA)?
        else {
            return Ok(uncached(match api {
                ApiVersion::V1 => v1_response("query beta ok", &Value::Null),
                _ if request.is_v3_console() => success_response(&Value::Null),
                _ => coded_response(
                    StatusCode::NOT_FOUND,
                    RESOURCE_NOT_FOUND,
                    Some("the config entry has no beta"),
                ),
            }));
        };
        let mut fields = summary(api, &beta);
        fields["encryptedDataKey"] = beta.data_key().into();
        if api == ApiVersion::V1 {
            fields["betaIps"] = beta.gray().and_then(GrayRule::beta_addresses).into();
        } else {
            fields["grayName"] = BETA.into();
            fields["grayRule"] = beta.gray().map(rule_json).into();
        }
        json_body::respond(api != ApiVersion::V1, async move |out| {
            let is_v1 = api == ApiVersion::V1;
            out.raw(if is_v1 { r#"{"code":200,"message":"query beta ok","data":"# } else { "" })
                .await;
            out.object(&fields, &[("content", beta.content())]).await;
            out.raw(if is_v1 { "}" } else { "" }).await;
        })
        .await
    }

    pub(super) async fn stop_beta(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        self.configs.remove_config(request.caller, &parameters::name(request), BETA).await?;
        Ok(match request.call.version() {
            ApiVersion::V1 => v1_response("stop beta ok", &true.into()),
            _ => success_response(&true.into()),
        })
    }
}

fn v1_response(message: &str, data: &Value) -> HttpResponse {
    reply::json(&json!({"code": 200, "message": message, "data": data}))
}

/// A rule as Nacos describes it, which is JSON in a string.
pub(super) fn rule_json(rule: &GrayRule) -> String {
    let (kind, priority) = match (rule.selected_tag(), rule.percent()) {
        (Some(_), _) => ("tag", i32::MAX - 1),
        (_, Some(_)) => ("percentage", i32::MAX - 2),
        _ => (BETA, i32::MAX),
    };
    let expression = rule.expression();
    json!({"type": kind, "version": "1.0.0", "expr": expression, "priority": priority}).to_string()
}

//! The HTTP requests that export and import entries as a zip file.

mod report;

use std::collections::BTreeSet;

use hyper::header::{CONTENT_DISPOSITION, HeaderValue};
use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_base::config::redaction::redact_echo;
use rollcall_base::config_store::archive::ExportFormat;
use rollcall_base::http::reply;
use rollcall_base::http::time::utc;
use rollcall_core::access::Protocol;
use rollcall_core::config_store::{ConfigFilter, ConfigSearch, entry_id, older_entry_id};
use rollcall_io::clock::Clock;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::http::parameters::number;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::ConfigStoreHandler;
use super::lists::ALL;
use super::parameters::{group_parameter, header, namespace, text};
use super::responses::uncached;
use crate::config_store::{ImportFailure, ImportOutcome, ImportUpload};
use crate::nacos::http::{RoutedRequest, malformed};
use crate::nacos::versions::ApiVersion;
use crate::transfers::off_core;

/// Nacos's codes for a file with invalid metadata, one that cannot be parsed, and one without entries.
const INVALID_METADATA: u32 = 100_002;
const UNPARSABLE: u32 = 100_004;
pub(super) const EMPTY: u32 = 100_005;

impl ConfigStoreHandler {
    pub(super) async fn export_configs(
        &self,
        format: ExportFormat,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let ids = ids(request)?;
        // As in Nacos, ids replace all other filters.
        let filter = match ids.is_empty() {
            true => ConfigFilter {
                namespace: checked(self.namespace_of(request))?,
                group: text(request, group_parameter(request)),
                data_id: text(request, "dataId"),
                app: text(request, "appName"),
                ..ConfigFilter::default()
            },
            false => ConfigFilter { namespace: "*", ..ConfigFilter::default() },
        };
        let search = ConfigSearch::new(ConfigFilter { is_blur: true, ..filter })?;
        let is_selected = |key: &ConfigKey| {
            ids.is_empty() || ids.contains(&entry_id(key)) || ids.contains(&older_entry_id(key))
        };
        let found =
            self.configs.search_configs(request.caller, &search, Some(&is_selected), ALL).await?;
        if found.has_several_namespaces() {
            return Err(malformed("parameter ids names entries of several namespaces"));
        }
        let body = self.configs.export_configs(request.caller, found, format).await?;
        let mut response = uncached(reply::typed_body("application/zip", body));
        let time: String = utc(Clock::now().wall_ms)
            .chars()
            .take_while(|it| *it != '.')
            .filter(char::is_ascii_digit)
            .collect();
        let name =
            HeaderValue::try_from(format!("attachment;filename=nacos_config_export_{time}.zip"));
        response.headers_mut().extend(name.ok().map(|it| (CONTENT_DISPOSITION, it)));
        Ok(response)
    }

    pub(super) async fn import_configs(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let given = request.form.value("namespace").unwrap_or(namespace(request));
        let upload = ImportUpload {
            content_type: header(request, "content-type").unwrap_or_default().into(),
            body: request.http.body.clone(),
            namespace: checked(self.configs.resolve_namespace(given))?.to_owned(),
            policy: policy(request)?,
        };
        let failure = |code, refusal: Refusal| self.failure(request, code, &refusal);
        let (result, outcome) = match self.configs.import_configs(request.caller, upload).await {
            Err(ImportFailure::Refused(refusal)) if refusal.kind == RefusalKind::Malformed => {
                (failure(UNPARSABLE, refusal), None)
            }
            Err(ImportFailure::Refused(refusal)) => return Err(refusal),
            Err(ImportFailure::Unusable(error)) => {
                let code = match error.is_invalid_item {
                    true => INVALID_METADATA,
                    false => UNPARSABLE,
                };
                let why = format!("cannot import the file: {}", error.why);
                (failure(code, malformed(why)), None)
            }
            Ok(it) if it.is_empty() => {
                let why = "the form field file has no zip file with an entry GROUP/DATA_ID";
                (failure(EMPTY, malformed(why)), Some(it))
            }
            Ok(it) if request.call.version() == ApiVersion::V1 => {
                ((200, "import success".to_owned()), Some(it))
            }
            Ok(it) => ((0, "success".to_owned()), Some(it)),
        };
        Self::import_response(result, outcome).await
    }

    /// Counts a failure that Nacos reports with status 200, and returns its code and message.
    pub(super) fn failure(
        &self,
        request: &RoutedRequest<'_>,
        code: u32,
        refusal: &Refusal,
    ) -> (u32, String) {
        self.auth.refuse(Protocol::NacosHttp, request.caller.peer, refusal);
        (code, redact_echo(&refusal.message))
    }

    pub(super) async fn import_response(
        (code, message): (u32, String),
        outcome: Option<ImportOutcome>,
    ) -> Result<HttpResponse, Refusal> {
        // The report can name every entry of a full store.
        let body = off_core(move || report::encode(code, &message, outcome));
        Ok(reply::typed(reply::JSON, body.await?))
    }
}

/// The parameter `ids`, which has commas or is repeated.
pub(super) fn ids(request: &RoutedRequest<'_>) -> Result<BTreeSet<u64>, Refusal> {
    let ids = request.form.values("ids").flat_map(|it| it.split(','));
    let ids = ids.filter(|it| !matches!(it.trim(), "" | "None"));
    ids.map(|it| number("ids", it)).collect::<Result<_, _>>().map_err(malformed)
}

pub(super) fn policy(request: &RoutedRequest<'_>) -> Result<ImportAction, Refusal> {
    match &*request.form.value("policy").unwrap_or("abort").to_ascii_lowercase() {
        "abort" => Ok(ImportAction::Abort),
        "skip" => Ok(ImportAction::Skip),
        "overwrite" => Ok(ImportAction::Overwrite),
        _ => Err(malformed("parameter policy must be ABORT, SKIP or OVERWRITE")),
    }
}

/// Refuses what cannot be the name of one namespace.
pub(super) fn checked(namespace: &str) -> Result<&str, Refusal> {
    ConfigKey::new(namespace, "any", "any")?;
    Ok(namespace)
}

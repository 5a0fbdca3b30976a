//! Reads the stored content of a version that an encryption plugin of Nacos has decrypted. Only the paths for SDKs return it.

use rollcall_core::migration;
use serde_json::{Value, json};
use ureq::http::Uri;

use super::NacosSource;
use super::grpc::GrpcReader;
use super::transport::OUTSIDE_BETA;
use crate::response::nacos::EntryVersion;
use crate::routes::{NacosRoute, SourceApi};
use crate::{Fallible, StatusError};

/// Takes no tag, and exists since Nacos 3.
const CLIENT_PATH: &str = "v3/client/cs/config";
/// What SDKs add to the port of their server address.
const GRPC_PORT_OFFSET: u16 = 1_000;

/// The content of `version` as Nacos stores it. `pairs` names its entry.
pub(crate) fn stored_content(
    source: &NacosSource,
    pairs: &[(&str, &str)],
    version: &EntryVersion,
) -> Fallible<String> {
    if version.encrypted_data_key.is_empty()
        || !migration::is_decrypted(&version.content, &version.md5)
    {
        return Ok(version.content.clone());
    }
    // The response may come from a cache that lags, or have another version.
    let matching = |response: &Value| {
        let content = response["content"].as_str();
        content.filter(|it| !migration::is_decrypted(it, &version.md5)).map(str::to_owned)
    };
    if version.beta_ips.is_empty() && version.gray_tag.is_empty() && source.major_version()? >= 3 {
        let target =
            format!("{CLIENT_PATH}?{}", NacosRoute::Entry.parameters(SourceApi::V3, pairs));
        let response = source.transport.get_outside_beta(&target)?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if let Some(content) = matching(&body["data"]) {
            return Ok(content);
        }
    }
    let content = query(source, pairs, version).and_then(|response| {
        matching(&response).ok_or_else(|| match response["errorCode"].as_u64() {
            Some(code @ 1..) => format!("error code {code}"),
            _ => "it has another MD5; retry".to_owned(),
        })
    });
    content.map_err(|why| {
        StatusError::Refused(format!(
            "Nacos decrypts it, and its gRPC port has not returned the ciphertext: {why}"
        ))
    })
}

fn query(
    source: &NacosSource,
    pairs: &[(&str, &str)],
    version: &EntryVersion,
) -> Result<Value, String> {
    let address = grpc_address(source.url()).ok_or("use an http URL with the clients' port")?;
    let client_ip = version.beta_ips.split(',').map(str::trim).find(|it| !it.is_empty());
    let mut request = Value::from_iter(pairs.iter().copied());
    if !version.gray_tag.is_empty() {
        request["tag"] = json!(&*version.gray_tag);
    }
    let reader = GrpcReader::connect(
        &address,
        client_ip.unwrap_or(OUTSIDE_BETA.1),
        source.transport.token(),
    );
    reader.and_then(|it| it.query(&request)).map_err(|error| format!("{address}: {error}"))
}

/// `None` for `https`, because the token must not travel in the clear then.
fn grpc_address(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok().filter(|it: &Uri| it.scheme_str() == Some("http"))?;
    Some(format!("{}:{}", uri.host()?, uri.port_u16()?.checked_add(GRPC_PORT_OFFSET)?))
}

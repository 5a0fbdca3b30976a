//! Makes JSON responses readable for `Invoke-RestMethod`, whose property names ignore case.

use hyper::HeaderMap;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, USER_AGENT};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::encoding::json_keys::KeyRenamer;

use super::reply;

/// Whether PowerShell sent the request.
#[inline]
pub fn is_from_powershell(headers: &HeaderMap) -> bool {
    headers.get(USER_AGENT).is_some_and(is_powershell_agent)
}

/// PowerShell's agent starts like that of a browser, and ends with its own product.
#[inline]
pub(super) fn is_powershell_agent(agent: &HeaderValue) -> bool {
    let rest = agent.as_bytes().strip_prefix(b"Mozilla/");
    let product = rest.and_then(|it| it.rsplit(|&byte| byte == b' ').next());
    product
        .is_some_and(|it| it.starts_with(b"PowerShell/") || it.starts_with(b"WindowsPowerShell/"))
}

/// Renames the keys that PowerShell would fail on. The content of a config entry is not sent as JSON,
/// and only `/v1` lists are compressed, whose keys are fixed.
pub fn with_readable_keys(response: HttpResponse) -> HttpResponse {
    let headers = response.headers();
    let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    if !kind.starts_with(reply::JSON.as_bytes()) || headers.contains_key(CONTENT_ENCODING) {
        return response;
    }
    let mut renamer = KeyRenamer::default();
    response.map(|body| body.map_pieces(move |piece| renamer.rewrite(piece).into()))
}

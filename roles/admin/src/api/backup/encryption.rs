//! The backups of a node that encrypts its data directory.

use http_body_util::BodyExt;
use rollcall_base::admin_api::backup::{BackupKey, BackupSummary};
use rollcall_base::audit::Event;
use rollcall_base::encrypted_file::{EncryptedFile, FileSealer};
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::encryption::{EncryptionKey, KeyHeader, KeyUse};
use rollcall_io::http::{HttpBody, HttpResponse};
use rollcall_protocol::message;

use crate::api::ApiCall;
use crate::node::AdminNode;

/// Encrypts a backup while it is sent, if the node has a key.
pub(super) async fn seal(
    node: &dyn AdminNode,
    response: HttpResponse,
    summary: BackupSummary,
) -> Result<HttpResponse, ApiError> {
    let Some((header, cipher)) = node.facts().keys.new_file(KeyUse::Backup) else {
        return Ok(response);
    };
    let (head, mut body) = response.into_parts();
    let sealed = HttpBody::produced(move |mut sink| async move {
        let (mut sealer, start) = FileSealer::start(header, cipher, summary);
        sink.send(start.into()).await;
        while let Some(frame) = body.frame().await {
            sink.send(sealer.chunk(frame?.into_data().unwrap_or_default().into()).into()).await;
        }
        sink.send(sealer.finish().into()).await;
        Ok(())
    });
    Ok(HttpResponse::from_parts(head, sealed.await?))
}

/// The plain text of a request's body, if that is an encrypted backup.
pub(super) fn open(call: &ApiCall) -> Result<Option<Vec<u8>>, ApiError> {
    let Some(file) = EncryptedFile::<BackupSummary>::parse(&call.request.body) else {
        return Ok(None);
    };
    let key = file_key(
        &*call.node,
        &file.header().map_err(|why| ApiError::Body {
            why: message!("backup_undecryptable", "{why}", why),
        })?,
    )?;
    file.open(&key)
        .map(Some)
        .map_err(|why| ApiError::Body { why: message!("backup_undecryptable", "{why}", why) })
}

/// `POST /api/operators/key?header=`: the key of one backup, which opens no other.
pub async fn show_key(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let header = KeyHeader::parse(call.params.required("header")?.as_bytes());
    let why = message!("backup_key_field", "must be the field key of an encrypted backup");
    let header = header.ok_or(ApiError::Parameter { name: "header", why })?;
    call.configs.disclose(
        Event::Reveal,
        format_args!("the key of a backup, encrypted with {}", header.key),
    );
    Ok(reply::json(&BackupKey { key: file_key(node, &header)?.to_hex() }))
}

fn file_key(node: &dyn AdminNode, header: &KeyHeader) -> Result<EncryptionKey, ApiError> {
    node.facts().keys.of_file(header, KeyUse::Backup).map_err(|_| ApiError::Conflict {
        why: message!("backup_key_unknown", "the backup is encrypted with the key {key}, which this node does not have; pass its file to `rollcall restore --key-file`", key = header.key.to_string()),
    })
}

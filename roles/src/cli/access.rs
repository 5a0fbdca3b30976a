//! The `rollcall access` commands that change keys. A secret is read from a file,
//! so that it appears in no process list.

mod users;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use rollcall_base::admin_api::access::{AcceptedTokens, KeyDescription, KeyPreview};
use rollcall_base::http::time::utc;
use rollcall_base::output::Output;
use rollcall_protocol::encoding::saved_text;
use serde_json::json;

use crate::cli::admin_commands::escaped;
use crate::cli::args::{ChangeArgs, KeyPermissions, PeriodEnd};
use crate::cli::client::CommandClient;
use crate::cli::error::Error;

/// More than any password or signing key, so the node refuses what is cut off here.
const SECRET_FILE_BYTES_MAX: u64 = 64 << 10;

impl CommandClient {
    /// Adds or changes an access key, with the password in a file or with a generated secret.
    pub fn add_key(
        &self,
        name: &str,
        permissions: &KeyPermissions,
        file: Option<&Path>,
        change: &ChangeArgs,
    ) -> Result<Output, Error> {
        let body = file.map(password_body).transpose()?.unwrap_or_default();
        let (anyway, permissions) = (change.anyway, permission_query(permissions));
        let query = format!("name={}{permissions}&anyway={anyway}", escaped(name));
        if change.dry_run {
            return self.preview_key(&format!("/api/access/add/preview?{query}"), &body);
        }
        let data = self.post_for_data(&format!("/api/access/add?{query}"), &body)?;
        if file.is_some() {
            return Ok(Output::lines(key_lines(name, None)));
        }
        let added: KeyDescription = self.data(data)?;
        if added.secret_key.is_none() && !added.credentials.is_some_and(|it| it.has_password) {
            return Err(self.unexpected("missing field `secretKey`").into());
        }
        Ok(Output::lines(key_lines(name, added.secret_key)))
    }

    /// Revokes an access key.
    pub fn remove_key(&self, name: &str, change: &ChangeArgs) -> Result<Output, Error> {
        let query = format!("name={}&anyway={}", escaped(name), change.anyway);
        if change.dry_run {
            return self.preview_key(&format!("/api/access/remove/preview?{query}"), "");
        }
        self.post_for_data(&format!("/api/access/remove?{query}"), "")?;
        Ok(Output::line(format!("Removed access key {name}")))
    }

    fn preview_key(&self, path: &str, body: &str) -> Result<Output, Error> {
        let preview: KeyPreview = self.data(self.post_for_data(path, body)?)?;
        let summary = match preview.cut_offs.is_empty() {
            true => "Dry run: no connected client would be cut off; nothing was changed",
            false => "Dry run: nothing was changed",
        };
        Ok(Output::lines(
            preview.cut_offs.into_iter().map(String::from).chain([summary.to_owned()]),
        ))
    }

    /// Gives a key another secret, or the password in a file.
    pub fn rotate_key(
        &self,
        name: &str,
        overlap: PeriodEnd,
        file: Option<&Path>,
        is_dry_run: bool,
    ) -> Result<Output, Error> {
        let body = file.map(password_body).transpose()?.unwrap_or_default();
        let query = format!("name={}&{}", escaped(name), overlap.parameter());
        if is_dry_run {
            return self.preview_key(&format!("/api/access/rotate/preview?{query}"), &body);
        }
        let path = format!("/api/access/rotate?{query}");
        let rotated: KeyDescription = self.data(self.post_for_data(&path, &body)?)?;
        let overlap = match rotated.credentials.and_then(|it| it.overlap_until_ms) {
            Some(ms) => format!("overlap     until {}", utc(ms)),
            None => "overlap     none".to_owned(),
        };
        let [name, secret] = key_lines(name, rotated.secret_key);
        Ok(Output::lines([name, overlap, secret]))
    }

    /// Makes all nodes accept the tokens that Nacos signed with the key in a file.
    pub fn accept_nacos_tokens(&self, file: &Path, until: PeriodEnd) -> Result<Output, Error> {
        let path = format!("/api/access/nacos-tokens/accept?{}", until.parameter());
        let body = json!({ "secretKey": read_secret(file)? }).to_string();
        let accepted: AcceptedTokens = self.data(self.post_for_data(&path, &body)?)?;
        Ok(Output::line(format!(
            "Nacos tokens of imported users are accepted until {}",
            utc(accepted.until_ms)
        )))
    }

    /// Removes the signing key of Nacos.
    pub fn refuse_nacos_tokens(&self, is_dry_run: bool) -> Result<Output, Error> {
        if is_dry_run {
            return self.preview_key("/api/access/nacos-tokens/refuse/preview", "");
        }
        self.post_for_data("/api/access/nacos-tokens/refuse", "")?;
        Ok(Output::line("Nacos tokens are refused"))
    }
}

/// The parameters for the permissions that were given, each after a `&`.
fn permission_query(permissions: &KeyPermissions) -> String {
    let parameters = [
        ("publish", permissions.publish.as_deref()),
        ("subscribe", permissions.subscribe.as_deref()),
        ("readConfig", permissions.read_config.as_deref()),
        ("writeConfig", permissions.write_config.as_deref()),
        ("proposeConfig", permissions.propose_config.as_deref()),
        ("may", permissions.may.map(|it| it.as_str())),
    ];
    let given = parameters.into_iter();
    given.filter_map(|(name, value)| Some(format!("&{name}={}", escaped(value?)))).collect()
}

/// Describes a key. One without a secret has a password.
fn key_lines(name: &str, secret: Option<String>) -> [String; 2] {
    let secret =
        secret.map_or_else(|| "password    set".to_owned(), |it| format!("secret key  {it}"));
    [format!("access key  {name}"), secret]
}

/// A JSON object with the password in a file.
fn password_body(path: &Path) -> Result<String, Error> {
    Ok(json!({ "password": read_secret(path)? }).to_string())
}

/// The text of a file, or of standard input for `-`, without its line end.
fn read_secret(path: &Path) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().take(SECRET_FILE_BYTES_MAX).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|it| it.take(SECRET_FILE_BYTES_MAX).read_to_end(&mut bytes))
    };
    read.map_err(|error| Error::input(format!("cannot read {}: {error}", path.display())))?;
    let text = saved_text::decode(bytes)
        .map_err(|why| Error::input(format!("{} {why}", path.display())))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

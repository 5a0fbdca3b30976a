//! Reads the name and the password of the first user from `[access]`.

use std::path::PathBuf;

use rollcall_core::limits;
use rollcall_meta_core::auth::ANONYMOUS;
use serde::Serialize;

use super::masked::MaskedString;
use super::password_text::check_password;
use super::secret::{Source, source};
use super::settings::{RawSettings, read_text};

/// The administrator of Nacos.
const DEFAULT_NAME: &str = "nacos";

/// The user that a node creates if nobody can log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FirstUser {
    /// The name of its access key.
    #[serde(rename = "first_user")]
    pub name: String,
    /// The password, from the setting or its file.
    #[serde(rename = "first_password")]
    pub password: MaskedString,
    #[serde(rename = "first_password_file", skip_serializing_if = "Option::is_none")]
    file: Option<PathBuf>,
}

impl FirstUser {
    pub(super) fn read(settings: &mut RawSettings) -> Option<Self> {
        let name = read_name(settings);
        let source = source(settings, "access", ["first_password", "first_password_file"]);
        // A command does not need the password, and its user may not be allowed to read it.
        if settings.is_for_command {
            return None;
        }
        if name.is_some() && source.is_none() {
            let problem = "[access] first_user needs first_password or first_password_file";
            settings.conflict(problem.to_owned());
        }
        // An error stops the node. Returning a user anyway avoids a second error about `open`.
        let (password, file) = read_password(source?, settings);
        let name = name.unwrap_or_else(|| DEFAULT_NAME.to_owned());
        Some(Self { name, password: MaskedString::new(password), file })
    }
}

/// The name must work in `NAME:PASSWORD`, with which the console and commands sign in.
fn read_name(settings: &mut RawSettings) -> Option<String> {
    let (origin, name) = settings.text("access", "first_user")?;
    let limit = limits::NAME_BYTES_MAX;
    let is_plain = name.bytes().all(|it| it.is_ascii_graphic() && it != b':');
    if is_plain && (1..=limit).contains(&name.len()) && name != ANONYMOUS {
        return Some(name);
    }
    // What follows a colon is probably the password.
    let problem = format!(
        "must have 1 to {limit} visible ASCII characters, no colon, and not be {ANONYMOUS}"
    );
    settings.reject_secret(origin, &problem);
    None
}

fn read_password(source: Source, settings: &mut RawSettings) -> (String, Option<PathBuf>) {
    match source {
        Source::Value(origin, text) => {
            if text == "***" {
                settings.reject_secret(
                    origin,
                    "is the mask that check-config prints; set the password",
                );
            } else if let Err(why) = check_password(&text) {
                settings.reject_secret(origin, &why);
            }
            (text, None)
        }
        Source::File(origin, path) => {
            let text = read_text(&path).map_err(|error| format!("cannot be read: {error}"));
            let password = text.and_then(|text| {
                let line = text.trim_end_matches(['\r', '\n']);
                check_password(line).map(|()| line.to_owned()).map_err(String::from)
            });
            let reject =
                |why: String| settings.reject_text(origin, path.display().to_string(), &why);
            (password.map_err(reject).unwrap_or_default(), Some(path))
        }
    }
}

//! The `rollcall access` commands for users and roles.

use rollcall_base::admin_api::access::RoleDescription;
use rollcall_base::output::{Output, warn};

use super::{password_body, permission_query};
use crate::cli::admin_commands::escaped;
use crate::cli::args::{ChangeArgs, UserCommand};
use crate::cli::client::CommandClient;
use crate::cli::error::Error;

impl CommandClient {
    /// All roles, as JSON.
    pub fn roles(&self) -> Result<Output, Error> {
        let json = self.request("GET", "/api/access/roles", "")?;
        if self.parse::<Vec<RoleDescription>>(&json)?.is_empty() {
            warn("there are no roles");
        }
        Ok(Output::json(&json))
    }

    /// Changes a user or a role, or names the clients that this would cut off.
    pub fn change_users(&self, command: &UserCommand) -> Result<Output, Error> {
        let body = match command {
            UserCommand::AddUser { password_file, .. }
            | UserCommand::ResetPassword { password_file, .. } => password_body(password_file)?,
            _ => String::new(),
        };
        let (request, result) = describe(command);
        let ChangeArgs { dry_run, anyway, .. } = command.options();
        let path = format!("/api/access/{request}&dryRun={dry_run}&anyway={anyway}");
        if *dry_run {
            return self.preview_key(&path, &body);
        }
        self.post_for_data(&path, &body)?;
        Ok(Output::line(result))
    }
}

/// A command's path below `/api/access`, and the line that reports its success.
fn describe(command: &UserCommand) -> (String, String) {
    let repeated = |parameter: &str, values: &[String]| -> String {
        Vec::from_iter(values.iter().map(|it| format!("&{parameter}={}", escaped(it)))).concat()
    };
    match command {
        UserCommand::AddUser { name, role_names, .. } => (
            format!("users/add?name={}{}", escaped(name), repeated("role", role_names)),
            format!("Created user {name}"),
        ),
        UserCommand::ResetPassword { name, .. } => (
            format!("users/password?name={}", escaped(name)),
            format!("Replaced the password of user {name}"),
        ),
        UserCommand::RemoveUser { name, .. } => {
            (format!("users/remove?name={}", escaped(name)), format!("Removed user {name}"))
        }
        UserCommand::AddRole { name, nacos_permissions, permissions, .. } => {
            let query = permission_query(permissions) + &repeated("permission", nacos_permissions);
            (format!("roles/add?name={}{query}", escaped(name)), format!("Stored role {name}"))
        }
        UserCommand::RemoveRole { name, .. } => {
            (format!("roles/remove?name={}", escaped(name)), format!("Removed role {name}"))
        }
        UserCommand::Bind { user, role, .. } => (
            format!("roles/bind?user={}&role={}", escaped(user), escaped(role)),
            format!("User {user} has the role {role}"),
        ),
        UserCommand::Unbind { user, role, .. } => (
            format!("roles/unbind?user={}&role={}", escaped(user), escaped(role)),
            format!("User {user} does not have the role {role}"),
        ),
    }
}

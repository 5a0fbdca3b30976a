//! Recognizes the environment variables of the Nacos image, which remain when that image is replaced.
//!
//! A node obeys none of them. It names each with its equivalent, but never its value, which may be secret.

use rollcall_protocol::encoding::saved_text::{trim, unquote};

use super::misspelled::is_service_link;

/// How to get what the variables in `LOGIN_SWITCHES` ask for.
const LOGIN_ADVICE: &str = "to require logins, set ROLLCALL__ACCESS__FIRST_PASSWORD or ROLLCALL__ACCESS__FIRST_PASSWORD_FILE";
/// Spring also reads each property of Nacos from the variable with its name.
const LOGIN_SWITCHES: &str = "NACOS_AUTH_ENABLE NACOS_AUTH_ENABLED NACOS_AUTH_ADMIN_ENABLE NACOS_AUTH_CONSOLE_ENABLE \
    NACOS_CORE_AUTH_ENABLED NACOS_CORE_AUTH_ADMIN_ENABLED NACOS_CORE_AUTH_CONSOLE_ENABLED";

/// Names, or prefixes that end in `*`, with their advice. The first match applies.
#[rustfmt::skip]
const EQUIVALENTS: &[(&str, &str)] = &[
    (LOGIN_SWITCHES, LOGIN_ADVICE),
    ("NACOS_AUTH_TOKEN NACOS_CORE_AUTH_PLUGIN_NACOS_TOKEN_SECRET_KEY",
        "a single node generates its signing key, and a cluster derives it from ROLLCALL__CLUSTER__SECRET"),
    ("NACOS_AUTH_TOKEN_EXPIRE_SECONDS", "a login token is valid for five hours"),
    ("NACOS_AUTH_IDENTITY_* NACOS_CORE_AUTH_SERVER_IDENTITY_*",
        "nodes authenticate each other with ROLLCALL__CLUSTER__SECRET"),
    ("NACOS_AUTH_* NACOS_CORE_AUTH_* NACOS_SECURITY_*",
        "users and permissions are access keys; see `rollcall access --help`"),
    ("MODE NACOS_SERVERS MEMBER_LIST NACOS_MEMBER_LIST NACOS_REPLICAS",
        "a node is standalone unless ROLLCALL__CLUSTER__META lists the nodes of a cluster"),
    ("PREFER_HOST_MODE NACOS_SERVER_IP PREFERRED_NETWORKS IGNORED_INTERFACES USE_ONLY_SITE_INTERFACES NACOS_INETUTILS_*",
        "the address of a node in a cluster is ROLLCALL__CLUSTER__ADVERTISE"),
    ("NACOS_APPLICATION_PORT NACOS_SERVER_PORT NACOS_SERVER_MAIN_PORT",
        "set ROLLCALL__NACOS__HTTP to an address with that port, and ROLLCALL__NACOS__GRPC to that port plus 1000"),
    ("SERVER_SERVLET_CONTEXTPATH", "set ROLLCALL__NACOS__CONTEXT_PATH"),
    ("NACOS_CONSOLE_* NACOS_DEPLOYMENT_TYPE",
        "every node serves the console at /console of ROLLCALL__SESSION__HTTP, by default on port 9603"),
    ("SPRING_DATASOURCE_PLATFORM SPRING_SQL_INIT_PLATFORM EMBEDDED_STORAGE MYSQL_SERVICE_* MYSQL_MASTER_SERVICE_* \
      MYSQL_SLAVE_SERVICE_* MYSQL_DATABASE_NUM DB_POOL_CONNECTION_TIMEOUT",
        "a node uses no database, only ROLLCALL__NODE__DATA_DIR; load a SQL dump with `rollcall config import`"),
    ("JVM_XMS JVM_XMX JVM_XMN JVM_MS JVM_MMS JAVA_OPT JAVA_OPT_EXT",
        "a node has no JVM, and derives its memory budget from the container's limit"),
    ("FUNCTION_MODE", "a node serves both services and config entries; ROLLCALL__NACOS__CONFIG_API=false refuses config changes"),
    ("NACOS_CORE_PARAM_CHECK_ENABLED", "set ROLLCALL__NACOS__CHECK_NAMES"),
    ("TOMCAT_ACCESSLOG_ENABLED", "ROLLCALL__NACOS__TRACED logs the requests of chosen clients"),
    ("NACOS_DEBUG", "for a detailed log, set ROLLCALL__LOG__FILTER=debug"),
    ("TIME_ZONE", "the log is in UTC"),
    ("NACOS_EXT_PLUGIN_DIRS NACOS_AI_* NACOS_CORE_*", "it has no equivalent"),
];

/// The variables of the Nacos image in a node's environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NacosImageVariables {
    /// One line for each variable.
    pub notices: Vec<String>,
    /// A variable that would make Nacos require logins.
    pub login_switch: Option<String>,
}

impl NacosImageVariables {
    pub(super) fn find(environment: &[(String, String)]) -> Self {
        let mut found = Self::default();
        for (variable, value) in environment {
            let name = variable.to_ascii_uppercase().replace(['.', '-'], "_");
            let value = unquote(trim(value)).to_ascii_lowercase();
            let entry = EQUIVALENTS.iter().find(|(names, _)| is_among(&name, names));
            let Some((_, advice)) = entry.filter(|_| !is_unrelated(&name, &value, environment))
            else {
                continue;
            };
            found
                .notices
                .push(format!("the variable {variable} of the Nacos image is ignored: {advice}"));
            if asks_for_logins(&name, &value) {
                found.login_switch.get_or_insert_with(|| variable.clone());
            }
        }
        found.notices.sort();
        found
    }
}

fn is_among(name: &str, names: &str) -> bool {
    let mut names = names.split_whitespace();
    names.any(|it| it.strip_suffix('*').map_or(it == name, |prefix| name.starts_with(prefix)))
}

/// Whether a variable only shares its name with one of the image. Kubernetes defines both
/// `MYSQL_SERVICE_HOST` and `MYSQL_PORT=tcp://…` for a Service named `mysql`.
fn is_unrelated(name: &str, value: &str, environment: &[(String, String)]) -> bool {
    if name == "MODE" {
        return !["standalone", "cluster"].contains(&value);
    }
    let is_of_service = |(variable, value): &(String, String)| {
        value.contains("://")
            && variable.strip_suffix("PORT").is_some_and(|it| name.starts_with(it))
    };
    is_service_link(&name.to_ascii_lowercase(), value) && environment.iter().any(is_of_service)
}

fn asks_for_logins(name: &str, value: &str) -> bool {
    is_among(name, LOGIN_SWITCHES) && ["true", "on", "yes", "1"].contains(&value)
        || value.contains("nacos.core.auth.enabled=true")
}

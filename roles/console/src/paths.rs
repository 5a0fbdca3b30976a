//! The console's paths for instances, config entries, users and roles.

/// The page of one instance. A POST changes its override.
pub const INSTANCE: &str = "/console/instance";
/// The page that confirms taking an instance offline.
pub const OFFLINE: &str = "/console/instance/offline";
/// A POST lifts the override.
pub const LIFT: &str = "/console/instance/lift";
pub const CONFIGS: &str = "/console/configs";
/// The form for an import. A POST stores its files.
pub const CONFIGS_IMPORT: &str = "/console/configs/import";
pub const CONFIGS_IMPORT_PREVIEW: &str = "/console/configs/import/preview";
/// A POST stores the copies.
pub const CONFIGS_COPY: &str = "/console/configs/copy";
pub const CONFIGS_COPY_PREVIEW: &str = "/console/configs/copy/preview";
/// A POST deletes the previewed entries.
pub const CONFIGS_DELETE: &str = "/console/configs/delete";
pub const CONFIGS_DELETE_PREVIEW: &str = "/console/configs/delete/preview";
/// The page that describes an export, and links to its download.
pub const CONFIGS_EXPORT: &str = "/console/configs/export";
pub const CONFIGS_DOWNLOAD: &str = "/console/configs/download";
/// The list of namespaces. A POST creates one.
pub const NAMESPACES: &str = "/console/namespaces";
/// The form for the name of a namespace. A POST saves it.
pub const NAMESPACE: &str = "/console/namespace";
/// The page that confirms a deletion. A POST performs it.
pub const NAMESPACE_DELETE: &str = "/console/namespace/delete";
pub const CONFIG: &str = "/console/config";
/// The form for an entry. A POST saves it.
pub const CONFIG_EDIT: &str = "/console/config/edit";
/// The page that confirms a deletion. A POST performs it.
pub const CONFIG_DELETE: &str = "/console/config/delete";
/// A POST of the form shows what saving it would change.
pub const CONFIG_REVIEW: &str = "/console/config/review";
pub const CONFIG_HISTORY: &str = "/console/config/history";
pub const CONFIG_VERSION: &str = "/console/config/version";
/// The page that confirms a rollback. A POST performs it.
pub const CONFIG_ROLLBACK: &str = "/console/config/rollback";
pub const CONFIG_PURGE: &str = "/console/config/purge";
pub const CONFIG_LISTENERS: &str = "/console/config/listeners";
pub const CONFIG_GRAY: &str = "/console/config/gray";
pub const CONFIG_GRAY_WIDEN: &str = "/console/config/gray/widen";
/// The confirmation page, and the target of its form.
pub const CONFIG_GRAY_PROMOTE: &str = "/console/config/gray/promote";
/// The confirmation page, and the target of its form.
pub const CONFIG_GRAY_STOP: &str = "/console/config/gray/stop";
pub const CONFIGS_AI: &str = "/console/configs/ai";
pub const CONFIGS_DRAFTS: &str = "/console/configs/drafts";
pub const CONFIG_DRAFT: &str = "/console/config/draft";
/// A POST of the editor's form shows what its draft would change.
pub const CONFIG_DRAFT_REVIEW: &str = "/console/config/draft/review";
pub const CONFIG_DRAFT_PROPOSE: &str = "/console/config/draft/propose";
pub const CONFIG_DRAFT_APPROVE: &str = "/console/config/draft/approve";
pub const CONFIG_DRAFT_REJECT: &str = "/console/config/draft/reject";
pub const CONFIG_DRAFT_WITHDRAW: &str = "/console/config/draft/withdraw";
pub const USERS: &str = "/console/users";
pub const USER: &str = "/console/user";
pub const ROLES: &str = "/console/roles";
pub const ROLE: &str = "/console/role";
/// The form for the user's own password. A POST changes it.
pub const PASSWORD: &str = "/console/password";

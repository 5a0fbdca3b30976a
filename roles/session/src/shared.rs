//! The parts that the Nacos, `/v1` and DNS front ends of one core share.
//!
//! The control executor is not among them: a request reaches it only through a part that checks its caller.

use std::rc::Rc;
use std::sync::Arc;

use rollcall_cluster::admission::connections::Admission;

use crate::admission::SharedAdmission;
use crate::auth::ClientAuth;
use crate::cluster_queries::ClusterQueries;
use crate::config_store::ClientConfigs;
use crate::fuzzy_watch::WatchDriver;
use crate::gateway::Gateway;
use crate::instances::ClientInstances;
use crate::logins::ConnectionLogins;

/// Everything that a front end maps its requests onto.
#[derive(Clone)]
pub struct SharedParts {
    /// Authenticates and authorizes.
    pub auth: Rc<ClientAuth>,
    /// Decides when the requests of all protocols start.
    pub requests: SharedAdmission,
    /// The connection limits, shared with the Bolt listeners.
    pub(crate) admission: Arc<Admission>,
    pub(crate) gateway: Rc<Gateway>,
    pub(crate) logins: Rc<ConnectionLogins>,
    pub(crate) configs: Rc<ClientConfigs>,
    pub(crate) watchers: Rc<WatchDriver>,
    pub(crate) instances: Rc<ClientInstances>,
    pub(crate) queries: Rc<ClusterQueries>,
}

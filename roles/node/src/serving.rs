//! The life of the control executor: it joins the cluster, serves HTTP, lets the data cores accept
//! clients, and stops at a signal.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_admin::operations::access::temporary_key;
use rollcall_admin::{self as admin, Role};
use rollcall_admin_server::AdminServer;
use rollcall_base::config::Config;
use rollcall_base::config_store::feed::ConfigStoreFeed;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::is_v1_path;
use rollcall_base::messages::MeshMessage;
use rollcall_base::tls::NodeTls;
use rollcall_io::executor::mesh::Mesh;
use rollcall_io::executor::{RunningCore, Wakeup, rt, signal};
use rollcall_io::http::{HandoffChannel, HttpListener, HttpServer};
use rollcall_meta_core::MetaState;
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_raft::store::SettingsStore;

use crate::admin_settings::AdminSettings;
use crate::control::{self, Control};
use crate::core_client::CoreClient;
use crate::cores::StartGate;
use crate::error::StartError;
use crate::membership::{self, ClusterSetup};

/// How long open HTTP requests may take at shutdown.
const HTTP_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// The error for a meta node that was left out when its cluster was recovered.
const EXCLUDED_BY_RECOVERY: &str = "the cluster was recovered without this meta node (`rollcall meta recover`); restart it with an empty data directory to rejoin";

/// Everything that the control executor needs to serve.
pub(crate) struct ControlInputs {
    pub(crate) gates: StartGate,
    pub(crate) facts: rollcall_admin::NodeFacts,
    pub(crate) config: Config,
    pub(crate) bolt: Vec<SocketAddr>,
    pub(crate) other_listeners: Vec<(&'static str, SocketAddr)>,
    /// The addresses of all listeners.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) http: Vec<(Role, Vec<HttpListener>)>,
    /// Hands HTTP connections to the core that serves the `/v1` API, if the node serves clients.
    pub(crate) client_handoff: Option<HandoffChannel>,
    pub(crate) mesh: Mesh<MeshMessage>,
    /// `None` on a standalone node.
    pub(crate) cluster: Option<ClusterSetup>,
    pub(crate) signals: signal::Signals,
    pub(crate) store: SettingsStore,
    /// The content of the settings file.
    pub(crate) admin_state: Arc<MetaState>,
    pub(crate) tls: NodeTls,
    pub(crate) access: AccessPolicy,
    pub(crate) config_feeds: Vec<Arc<ConfigStoreFeed>>,
    pub(crate) budget: Arc<MemoryBudget>,
    pub(crate) pressure: control::PressureWatch,
}

/// Serves until a signal stops the node. Returns the Raft threads that were started meanwhile.
pub(crate) async fn serve(
    served: ControlInputs,
    mut wakeup: Wakeup,
) -> Result<Vec<RunningCore>, StartError> {
    let ControlInputs {
        gates,
        facts,
        config,
        bolt,
        other_listeners,
        addresses,
        http,
        client_handoff,
        mesh,
        cluster,
        mut signals,
        store,
        admin_state,
        tls,
        access,
        config_feeds,
        budget,
        pressure,
    } = served;
    log_listeners(bolt, other_listeners, facts.cores);
    let admin_state = Arc::unwrap_or_clone(admin_state);
    let is_import = cluster.is_some() && store.cluster().is_none();
    let standalone = is_import.then(|| admin_state.clone());
    let tls = Rc::new(tls);
    rt::spawn(Rc::clone(&tls).watch());
    let cores = Rc::new(CoreClient::new(mesh, facts.cores));
    let settings =
        AdminSettings::new(Rc::clone(&cores), config_feeds, store, admin_state, budget, &config);
    let control = Control::new(cores, settings, facts, &config, tls, addresses.into(), pressure);
    let member =
        cluster.map(|cluster| cluster.start(control.local_node(), standalone.unwrap_or_default()));
    let member = member.transpose().map_err(StartError::unavailable)?;
    if let Some(member) = &member {
        control.set_member(Rc::clone(member));
        member.read_local_log_at_start().await;
    }
    let late_logins = control::LateLoginWatch::new(access.clone());
    // The admin API is available before clients are served.
    let servers = serve_http(&config, access, &control, http, client_handoff)?;
    let can_serve = match &member {
        Some(member) => member.wait_for_table(&mut signals).await,
        None => true,
    };
    if can_serve {
        gates.open();
        rt::spawn(temporary_key::watch(Rc::clone(&control) as _));
        for center in config.cluster.data_centers.0 {
            rt::spawn(admin::configure_center(Rc::clone(&control) as _, center));
        }
        control.run(&mut wakeup, &mut signals, late_logins).await;
    }
    for server in servers {
        server.stop(HTTP_SHUTDOWN_TIMEOUT).await;
    }
    member.as_deref().map_or(Ok(Vec::new()), stop_member)
}

fn stop_member(member: &membership::ClusterMember) -> Result<Vec<RunningCore>, StartError> {
    let cores = member.stop();
    if member.is_excluded_by_recovery() {
        return Err(StartError::Unavailable(EXCLUDED_BY_RECOVERY.to_owned()));
    }
    Ok(cores)
}

fn log_listeners(bolt: Vec<SocketAddr>, other_listeners: Vec<(&str, SocketAddr)>, cores: u16) {
    for address in bolt {
        tracing::info!(target: "rollcall::node", role = "session", protocol = "bolt", %address, cores, "listening");
    }
    for (protocol, address) in other_listeners {
        tracing::info!(target: "rollcall::node", role = "session", protocol, %address, "listening");
    }
}

fn serve_http(
    config: &Config,
    access: AccessPolicy,
    control: &Rc<Control>,
    http: Vec<(Role, Vec<HttpListener>)>,
    mut client_handoff: Option<HandoffChannel>,
) -> Result<Vec<HttpServer>, StartError> {
    let admin = AdminServer::new(control.clone(), access);
    rt::spawn(admin.record_history());
    let mut servers = Vec::with_capacity(http.len());
    for (role, listeners) in http {
        let client_handoff = client_handoff.take_if(|_| role == Role::Session);
        let server = admin
            .serve(role, listeners, client_handoff, is_v1_path)
            .map_err(StartError::unavailable)?;
        for address in server.addresses() {
            tracing::info!(target: "rollcall::node", role = role.as_str(), protocol = "http", %address, "listening");
        }
        if let (Role::Session, Some(address)) = (role, server.addresses().next()) {
            let url =
                rollcall_console::url(address, config.node.advertise.as_ref(), config.tls.http);
            tracing::info!(target: "rollcall::node", %url, "web console available");
        }
        servers.push(server);
    }
    Ok(servers)
}

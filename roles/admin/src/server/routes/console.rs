//! The console's routes, which are the same on all ports. Its changes use the handlers of the admin
//! API.

use hyper::Method;
use rollcall_base::http::reply::Produces;
use rollcall_core::meta::Switch;
use rollcall_io::http::Urgency;

use super::{Route, change, get, vital};
use crate::endpoint::{
    AdminChange, ConfigAction, ConfigPage, ConsoleAction, ConsoleAsset, ConsolePage, Endpoint,
    OverrideAction, PersistentChange, console_path,
};

const fn page(path: &'static str, page: ConsolePage) -> Route {
    get(path, Produces::Anything, Endpoint::Console(page))
}

/// A page that needs no credentials and is served under overload, because signing in depends on it.
const fn open(path: &'static str, page: ConsolePage) -> Route {
    vital(path, Produces::Anything, Endpoint::Console(page))
}

const fn form(path: &'static str, endpoint: Endpoint) -> Route {
    Route {
        method: Method::POST,
        path,
        produces: Produces::Anything,
        urgency: Urgency::Vital,
        endpoint,
    }
}

const fn submit(path: &'static str, what: AdminChange) -> Route {
    let mut route = change(Method::POST, path, what);
    route.produces = Produces::Anything;
    route
}

/// The routes of an action: GET shows the confirmation page, and POST performs it.
const fn action_routes(action: ConsoleAction, what: AdminChange) -> [Route; 2] {
    [page(action.path(), ConsolePage::Confirm(action)), submit(action.path(), what)]
}

pub(super) static PAGES: &[Route] = &[
    vital("/", Produces::Anything, Endpoint::Root),
    page("/console", ConsolePage::Overview),
    page("/console/services", ConsolePage::Services),
    page("/console/service", ConsolePage::Service),
    page(console_path::INSTANCE, ConsolePage::Instance),
    page(console_path::OFFLINE, ConsolePage::InstanceOffline),
    submit(console_path::INSTANCE, AdminChange::Override(OverrideAction::SetFromForm)),
    submit(console_path::LIFT, AdminChange::Override(OverrideAction::Lift)),
    page(console_path::CONFIGS, ConsolePage::Config(ConfigPage::List)),
    page(console_path::CONFIG, ConsolePage::Config(ConfigPage::Show)),
    page(console_path::CONFIG_EDIT, ConsolePage::Config(ConfigPage::Edit)),
    page(console_path::CONFIG_DELETE, ConsolePage::Config(ConfigPage::Delete)),
    submit(console_path::CONFIG_EDIT, AdminChange::Config(ConfigAction::SetFromForm)),
    submit(console_path::CONFIG_DELETE, AdminChange::Config(ConfigAction::DeleteFromForm)),
    page(console_path::CONFIG_HISTORY, ConsolePage::Config(ConfigPage::History)),
    page(console_path::CONFIG_VERSION, ConsolePage::Config(ConfigPage::Version)),
    page(console_path::CONFIG_LISTENERS, ConsolePage::Config(ConfigPage::Listeners)),
    page(console_path::CONFIG_ROLLBACK, ConsolePage::Config(ConfigPage::Rollback)),
    submit(console_path::CONFIG_ROLLBACK, AdminChange::Config(ConfigAction::RollbackFromForm)),
    Route {
        method: Method::POST,
        path: console_path::CONFIG_REVIEW,
        produces: Produces::Anything,
        urgency: Urgency::Ordinary,
        endpoint: Endpoint::ConfigReview,
    },
    page("/console/history", ConsolePage::History),
    page("/console/connections", ConsolePage::Connections),
    page("/console/operators", ConsolePage::Operators),
    open("/console/sign-in", ConsolePage::SignIn),
    form("/console/sign-in", Endpoint::SignIn),
    form("/console/sign-out", Endpoint::SignOut),
    open("/console/style.css", ConsolePage::Asset(ConsoleAsset::Style)),
    open("/console/live.js", ConsolePage::Asset(ConsoleAsset::Script)),
    open("/console/icon.svg", ConsolePage::Asset(ConsoleAsset::Icon)),
];

pub(super) static ACTIONS: &[Route] = ACTION_PAIRS.as_flattened();

static ACTION_PAIRS: [[Route; 2]; 6] = [
    action_routes(ConsoleAction::DisableClients, AdminChange::Clients(PersistentChange::Disable)),
    action_routes(ConsoleAction::EnableClients, AdminChange::Clients(PersistentChange::Enable)),
    action_routes(ConsoleAction::StopPushing, AdminChange::SetSwitches(&[Switch::StopPush], true)),
    action_routes(
        ConsoleAction::ResumePushing,
        AdminChange::SetSwitches(&[Switch::StopPush], false),
    ),
    action_routes(ConsoleAction::PauseMoves, AdminChange::SetSwitches(&[Switch::SlotMoves], false)),
    action_routes(ConsoleAction::ResumeMoves, AdminChange::SetSwitches(&[Switch::SlotMoves], true)),
];

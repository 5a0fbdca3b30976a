//! What each kind of caller gets from every route, with the data of two teams on the node.

use std::sync::Arc;

use rollcall_admin::auth::member::Member;
use rollcall_admin::auth::route_policy::{ConfigUse, MemberRule};
use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_admin::peer_query::{HistoryQuery, ScopedQuery, ServiceScope};
use rollcall_cluster::history::HistoryFilter;
use rollcall_cluster::link::Secret;
use rollcall_console::paths;
use rollcall_core::access::{Caller, Guard, Principal, Protocol};
use rollcall_core::query::{DatumRow, RegistrationRow};
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AccessKeys, AdminRole, Pattern, Permission};
use rollcall_meta_core::config_store::{
    ConfigAuthor, ConfigCommand, ConfigCondition, ConfigVersion,
};
use rollcall_meta_core::overrides::{self, Author, Override, OverrideChange};
use rollcall_meta_core::{MetaCommand, namespaces};
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use super::*;
use crate::routes::{self, Route};

/// Every name of a team starts with that of its namespace.
const TEAMS: [&str; 2] = ["shop", "payroll"];
const ALL: &[Permission] = &Permission::ALL;

/// A caller with some permissions in one namespace. Its key has its name.
struct User {
    name: &'static str,
    role: AdminRole,
    team: &'static str,
    permissions: &'static [Permission],
}

const fn member(
    name: &'static str,
    team: &'static str,
    permissions: &'static [Permission],
) -> User {
    User { name, role: AdminRole::Nothing, team, permissions }
}

const NO_KEY: &str = "";
const MEMBER: User = member("full", "shop", ALL);
const USERS: [User; 9] = [
    member(NO_KEY, "shop", &[]),
    member("idle", "shop", &[]),
    member("neighbor", "payroll", ALL),
    member("viewer", "shop", &[Permission::Subscribe, Permission::ReadConfig]),
    member("provider", "shop", &[Permission::Publish]),
    MEMBER,
    User { role: AdminRole::Read, ..member("reader", "shop", &[]) },
    User { role: AdminRole::Operate, ..member("operator", "shop", &[]) },
    User { role: AdminRole::Administer, ..member("administrator", "shop", &[]) },
];

impl User {
    fn key(&self) -> AccessKey {
        let [publish, subscribe, read, write, propose] = Permission::ALL.map(|permission| {
            let pattern = Pattern::from(&*format!("*#@#{}", self.team));
            Vec::from_iter(self.permissions.contains(&permission).then_some(pattern))
        });
        let mut key = AccessKey::new(publish, subscribe, self.role, 1).with_config(read, write);
        key.propose_config = propose;
        key
    }

    fn may_use(&self, route: &Route) -> bool {
        let has = |permission| self.permissions.contains(&permission);
        self.role >= route.policy.required_role
            || match (route.policy.members, route.policy.configs) {
                (MemberRule::RoleOnly, _) => false,
                (MemberRule::AnyKey, _) => self.name != NO_KEY,
                (MemberRule::AnyPermission, _) => !self.permissions.is_empty(),
                (MemberRule::Services, _) => has(Permission::Publish) || has(Permission::Subscribe),
                (MemberRule::Subscribers, _) => has(Permission::Subscribe),
                (MemberRule::Publishers, _) => has(Permission::Publish),
                (MemberRule::Configs, Some(ConfigUse::Write | ConfigUse::Propose)) => {
                    has(Permission::WriteConfig)
                }
                (MemberRule::Configs, _) => has(Permission::ReadConfig),
            }
    }
}

fn root() -> Secret {
    Secret::new(b"what only the nodes know").expect("long enough")
}

fn service(team: &str) -> DataInfoId {
    DataInfoId::new(&format!("{team}-service"), team, &format!("{team}-group"))
}

fn store_key(node: &FakeNode, name: &str, key: &AccessKey) {
    let put =
        MetaCommand::Put { data_info_id: AccessKey::id(name), version: 1, value: key.value() };
    node.apply(put).expect("room");
}

/// A node with all keys, and the data of these teams.
fn node_with(teams: &[&str]) -> Rc<FakeNode> {
    let node = empty();
    for user in USERS.iter().filter(|it| it.name != NO_KEY) {
        store_key(&node, user.name, &user.key());
    }
    for (team, id) in TEAMS.into_iter().zip(1..).filter(|(team, _)| teams.contains(team)) {
        add_service(&node, team);
        let info = NamespaceInfo::new(&format!("{team} title"), Some(team)).expect("a name");
        let create = namespaces::put_command(&node.meta.borrow(), team, &info).expect("room");
        let key = record::key(team, &format!("{team}-group"), &format!("{team}-entry"));
        let key = key.expect("a key");
        let record = ConfigRecord::new(&key, format!("{team}-content").as_str().into());
        let entry = Arc::new(record.to_entry(1).expect("an entry"));
        let (author, after) = (ConfigAuthor::default(), Some(Arc::clone(&entry)));
        node.versions.borrow_mut().push(ConfigVersion {
            id,
            key,
            at_ms: 1,
            author,
            before: None,
            after,
        });
        let put = ConfigCommand::Put { entry, expected: ConfigCondition::Any };
        for command in [create, MetaCommand::Config(put)] {
            node.apply(command).expect("room");
        }
    }
    node
}

fn add_service(node: &FakeNode, team: &str) {
    let (id, golden) = (service(team), fake::golden().cores.take());
    let of_team = |row: &RegistrationRow| RegistrationRow {
        data_info_id: id.clone(),
        app: Some(format!("{team}-app").as_str().into()),
        ..row.clone()
    };
    let mut publisher = golden[0].publishers[0].clone();
    let mut subscriber = golden[1].subscribers[0].clone();
    let mut watcher = golden[0].configurators[0].clone();
    publisher.boxes = vec![format!("{team}-host:80"), format!("{team}-spare:80")];
    for row in
        [&mut publisher.registration, &mut subscriber.registration, &mut watcher.registration]
    {
        *row = of_team(row);
    }
    let core = &mut node.cores.borrow_mut()[0];
    core.publishers.push(publisher);
    core.subscribers.push(subscriber);
    core.configurators.push(watcher);
    core.datums.push(DatumRow { data_info_id: id.clone(), ..golden[0].datums[0].clone() });
    let pin = OverrideChange { weight: Some(2.0), pinned: Some(true), ..OverrideChange::default() };
    let pinned = Override::default().changed(&Author::Operator, &pin, &[]).expect("a pin");
    let stored = overrides::id(&id, &format!("{team}-spare:80").parse().expect("an address"));
    let put = overrides::store_command(&node.meta.borrow(), &stored, &pinned);
    node.apply(put.expect("a change")).expect("room");
}

/// The parameters with which any route names the service, the instance or the entry of a team.
fn naming(team: &str) -> String {
    let id = service(team).to_string().replace('#', "%23");
    format!(
        "id={id}&dataInfoId={id}&service={team}-service&namespace={team}&group={team}-group\
         &address={team}-host:80&dataId={team}-entry&created={team}"
    )
}

fn server(node: &Rc<FakeNode>) -> Rc<AdminServer> {
    let access = AccessPolicy { root_secret: Some(root()), ..AccessPolicy::default() };
    AdminServer::new(node.clone(), access)
}

/// The status and the body. A redirect to the sign-in page counts as 401.
async fn send(
    admin: &Rc<AdminServer>,
    role: Role,
    user: &User,
    method: &Method,
    target: &str,
) -> (u16, String) {
    let mut request = hyper::Request::builder().method(method).uri(target);
    if user.name != NO_KEY {
        let secret = user.key().secret(&root(), user.name);
        request = request.header("authorization", format!("Bearer {}:{secret}", user.name));
    }
    let head = request.body(()).expect("a request").into_parts().0;
    let (peer, local) = (at("10.0.0.9:40000"), at("127.0.0.1:9603"));
    let port =
        AdminPort { admin: Rc::clone(admin), role, to_clients: None, is_client_path: |_| false };
    let response = match port.admit(&head, peer) {
        Ok(Admitted::Here { context, .. }) => {
            let (body, client) = (Bytes::new(), ClientSocket::default());
            let request = HttpRequest { head, body, peer, local, is_tls: false, client };
            port.answer(context, request).await
        }
        Ok(Admitted::Handoff(_)) => panic!("nobody else answers"),
        Err(refusal) => *refusal,
    };
    let (head, body) = response.into_parts();
    let location = head.headers.get("location").and_then(|it| it.to_str().ok());
    let is_sign_in = location.is_some_and(|it| it.starts_with("/console/sign-in"));
    let body = body.collect().await.expect("a whole body").to_bytes();
    (
        if is_sign_in { 401 } else { head.status.as_u16() },
        String::from_utf8_lossy(&body).into_owned(),
    )
}

/// Checks one route for one caller, and returns what is wrong.
async fn visit(shared: &Rc<AdminServer>, role: Role, route: &Route, user: &User) -> Vec<String> {
    let path = route.path.replace("{type}", "all");
    let ask = async |admin: &Rc<AdminServer>, query: &str| {
        send(admin, role, user, &route.method, &format!("{path}?{query}")).await
    };
    let foreign = TEAMS[usize::from(user.team == TEAMS[0])];
    let fault = |what: &str, response: &(u16, String)| {
        format!("{} {path} as {:?}: {what}: {response:?}", route.method, user.name)
    };
    let may_use = user.may_use(route);
    let both = || {
        if may_use && route.policy.is_change {
            server(&node_with(&TEAMS))
        } else {
            Rc::clone(shared)
        }
    };
    let own = ask(&both(), &naming(user.team)).await;
    let is_denied = matches!(own.0, 401 | 403);
    // These handlers ask for more than their routes: the content of entries, a form's origin or a role.
    let may_deny = route.policy.configs.is_some()
        && user.permissions.is_empty()
        && user.role < AdminRole::Administer
        || route.method == Method::POST
            && (route.policy.required_role == AdminRole::Nothing
                || route.policy.members == MemberRule::AnyKey
                || route.path == paths::NAMESPACES);
    let mut faults = Vec::new();
    if is_denied == may_use && !(is_denied && may_deny) {
        faults.push(fault("wrong status", &own));
    }
    if user.role > AdminRole::Nothing {
        return faults;
    }
    for response in [own, ask(&both(), "").await] {
        faults.extend(response.1.contains(foreign).then(|| fault("foreign name", &response)));
    }
    if may_use && route.policy.members != MemberRule::RoleOnly {
        for query in [String::new(), naming(foreign), format!("namespace={foreign}")] {
            let with = ask(&server(&node_with(&TEAMS)), &query).await;
            let without = ask(&server(&node_with(&[user.team])), &query).await;
            faults.extend(
                (with != without)
                    .then(|| fault(&format!("?{query} depends on foreign data"), &with)),
            );
        }
    }
    faults
}

#[test]
fn every_route_admits_by_its_rule_and_reveals_nothing_of_another_team() {
    let faults = run_on_executor(async {
        let mut faults = Vec::new();
        for role in [SESSION, META, DATA] {
            let shared = server(&node_with(&TEAMS));
            for route in routes::table(role) {
                for user in &USERS {
                    faults.extend(visit(&shared, role, route, user).await);
                }
            }
        }
        faults
    });

    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn only_these_routes_show_or_change_services_without_an_admin_role() {
    let mut open = std::collections::BTreeSet::new();
    for route in [SESSION, META, DATA].into_iter().flat_map(routes::table) {
        let policy = route.policy;
        let needs_role = ["/api/operators", "/console/namespace", "/console/namespace/delete"]
            .contains(&route.path)
            || route.path.ends_with("/purge");
        let is_about_configs = policy.configs.is_some() && !needs_role;
        assert_eq!(policy.members == MemberRule::Configs, is_about_configs, "{}", route.path);
        if policy.members.is_scoped() && !is_about_configs {
            open.insert(format!("{:?} {} {}", policy.members, route.method, route.path));
        }
    }

    let expected = [
        "AnyPermission GET /console",
        "Publishers POST /api/instances/lift",
        "Publishers POST /api/instances/override",
        "Publishers POST /console/instance",
        "Publishers POST /console/instance/lift",
        "Services GET /api/services",
        "Services GET /console/instance",
        "Services GET /console/instance/offline",
        "Services GET /console/service",
        "Services GET /console/services",
        "Subscribers GET /api/history",
        "Subscribers GET /api/instances",
        "Subscribers GET /api/instances/overrides",
        "Subscribers GET /api/instances/remote",
        "Subscribers GET /api/subscribers",
        "Subscribers GET /console/history",
        "Subscribers GET /digest/{type}/data/query",
    ];
    assert_eq!(Vec::from_iter(open), expected);
}

fn get_as(node: &Rc<FakeNode>, name: &str, target: &str) -> String {
    let user = USERS.into_iter().find(|it| it.name == name).expect("a user");
    let (admin, target) = (server(node), target.to_owned());
    run_on_executor(async move { send(&admin, SESSION, &user, &Method::GET, &target).await.1 })
}

#[test]
fn a_member_finds_its_own_names_and_a_publisher_no_address() {
    let node = node_with(&TEAMS);
    let own = |path| format!("{path}?{}", naming("shop"));

    for (target, name, is_shown_to_publisher) in [
        ("/console/services".to_owned(), "shop title (1)", true),
        ("/console/services".to_owned(), "2 of 2", true),
        ("/api/services".to_owned(), "shop-service", true),
        ("/api/services?address=shop-host".to_owned(), "shop-service", false),
        ("/api/subscribers".to_owned(), "shop-app", false),
        ("/api/instances/overrides".to_owned(), "shop-spare", false),
        (own("/api/instances"), "shop-spare", false),
        (own("/digest/all/data/query"), "shop-spare", false),
        (own("/console/service"), "shop-spare", false),
        (own("/console/service"), "Edit…", true),
        (own("/console/instance"), "Set weight", true),
        ("/console/configs".to_owned(), "shop-entry", false),
        ("/console/config/history".to_owned(), "shop-entry", false),
        (own("/console/config"), "shop-content", false),
    ] {
        let shown = ["full", "provider"].map(|user| get_as(&node, user, &target).contains(name));
        assert_eq!(shown, [true, is_shown_to_publisher], "{name} in {target}");
    }
}

#[test]
fn a_peer_returns_only_the_services_of_a_member() {
    let node = node_with(&[]);
    node.cluster.replace(Some(fake::two_nodes()));
    node.peer.replace(Some(node_with(&TEAMS)));

    for target in ["/api/services", "/api/subscribers", "/console/services"] {
        let shown = ["full", "reader"].map(|user| {
            let body = get_as(&node, user, target);
            TEAMS.map(|team| body.contains(&format!("{team}-service")))
        });
        assert_eq!(shown, [[true, false], [true, true]], "{target}");
    }
}

#[test]
fn a_scoped_node_sends_peers_no_query_that_it_cannot_limit() {
    let node = node_with(&[]);
    node.peer_answers.replace(vec!["answered".to_owned()]);
    let scope = Arc::new(ServiceScope::default());
    let scoped = queries::scoped::ScopedNode::wrap(node, Arc::clone(&scope));
    let history = AdminPeerQuery::Scoped(scope, ScopedQuery::History(HistoryFilter::default()));

    for query in [
        AdminPeerQuery::Datum(service("shop")),
        AdminPeerQuery::Console(peer_query::Survey::Service(service("shop"))),
        AdminPeerQuery::History(HistoryQuery::Version(service("shop"))),
        history,
    ] {
        assert_eq!(run_ready(scoped.query_peer(NodeId(2), query)), Err(PeerError::Declined));
    }
}

#[test]
fn a_scope_decides_like_the_guard_of_the_client_ports() {
    let node = empty();
    let patterns = |texts: &[&str]| texts.iter().map(|it| Pattern::from(*it)).collect();
    let key = |publish, subscribe| {
        AccessKey::new(patterns(publish), patterns(subscribe), AdminRole::Nothing, 1)
    };
    store_key(&node, "key", &key(&["a*#@#one", "*#@#t*#@#G"], &["b#@#one#@#G", "c"]));
    store_key(&node, ANONYMOUS, &key(&[], &["*#@#open"]));
    let mut keys = AccessKeys::new(Some(root()));
    keys.reload(&node.meta.borrow());
    let guard = Guard::new(keys);
    let Member { principal, services, .. } =
        Member::find("key", false, &node.meta.borrow()).expect("a key");
    assert_eq!(principal, Principal::key("key", 1));
    let caller = Caller::new(Some(principal), at(CLIENT), Protocol::Admin);

    for name in ["a", "ab", "b", "c", "d"] {
        for namespace in ["", "one", "two", "open", "other"] {
            for id in ["", "G"].map(|group| DataInfoId::new(name, namespace, group)) {
                let allows = |permission| guard.allows(caller.principal.as_ref(), permission, &id);
                assert_eq!(services.sees_service(&id), guard.is_visible(&caller, &id), "{id}");
                assert_eq!(services.sees_addresses(&id), allows(Permission::Subscribe), "{id}");
                assert_eq!(services.may_publish(&id), allows(Permission::Publish), "{id}");
            }
        }
    }
}

//! The handlers of the Nacos HTTP naming API, written against its v1 paths under `/nacos/v1/ns`.

use std::rc::Rc;

use bytes::Bytes;
use hyper::StatusCode;
use rollcall_core::auth::Right;
use rollcall_core::limits;
use rollcall_core::protocol::nacos::form::Beat;
use rollcall_core::protocol::nacos::request::{Misunderstood, Page};
use rollcall_core::protocol::nacos::{
    Form, Instance, PUBLIC, Persistent, Service, Settings, service_info,
};
use rollcall_io::http::{Request, RequestHead, Response};
use serde_json::json;

use crate::runtime::messages::Visit;
use crate::session::gateway::{Endpoints, Refused, access};

use super::api::{Answer, Call, INSTANCE_LIST, UNKNOWN};
use super::home::Reply;
use super::{Nacos, services};

const INSTANCE: &str = "/nacos/v1/ns/instance";
const SERVICE: &str = "/nacos/v1/ns/service";
/// The namespace list. Clients may use any namespace, so it shows only the default one.
const NAMESPACES: &str = r#"{"code":200,"message":null,"data":[{"namespace":"","namespaceShowName":"public","quota":0,"configCount":0,"type":0}]}"#;
/// The heartbeat interval reported to clients, in milliseconds.
const BEAT_INTERVAL: u32 = 5_000;
/// The token lifetime reported to clients, in seconds.
const TOKEN_TTL: u32 = 18_000;
/// The code for an accepted heartbeat.
const HEARD: u32 = 10_200;

fn bad(why: String) -> Refused {
    Refused(StatusCode::BAD_REQUEST, why)
}

fn unable(why: String) -> Refused {
    Refused(StatusCode::INTERNAL_SERVER_ERROR, why)
}

impl From<Refused> for Answer {
    fn from(refused: Refused) -> Self {
        Reply::from(refused).into()
    }
}

impl From<Refused> for Reply {
    fn from(Refused(status, text): Refused) -> Self {
        Self {
            status: status.as_u16(),
            is_json: false,
            text,
        }
    }
}

impl From<Reply> for Answer {
    fn from(told: Reply) -> Self {
        let status = StatusCode::from_u16(told.status);
        Self {
            status: status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            is_json: told.is_json,
            body: told.text.into(),
        }
    }
}

fn json(body: impl Into<Bytes>) -> Answer {
    Answer {
        status: StatusCode::OK,
        is_json: true,
        body: body.into(),
    }
}

impl Nacos {
    /// Handles a write to an instance on its home node, or here if that node does not respond.
    async fn keep_at_home(self: &Rc<Self>, visit: &Visit, ends: Endpoints) -> Reply {
        let instance = Beat::of_form(&visit.form).ok().map(|beat| beat.instance);
        if let Some(home) = instance.and_then(|instance| self.home_of(&instance))
            && let Some(reply) = self.pass_on(home, visit).await
        {
            return reply;
        }
        self.keep(visit, ends).await
    }

    /// Handles a write to an instance on this node.
    pub(super) async fn keep(self: &Rc<Self>, visit: &Visit, ends: Endpoints) -> Reply {
        let instance = Beat::of_form(&visit.form).ok().map(|beat| beat.instance);
        let who = access::shown_by(&visit.form);
        if instance.is_some_and(|it| !self.is_left_to(&it, who)) {
            let why = "this address was registered with a different access key".to_owned();
            return Refused(StatusCode::FORBIDDEN, why).into();
        }
        let done = self.try_to_keep(visit, ends).await;
        done.unwrap_or_else(Reply::from)
    }

    async fn try_to_keep(
        self: &Rc<Self>,
        visit: &Visit,
        ends: Endpoints,
    ) -> Result<Reply, Refused> {
        let form = &visit.form;
        let who = access::shown_by(form);
        let service = Service::of_form(form)?;
        self.allow(form, Right::Publish, &service)?;
        let is_false = |text: &str| text.eq_ignore_ascii_case("false");
        if form.value("ephemeral").is_some_and(is_false) {
            self.keep_for_good(visit, service).await?;
            return Ok(done());
        }
        match (visit.method.as_str(), visit.what.as_str()) {
            ("POST", "") => {
                let registered = self.register(ends, service, instance(form)?, who);
                registered.await.map_err(unable)?;
            }
            ("PUT" | "PATCH", "") => {
                if !self.change(ends, service, form).await.map_err(bad)? {
                    return Err(not_found());
                }
            }
            ("DELETE", "") => {
                let instance = instance(form)?;
                let gone = self.deregister(&service, &instance);
                gone.await.map_err(unable)?;
            }
            ("PUT", "/beat") => {
                let beat = Beat::of_form(form).map_err(bad)?;
                let is_known = self.beat(ends, service, beat, who).await.map_err(unable)?;
                let answer = json!({
                    "clientBeatInterval": BEAT_INTERVAL,
                    "code": if is_known { HEARD } else { UNKNOWN },
                    "lightBeatEnabled": true,
                });
                return Ok(Reply {
                    status: 200,
                    is_json: true,
                    text: answer.to_string(),
                });
            }
            _ => return Err(unserved()),
        }
        Ok(done())
    }

    /// Handles a write to a persistent instance.
    async fn keep_for_good(&self, visit: &Visit, service: Service) -> Result<(), Refused> {
        let (method, form) = (visit.method.as_str(), &visit.form);
        let persistent = match method {
            "PUT" | "PATCH" => self.persistent(service, form).map_err(bad)?,
            _ => Some(Persistent {
                instance: instance(form)?,
                service,
            }),
        };
        let persistent = persistent.ok_or_else(not_found)?;
        let stored = self.persist(&persistent, method == "DELETE", visit.peer.ip());
        stored.await.map_err(unable)
    }
}

fn done() -> Reply {
    Reply {
        status: 200,
        is_json: false,
        text: "ok".to_owned(),
    }
}

/// Renders an error in the format of the Nacos API version that the request uses.
pub(crate) fn error_response(head: &RequestHead, error: Refused) -> Response {
    let call = Call::of(head.method.as_str(), head.uri.path(), &Form::default());
    call.response(error.into())
}

impl Nacos {
    /// Handles a request to the Nacos HTTP API.
    pub(crate) async fn answer_http(self: &Rc<Self>, form: Form, request: &Request) -> Response {
        let head = &request.head;
        let call = Call::of(head.method.as_str(), head.uri.path(), &form);
        let ends = Endpoints::of(request);
        let answer = match call.path.strip_prefix(INSTANCE) {
            Some(what) if call.method != "GET" => {
                let visit = Visit {
                    method: call.method.clone(),
                    what: what.to_owned(),
                    form,
                    peer: request.peer,
                };
                self.keep_at_home(&visit, ends).await.into()
            }
            _ => {
                let told = self.route(&call, &form, ends).await;
                told.unwrap_or_else(Answer::from)
            }
        };
        if answer.status.is_client_error() {
            self.gateway.count_refused();
        }
        call.response(answer)
    }

    /// Handles the requests that need no forwarding.
    async fn route(
        self: &Rc<Self>,
        call: &Call,
        form: &Form,
        ends: Endpoints,
    ) -> Result<Answer, Refused> {
        match (call.method.as_str(), call.path.as_str()) {
            ("GET", INSTANCE) => {
                let name = call.name("service", "serviceName");
                self.one(name, form, ends).await
            }
            ("GET", INSTANCE_LIST) => {
                let port = form.value("udpPort").and_then(|port| port.parse().ok());
                let service = self.service(form, ends, port.unwrap_or_default());
                Ok(json(service.await?))
            }
            ("GET", "/nacos/v1/ns/service/list") => {
                let group = Service::group_of_form(form)?;
                let names = self.gateway.list_services(&group).await.map_err(unable)?;
                let page = Page::of_form(form).of(&names);
                let of_page = call.name("doms", "services");
                Ok(json(
                    json!({"count": names.len(), of_page: page}).to_string(),
                ))
            }
            (_, SERVICE) => self.set(call, form, ends).await,
            ("PUT", "/nacos/v1/ns/cluster") => self.set(call, form, ends).await,
            // Sets the health of a persistent instance that has no health check.
            ("PUT", "/nacos/v1/ns/health/instance") => {
                let visit = Visit {
                    method: "PUT".to_owned(),
                    what: String::new(),
                    form: form.clone().with("ephemeral", "false"),
                    peer: ends.peer,
                };
                Ok(self.keep(&visit, ends).await.into())
            }
            ("GET", "/nacos/serverlist") => Ok(Answer {
                is_json: false,
                ..json(self.servers(ends.local).join("\r\n"))
            }),
            ("GET", "/nacos/v1/console/namespaces") => Ok(json(NAMESPACES)),
            // Clients configured with a user name and a password request a token first.
            ("POST", "/nacos/v1/auth/login" | "/nacos/v1/auth/users/login") => {
                let token = json!({
                    "accessToken": self.log_in(form)?,
                    "tokenTtl": TOKEN_TTL,
                    "globalAdmin": false,
                    "username": form.value("username").unwrap_or_default(),
                });
                Ok(json(token.to_string()))
            }
            ("GET", "/nacos/v1/ns/operator/metrics") => Ok(json(r#"{"status":"UP"}"#)),
            ("GET", "/nacos/v1/console/health/liveness" | "/nacos/v1/console/health/readiness") => {
                Ok(Answer {
                    is_json: false,
                    ..json("OK")
                })
            }
            _ => Err(unserved()),
        }
    }

    /// Reads, changes or deletes the settings of a service.
    async fn set(
        self: &Rc<Self>,
        call: &Call,
        form: &Form,
        ends: Endpoints,
    ) -> Result<Answer, Refused> {
        let service = Service::of_form(form)?;
        self.allow(form, Right::Publish, &service)?;
        let known = self.settings_of(&service);
        let has_hosts = || async {
            let list = self
                .service(&form.clone().with("clusterName", ""), ends, 0)
                .await?;
            Ok::<_, Refused>(service_info::has_hosts(&list))
        };
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let value = match call.method.as_str() {
            "GET" => {
                if known.is_none() && !has_hosts().await? {
                    return Err(Refused(
                        StatusCode::NOT_FOUND,
                        "service not found".to_owned(),
                    ));
                }
                let known = known.unwrap_or_default();
                let told = json!({
                    call.name("name", "serviceName"): id.data_id(),
                    "groupName": id.group(),
                    call.name("namespaceId", "namespace"): form.value("namespaceId").unwrap_or(PUBLIC),
                    "protectThreshold": known.protect_threshold,
                    "metadata": known.metadata,
                    "selector": {"type": "none"},
                });
                return Ok(json(told.to_string()));
            }
            "DELETE" if has_hosts().await? => {
                return Err(bad(
                    "the service still has instances; deregister them first".to_owned(),
                ));
            }
            "DELETE" => None,
            _ => Some(services::changed(known.unwrap_or_default(), form).map_err(bad)?),
        };
        let value = value.map(|settings| settings.value());
        let stored = self.store(Settings::id(&id), value, ends.peer.ip());
        stored.await.map_err(unable)?;
        Ok(done().into())
    }

    /// The instance list of a service, as JSON.
    async fn service(
        self: &Rc<Self>,
        form: &Form,
        ends: Endpoints,
        port: u16,
    ) -> Result<Bytes, Refused> {
        let service = Service::of_form(form)?;
        self.allow(form, Right::Subscribe, &service)?;
        let is_so = |text: &str| text.eq_ignore_ascii_case("true");
        let clusters = form.value("clusters").or(form.value("clusterName"));
        let clusters = clusters.unwrap_or_default();
        if clusters.len() > limits::NAME_BYTES_MAX {
            return Err(Misunderstood::Bad("clusters").into());
        }
        let only_healthy = form.value("healthyOnly").is_some_and(is_so);
        let wanted = self.wanted(clusters, only_healthy, true);
        let list = self.poll(ends, port, &service, wanted).await;
        Ok(service_info::alone(&list.map_err(unable)?))
    }

    /// One instance of a service. `name` is the JSON field for the service name.
    async fn one(
        self: &Rc<Self>,
        name: &str,
        form: &Form,
        ends: Endpoints,
    ) -> Result<Answer, Refused> {
        let meant = instance(form)?;
        let service = self.service(form, ends, 0).await?;
        let host = service_info::find_host(&service, &meant).ok_or_else(not_found)?;
        let told = json!({
            name: host.service_name,
            "ip": host.ip,
            "port": host.port,
            "clusterName": host.cluster_name,
            "weight": host.weight,
            "healthy": host.healthy,
            "instanceId": host.instance_id,
            "metadata": host.metadata,
        });
        Ok(json(told.to_string()))
    }
}

fn unserved() -> Refused {
    let why = "unsupported request: Rollcall implements only the Nacos naming API, under /nacos/v1/ns, /nacos/v2/ns and /nacos/v3/client/ns";
    Refused(StatusCode::NOT_FOUND, why.to_owned())
}

fn instance(form: &Form) -> Result<Instance, Refused> {
    Instance::of_form(form).map_err(bad)
}

fn not_found() -> Refused {
    let why = "instance not found; note that an instance registered over gRPC can be changed only on its own connection";
    Refused(StatusCode::NOT_FOUND, why.to_owned())
}

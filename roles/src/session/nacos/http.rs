//! The HTTP API of Nacos (`nacos.md` 2.9), for clients that hold no connection. What operators ask at this port is answered at their own.

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use hyper::header::{HOST, HeaderValue, LOCATION};
use hyper::http::uri::Authority;
use hyper::{Method, StatusCode};
use rollcall_core::auth::Right;
use rollcall_core::limits;
use rollcall_core::protocol::nacos::form::Beat;
use rollcall_core::protocol::nacos::request::{Misunderstood, Page};
use rollcall_core::protocol::nacos::{
    Form, Instance, PUBLIC, Persistent, Service, Settings, service_info,
};
use rollcall_io::http::{
    self, Admitted, Http2, HttpLimits, HttpListener, HttpServer, Passage, Request, RequestHead,
    Response, Urgency,
};
use serde_json::json;

use crate::admin::auth::access::is_of_a_browser;
use crate::admin::is_for_operators;
use crate::admin::params::Params;
use crate::admin::reply;

use super::api::{Answer, Call, INSTANCE_LIST, UNKNOWN};
use super::home::{Reply, Visit};
use super::plain::{DESCRIBED_AT, DESCRIPTION, SERVICES, is_plain};
use super::{Ends, Nacos, rights, services};

const INSTANCE: &str = "/nacos/v1/ns/instance";
const SERVICE: &str = "/nacos/v1/ns/service";
/// Where browsers look for a console.
const CONSOLE_PATHS: [&str; 3] = ["/", "/nacos", "/nacos/"];
/// Any name is one that clients may use; this is the one of whoever names none.
const NAMESPACES: &str = r#"{"code":200,"message":null,"data":[{"namespace":"","namespaceShowName":"public","quota":0,"configCount":0,"type":0}]}"#;
/// How often a client is to say that an instance lives, in milliseconds.
const BEAT_INTERVAL: u32 = 5_000;
/// How long a token is said to be good, in seconds.
const TOKEN_TTL: u32 = 18_000;
/// The beat is taken.
const HEARD: u32 = 10_200;

/// Answers on this executor from here on, also those who come from the operators' port.
pub(super) fn start(
    listeners: Vec<HttpListener>,
    from_operators: Passage,
    nacos: &Rc<Nacos>,
) -> std::io::Result<HttpServer> {
    let limits = HttpLimits::default().with_connections(limits::NACOS_HTTP_CONNECTIONS_MAX);
    let server = HttpServer::start(listeners, limits, Door(Rc::clone(nacos)))?;
    let guests = Guests {
        door: Door(Rc::clone(nacos)),
        home: from_operators.clone(),
    };
    server.take_in(from_operators, guests);
    Ok(server)
}

struct Door(Rc<Nacos>);

/// Why a request is not followed, as text.
pub(super) struct Refused(pub(super) StatusCode, pub(super) String);

impl From<Misunderstood> for Refused {
    fn from(misunderstood: Misunderstood) -> Self {
        Self(StatusCode::BAD_REQUEST, misunderstood.to_string())
    }
}

fn bad(why: String) -> Refused {
    Refused(StatusCode::BAD_REQUEST, why)
}

fn unable(why: String) -> Refused {
    Refused(StatusCode::INTERNAL_SERVER_ERROR, why)
}

impl http::Service for Door {
    type Known = ();

    /// Whoever opens a page does not publish by that.
    fn admit(&self, head: &RequestHead, _: SocketAddr) -> Result<Admitted<()>, Box<Response>> {
        if head.method != Method::GET && is_of_a_browser(&head.headers) {
            self.0.count_refused();
            let why = "write requests from browsers are not allowed on this API".to_owned();
            let refused = Refused(StatusCode::FORBIDDEN, why);
            let call = Call::of(head.method.as_str(), head.uri.path(), &Form::default());
            return Err(Box::new(call.response(refused.into())));
        }
        Ok(Admitted::Here {
            known: (),
            urgency: Urgency::Ordinary,
        })
    }

    /// One open port is enough for those that can be told where to speak gRPC.
    fn take_over(&self, connection: Http2) {
        self.0.take_over(connection);
    }

    /// Clients write parameters into the address or into the body, whatever the method.
    async fn answer(&self, (): (), request: Request) -> Response {
        let head = &request.head;
        let in_body = std::str::from_utf8(&request.body).unwrap_or_default();
        let params = [head.uri.query(), Some(in_body)].map(Params::of_query);
        let form = Form::new(params.iter().flat_map(Params::pairs));
        let form = self.0.knowing(form, head);
        if is_for_operators(head.uri.path()) {
            return self.lead_to_operators(&request);
        }
        if head.method == Method::GET && CONSOLE_PATHS.contains(&head.uri.path()) {
            return self.lead_to_console(&request);
        }
        if head.uri.path() == DESCRIBED_AT {
            return reply::typed(reply::JSON, DESCRIPTION);
        }
        if let Some(behind) = head.uri.path().strip_prefix(SERVICES) {
            return self.0.tell_plainly(behind, &form, &request).await;
        }
        let call = Call::of(head.method.as_str(), head.uri.path(), &form);
        let ends = (request.peer, request.local);
        let answer = match call.path.strip_prefix(INSTANCE) {
            Some(what) if call.method != "GET" => {
                let visit = Visit {
                    method: call.method.clone(),
                    what: what.to_owned(),
                    form,
                    peer: request.peer,
                };
                self.0.keep_at_home(&visit, ends).await.into()
            }
            _ => {
                let told = self.tell(&call, &form, ends).await;
                told.unwrap_or_else(Answer::from)
            }
        };
        if answer.status.is_client_error() {
            self.0.count_refused();
        }
        call.response(answer)
    }
}

/// Those who came to the operators' port. What is not for clients is answered there.
struct Guests {
    door: Door,
    home: Passage,
}

impl http::Service for Guests {
    type Known = ();

    fn admit(&self, head: &RequestHead, peer: SocketAddr) -> Result<Admitted<()>, Box<Response>> {
        match is_plain(head.uri.path()) {
            true => self.door.admit(head, peer),
            false => Ok(Admitted::There(self.home.clone())),
        }
    }

    async fn answer(&self, (): (), request: Request) -> Response {
        self.door.answer((), request).await
    }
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
    /// Follows a request about an instance that is kept alive by beats, where its client is known.
    async fn keep_at_home(self: &Rc<Self>, visit: &Visit, ends: Ends) -> Reply {
        let instance = Beat::of_form(&visit.form).ok().map(|beat| beat.instance);
        if let Some(home) = instance.and_then(|instance| self.home_of(&instance))
            && let Some(reply) = self.pass_on(home, visit).await
        {
            return reply;
        }
        self.keep(visit, ends).await
    }

    /// Follows it here.
    pub(super) async fn keep(self: &Rc<Self>, visit: &Visit, ends: Ends) -> Reply {
        let instance = Beat::of_form(&visit.form).ok().map(|beat| beat.instance);
        let who = rights::shown_by(&visit.form);
        if instance.is_some_and(|it| !self.is_left_to(&it, who)) {
            let why = "this address was registered with a different access key".to_owned();
            return Refused(StatusCode::FORBIDDEN, why).into();
        }
        let done = self.try_to_keep(visit, ends).await;
        done.unwrap_or_else(Reply::from)
    }

    async fn try_to_keep(self: &Rc<Self>, visit: &Visit, ends: Ends) -> Result<Reply, Refused> {
        let form = &visit.form;
        let who = rights::shown_by(form);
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

    /// The same for an instance that stays until it is taken back.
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

impl Door {
    /// Says where operators are answered: there it is known who may do what.
    fn lead_to_operators(&self, request: &Request) -> Response {
        let at = SocketAddr::new(request.local.ip(), self.0.rules.operators_port);
        let path = request.head.uri.path_and_query();
        let to = format!("http://{at}{}", path.map_or("/", |path| path.as_str()));
        redirect(StatusCode::TEMPORARY_REDIRECT, to)
    }

    /// Redirects to the console, under the host name by which the browser reached this port.
    fn lead_to_console(&self, request: &Request) -> Response {
        let port = self.0.rules.operators_port;
        let host = request.head.headers.get(HOST);
        let at = match host.and_then(|host| Authority::try_from(host.as_bytes()).ok()) {
            Some(authority) => format!("{}:{port}", authority.host()),
            None => SocketAddr::new(request.local.ip(), port).to_string(),
        };
        let scheme = if request.is_sealed { "https" } else { "http" };
        redirect(StatusCode::SEE_OTHER, format!("{scheme}://{at}/console"))
    }

    /// What can be asked of any node.
    async fn tell(&self, call: &Call, form: &Form, ends: Ends) -> Result<Answer, Refused> {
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
                let names = self.0.list_services(&group).await.map_err(unable)?;
                let page = Page::of_form(form).of(&names);
                let of_page = call.name("doms", "services");
                Ok(json(
                    json!({"count": names.len(), of_page: page}).to_string(),
                ))
            }
            (_, SERVICE) => self.set(call, form, ends).await,
            ("PUT", "/nacos/v1/ns/cluster") => self.set(call, form, ends).await,
            // Of an instance that nobody looks at.
            ("PUT", "/nacos/v1/ns/health/instance") => {
                let visit = Visit {
                    method: "PUT".to_owned(),
                    what: String::new(),
                    form: form.clone().with("ephemeral", "false"),
                    peer: ends.0,
                };
                Ok(self.0.keep(&visit, ends).await.into())
            }
            ("GET", "/nacos/serverlist") => Ok(Answer {
                is_json: false,
                ..json(self.0.servers(ends.1).join("\r\n"))
            }),
            ("GET", "/nacos/v1/console/namespaces") => Ok(json(NAMESPACES)),
            // Clients that were given a name and a password ask for a token first.
            ("POST", "/nacos/v1/auth/login" | "/nacos/v1/auth/users/login") => {
                let token = json!({
                    "accessToken": self.0.log_in(form)?,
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

    /// What is set of a service as a whole.
    async fn set(&self, call: &Call, form: &Form, ends: Ends) -> Result<Answer, Refused> {
        let Self(nacos) = self;
        let service = Service::of_form(form)?;
        nacos.allow(form, Right::Publish, &service)?;
        let known = nacos.settings_of(&service);
        let has_hosts = || async {
            let list = self
                .service(&form.clone().with("clusterName", ""), ends, 0)
                .await?;
            Ok::<_, Refused>(service_info::has_hosts(&list))
        };
        let id = service.data_info_id(&mut nacos.names.borrow_mut());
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
        let stored = nacos.store(Settings::id(&id), value, ends.0.ip());
        stored.await.map_err(unable)?;
        Ok(done().into())
    }

    /// The service as JSON.
    async fn service(&self, form: &Form, ends: Ends, port: u16) -> Result<Bytes, Refused> {
        let Self(nacos) = self;
        let service = Service::of_form(form)?;
        nacos.allow(form, Right::Subscribe, &service)?;
        let is_so = |text: &str| text.eq_ignore_ascii_case("true");
        let clusters = form.value("clusters").or(form.value("clusterName"));
        let clusters = clusters.unwrap_or_default();
        if clusters.len() > limits::NAME_BYTES_MAX {
            return Err(Misunderstood::Bad("clusters").into());
        }
        let only_healthy = form.value("healthyOnly").is_some_and(is_so);
        let wanted = nacos.wanted(clusters, only_healthy, true);
        let list = nacos.poll(ends, port, &service, wanted).await;
        Ok(service_info::alone(&list.map_err(unable)?))
    }

    /// One instance of a service, which is named so.
    async fn one(&self, name: &str, form: &Form, ends: Ends) -> Result<Answer, Refused> {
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

fn redirect(status: StatusCode, to: String) -> Response {
    let mut response = reply::typed(reply::TEXT, format!("see {to}\n"));
    *response.status_mut() = match HeaderValue::try_from(to) {
        Ok(to) => {
            response.headers_mut().insert(LOCATION, to);
            status
        }
        Err(_) => StatusCode::BAD_REQUEST,
    };
    response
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

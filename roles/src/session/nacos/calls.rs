//! What each call of a Nacos client comes to.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::model::names::{DataInfoId, Name, RegisterId};
use rollcall_core::protocol::dns::{Found, Sought};
use rollcall_core::protocol::nacos::request::{Asked, Request as Call};
use rollcall_core::protocol::nacos::response::Answer;
use rollcall_core::protocol::nacos::{Instance, Message, Service, Wanted, register_id};
use rollcall_core::session::Refusal;
use rollcall_core::session::answer::Answer as Word;
use rollcall_core::session::request::{Declared, Request};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;

use super::{Ask, AskResponse, Connection, Heard, Nacos, Seat};

/// So much of a request is in the log where its client is followed.
const TRACED_CHARS: usize = 1_000;
/// The number for what this side cannot do, whoever asks.
const SERVER_ERROR: u16 = 500;
/// Upper bound for an encoded instance. With the names around it, it must fit in one journal record and in one frame between nodes.
const INSTANCE_BYTES_MAX: usize = limits::JOURNAL_RECORD_BYTES_MAX - limits::FRAME_BYTES_MAX;

impl Nacos {
    /// Answers a call, be it understood or not.
    pub(super) async fn call(&self, connection: &Rc<Connection>, message: &[u8]) -> Message {
        let asked = match Asked::of(message) {
            Ok(asked) => asked,
            Err(misunderstood) => {
                self.count_refused();
                let connection = connection.id;
                tracing::debug!(target: "rollcall::nacos::calls", %connection, reason = %misunderstood, "Nacos request refused");
                return Answer::from(misunderstood).message("");
            }
        };
        self.trace(connection, &asked.request);
        if let Err(denied) = self.allow_call(connection, &asked) {
            return denied.message(&asked.request_id);
        }
        let answer = match asked.request {
            Call::ServerCheck => Ok(Answer::ServerCheck(connection.name.clone())),
            Call::HealthCheck => Ok(Answer::HealthCheck),
            Call::Publish {
                service,
                instances,
                word,
                is_batch,
            } => {
                let published = self.publish(connection, &service, &instances).await;
                published.map(|()| Answer::Published { word, is_batch })
            }
            Call::Persist {
                persistent,
                is_over,
                word,
            } => {
                let is_batch = false;
                let stored = self
                    .persist(&persistent, is_over, connection.peer.ip())
                    .await;
                stored.map(|()| Answer::Published { word, is_batch })
            }
            Call::Subscribe {
                service,
                clusters,
                subscribes,
            } => {
                self.subscribe(connection, &service, &clusters, subscribes)
                    .await
            }
            Call::Query {
                service,
                clusters,
                only_healthy,
            } => {
                let wanted = self.wanted(&clusters, only_healthy, false);
                let list = self.query(connection, &service, wanted);
                list.await.map(Answer::Queried)
            }
            Call::Configuration(wanted) => Ok(Answer::Unconfigured(wanted)),
            Call::List { group, page } => self.list_services(&group).await.map(|names| {
                let count = names.len();
                let names = page.of(&names).to_vec();
                Answer::Listed { count, names }
            }),
        };
        let refused = |message| Answer::Refused {
            code: SERVER_ERROR,
            message,
        };
        answer.unwrap_or_else(refused).message(&asked.request_id)
    }

    /// Logs a request if its client's address is traced.
    fn trace(&self, connection: &Connection, request: &Call) {
        if self.rules.traced.contains(&connection.peer.ip()) {
            let client = &connection.name;
            tracing::info!(
                target: "rollcall::nacos::calls",
                client,
                asks = shortened(request),
                "request from a traced Nacos client"
            );
        }
    }

    /// These are the connection's instances of the service from here on. New ones come before others go: nobody sees fewer than there are.
    pub(super) async fn publish(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        instances: &[Instance],
    ) -> Result<(), String> {
        let data_info_id = service.data_info_id(&mut self.names.borrow_mut());
        let texts = instances.iter().map(encode_instance);
        let texts = texts.collect::<Result<BTreeMap<_, _>, _>>()?;
        let former = connection.replace(&data_info_id, texts.keys().cloned().collect());
        let asked = texts.iter().map(|(id, text)| {
            let answer = self.put(connection, &data_info_id, id, text);
            (id, text, answer)
        });
        let asked: Vec<_> = asked.collect();
        let gone = former.iter().filter(|id| !texts.contains_key(id));
        let gone: Vec<_> = gone
            .map(|id| self.withdraw(connection, &data_info_id, id))
            .collect();
        for (id, text, answer) in asked {
            let said = (id, text.as_str());
            self.see_to(connection, &data_info_id, said, answer).await?;
        }
        for answer in gone {
            taken(answer).await?;
        }
        Ok(())
    }

    /// Has a connection publish an instance.
    pub(super) fn put(
        &self,
        connection: &Rc<Connection>,
        service: &DataInfoId,
        id: &RegisterId,
        text: &str,
    ) -> oneshot::Receiver<Word> {
        let request = Request::Publisher {
            declared: self.declared(connection, service, id.clone()),
            boxes: Some([text].into_iter().collect()),
        };
        self.ask(connection, request)
    }

    /// Has it take an instance back.
    pub(super) fn withdraw(
        &self,
        connection: &Rc<Connection>,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> oneshot::Receiver<Word> {
        let declared = self.declared(connection, service, id.clone());
        self.ask(connection, Request::Withdraw(declared))
    }

    /// Sees to it that what was said of an instance is taken.
    pub(super) async fn see_to(
        &self,
        connection: &Rc<Connection>,
        service: &DataInfoId,
        (id, text): (&RegisterId, &str),
        answer: oneshot::Receiver<Word>,
    ) -> Result<(), String> {
        match taken(answer).await {
            // It was taken back by a word that is later by a clock that is ahead: what is said from here on is later still.
            Err(Untaken::Refused(Refusal::Superseded { .. })) => {
                taken(self.put(connection, service, id, text)).await?;
            }
            told => told?,
        }
        Ok(())
    }

    async fn subscribe(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        clusters: &str,
        subscribes: bool,
    ) -> Result<Answer, String> {
        let register_id = RegisterId::new(&format!("{}#{clusters}", connection.name));
        let wanted = self.wanted(clusters, false, false);
        if subscribes {
            let list = self.follow(connection, service, (register_id, wanted), false);
            return list.await.map(Answer::Subscribed);
        }
        taken(self.unfollow(connection, service, (register_id, wanted))).await?;
        Ok(Answer::Unsubscribed)
    }

    /// Follows a service for as long as it takes to see it once.
    pub(super) async fn query(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        wanted: Wanted,
    ) -> Result<Bytes, String> {
        let number = connection.next_number();
        let register_id = RegisterId::new(&format!("{}?{number}", connection.name));
        let seen = (register_id.clone(), wanted.clone());
        let list = self.follow(connection, service, seen, true);
        let list = list.await;
        drop(self.unfollow(connection, service, (register_id, wanted)));
        list
    }

    /// The names of all services of a group that have instances, wherever in the cluster they are kept.
    pub(super) async fn list_services(&self, group: &Service) -> Result<Vec<String>, String> {
        let _seat = Seat::take(&self.lists, limits::NACOS_LISTS_MAX)
            .ok_or("too many concurrent service list requests; retry")?;
        let of = group.data_info_id(&mut self.names.borrow_mut());
        match self.ask_control(Ask::Services(of)).await {
            Some(AskResponse::Services(names)) => Ok(names),
            _ => Err("service list not available: a node did not respond; retry".to_owned()),
        }
    }

    /// What names mean that no service is called exactly; nothing unless every node says so.
    pub(crate) async fn seek(&self, names: Vec<Sought>) -> Option<Vec<Found>> {
        match self.ask_control(Ask::Named(names)).await? {
            AskResponse::Named(found) => Some(found),
            _ => None,
        }
    }

    /// Subscribes, and waits for the first list.
    pub(super) async fn follow(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        (register_id, wanted): (RegisterId, Wanted),
        is_once: bool,
    ) -> Result<Bytes, String> {
        let data_info_id = service.data_info_id(&mut self.names.borrow_mut());
        let list = connection.await_list(register_id.clone(), is_once);
        let request = Request::Instances {
            declared: self.declared(connection, &data_info_id, register_id.clone()),
            wanted,
            registers: true,
        };
        let list = match taken(self.ask(connection, request)).await {
            Ok(()) => rt::within(limits::NACOS_LIST_MAX, list).await,
            Err(untaken) => {
                connection.forget_list(&register_id);
                return Err(untaken.into());
            }
        };
        list.and_then(Result::ok).ok_or_else(|| {
            connection.forget_list(&register_id);
            "instance list not available yet; retry".to_owned()
        })
    }

    pub(super) fn unfollow(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        (register_id, wanted): (RegisterId, Wanted),
    ) -> oneshot::Receiver<Word> {
        let data_info_id = service.data_info_id(&mut self.names.borrow_mut());
        let request = Request::Instances {
            declared: self.declared(connection, &data_info_id, register_id),
            wanted,
            registers: false,
        };
        self.ask(connection, request)
    }

    pub(super) fn wanted(&self, clusters: &str, only_healthy: bool, is_grouped: bool) -> Wanted {
        Wanted {
            clusters: self.names.borrow_mut().intern(clusters),
            only_healthy,
            is_grouped,
        }
    }

    pub(super) fn declared(
        &self,
        connection: &Connection,
        data_info_id: &DataInfoId,
        register_id: RegisterId,
    ) -> Declared {
        let zone = self.rules.worlds.zone_of(&register_id);
        let zone = zone.map(|zone| self.names.borrow_mut().intern(zone));
        Declared {
            data_info_id: data_info_id.clone(),
            register_id,
            // An instance is whatever was said of it last, by whichever connection: none has versions to go by.
            version: 1,
            timestamp: i64::try_from(Clock::now().wall_ms).unwrap_or(i64::MAX),
            zone: zone.unwrap_or_else(|| Name::clone(&self.rules.zone)),
            app: Name::clone(&connection.app.borrow()),
        }
    }

    /// Has the session hear a request.
    pub(super) fn ask(
        &self,
        connection: &Rc<Connection>,
        request: Request,
    ) -> oneshot::Receiver<Word> {
        let number = connection.next_number();
        let answer = connection.await_answer(number);
        self.note(connection, Heard::Asked { number, request });
        answer
    }
}

/// The registration id and the published text of an instance.
///
/// The request size does not bound them: escaping triples metadata, and each update can add keys.
pub(super) fn encode_instance(instance: &Instance) -> Result<(RegisterId, String), String> {
    let (id, text) = (register_id(instance), instance.to_string());
    // The cluster name may be stored once more, as the zone.
    let bytes = id.text_bytes() + text.len() + instance.cluster.len();
    if bytes > INSTANCE_BYTES_MAX {
        return Err(format!(
            "instance takes {bytes} bytes when encoded: limit is {INSTANCE_BYTES_MAX}; reduce its metadata"
        ));
    }
    Ok((id, text))
}

/// A request for the log.
fn shortened(request: &Call) -> String {
    let name = |it: &Service| {
        format!(
            "service={:?} group={:?} namespace={:?}",
            it.name, it.group, it.namespace
        )
    };
    let text = match request {
        Call::ServerCheck => "server check".to_owned(),
        Call::HealthCheck => "health check".to_owned(),
        Call::Publish {
            service, instances, ..
        } => {
            let instances: Vec<_> = instances.iter().map(Instance::to_string).collect();
            format!(
                "set instances {} instances=[{}]",
                name(service),
                instances.join(", ")
            )
        }
        Call::Persist {
            persistent,
            is_over,
            ..
        } => {
            let action = if *is_over { "deregister" } else { "register" };
            let (service, instance) = (name(&persistent.service), &persistent.instance);
            format!("{action} persistent instance {service} instance={instance}")
        }
        Call::Subscribe {
            service,
            clusters,
            subscribes,
        } => {
            let action = if *subscribes {
                "subscribe"
            } else {
                "unsubscribe"
            };
            format!("{action} {} clusters={clusters:?}", name(service))
        }
        Call::Query {
            service,
            clusters,
            only_healthy,
        } => {
            format!(
                "query {} clusters={clusters:?} healthyOnly={only_healthy}",
                name(service)
            )
        }
        Call::Configuration(_) => "configuration request".to_owned(),
        Call::List { group, page } => format!(
            "list services group={:?} namespace={:?} pageNo={} pageSize={}",
            group.group, group.namespace, page.number, page.size
        ),
    };
    text.chars().take(TRACED_CHARS).collect()
}

/// Why the session did not take something.
pub(super) enum Untaken {
    Refused(Refusal),
    /// Nobody is there any more who could be told.
    Over,
}

impl From<Untaken> for String {
    fn from(untaken: Untaken) -> Self {
        match untaken {
            Untaken::Refused(refusal) => refusal.to_string(),
            Untaken::Over => "the connection is closed".to_owned(),
        }
    }
}

pub(super) async fn taken(answer: oneshot::Receiver<Word>) -> Result<(), Untaken> {
    match answer.await {
        Ok(Word::Refused(refused)) => Err(Untaken::Refused(refused.refusal)),
        Ok(_) => Ok(()),
        Err(_) => Err(Untaken::Over),
    }
}

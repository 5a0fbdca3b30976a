//! Runs a third-party client library in a child process and sends it commands.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdin, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::Value as Json;
use tempfile::TempDir;

use crate::WAIT_TIMEOUT;
use crate::drivers::ClientKind;
use crate::messages::{Zones, sorted_strings};
use crate::program::{Rollcall, freeze, signal};
use crate::text::Text;

/// One line of a driver's JSON output.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DriverEvent {
    event: String,
    at: u64,
    id: Option<u64>,
    message: Option<String>,
    name: String,
    local_zone: Option<String>,
    zones: Option<Zones>,
    value: Option<Text>,
    class: String,
    data_id: Text,
    version: i64,
    answered: u64,
    result: Json,
}

/// The results of the calls to a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallResults {
    /// The number of successful calls.
    pub answered: u64,
    /// The error message of each failed call.
    pub failures: Vec<String>,
}

/// A list that the client passed to a subscriber's observer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedList {
    /// The time of the callback, in nanoseconds on the clock that all processes share.
    pub at: u64,
    /// The client's zone, as reported by the server.
    pub local_zone: Option<String>,
    /// The published strings by zone.
    pub zones: Zones,
}

impl ObservedList {
    /// The strings of all zones, sorted.
    pub fn strings(&self) -> Vec<Text> {
        sorted_strings(&self.zones)
    }
}

/// A client process. It is killed when dropped.
#[derive(Debug)]
pub struct SimClient {
    /// The client library that the process runs.
    pub kind: ClientKind,
    process: Child,
    commands: Option<ChildStdin>,
    events: Receiver<DriverEvent>,
    unread: VecDeque<DriverEvent>,
    next_id: u64,
    /// The number of publishes by each publisher, which is the version of its registration.
    publications: BTreeMap<String, i64>,
    /// The temporary home, if any, in which the library finds no cache of another process.
    _home: Option<TempDir>,
}

impl SimClient {
    /// Starts a driver.
    pub fn start(kind: ClientKind) -> Self {
        Self::start_with_env(kind, [])
    }

    /// Starts a driver with extra environment variables.
    pub fn start_with_env(
        kind: ClientKind,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        let home = tempfile::tempdir().expect("a temporary folder");
        let errors = match std::env::var_os("ROLLCALL_TEST_CLIENT_LOG") {
            Some(_) => Stdio::inherit(),
            None => Stdio::null(),
        };
        let mut client = Self::start_in(kind, variables, home.path(), errors);
        client._home = Some(home);
        client
    }

    /// Starts a driver that keeps its caches and log files in `home`, and writes its standard error to `errors`.
    pub fn start_in(
        kind: ClientKind,
        variables: impl IntoIterator<Item = (String, String)>,
        home: &Path,
        errors: Stdio,
    ) -> Self {
        crate::cpu::claim();
        let mut command = kind.command();
        command.envs(variables).env("DRIVER_HOME", home);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(errors);
        let mut process = command.spawn().expect("the driver starts");
        let commands = process.stdin.take();
        let events =
            spawn_event_reader(BufReader::new(process.stdout.take().expect("it was piped")));
        let mut client = Self {
            kind,
            process,
            commands,
            events,
            unread: VecDeque::new(),
            next_id: 0,
            publications: BTreeMap::new(),
            _home: None,
        };
        client.wait_for_event("its start", |event| event.event == "ready");
        client
    }

    /// Starts a driver and connects it to a node, from the default zone.
    pub fn connected_to(kind: ClientKind, node: &Rollcall) -> Self {
        Self::in_zone(kind, node, "DEFAULT_ZONE")
    }

    /// Starts a driver and connects it to a node, from a zone.
    pub fn in_zone(kind: ClientKind, node: &Rollcall, zone: &str) -> Self {
        let mut client = Self::start(kind);
        let endpoint = match kind.is_nacos() {
            true => node.nacos(),
            false => node.addresses.session,
        };
        client.connect(endpoint, zone, None);
        client
    }

    /// Points the client at a server discovery endpoint.
    pub fn connect(&mut self, endpoint: SocketAddr, zone: &str, instance: Option<&str>) {
        let (host, port) = (Text::from(endpoint.ip().to_string()).json(), endpoint.port());
        let instance = instance.map_or("null".to_owned(), |instance| Text::from(instance).json());
        let zone = Text::from(zone).json();
        self.send_command(
            "connect",
            &format!(
                r#""host":{host},"port":{port},"zone":{zone},"app":"tests","instance":{instance}"#
            ),
        );
    }

    /// Registers a publisher under a name. Returns the time, in nanoseconds.
    pub fn publish(&mut self, name: &str, data_id: impl Into<Text>, strings: &[Text]) -> u64 {
        let data_id = data_id.into().json();
        self.publications.insert(name.to_owned(), 1);
        self.send_named_command(
            "publish",
            name,
            &format!(r#","dataId":{data_id},"values":{}"#, json(strings)),
        )
    }

    /// Replaces a publisher's strings. Returns the time, in nanoseconds.
    pub fn republish(&mut self, name: &str, strings: &[Text]) -> u64 {
        *self.publications.entry(name.to_owned()).or_default() += 1;
        self.send_named_command("republish", name, &format!(r#","values":{}"#, json(strings)))
    }

    /// Changes an instance through the Java client's `NamingMaintainService`.
    pub fn update_instance(&mut self, service: &str, value: &str, enabled: bool, weight: f64) {
        let fields = format!(
            r#""dataId":"{service}","value":"{value}","enabled":{enabled},"weight":{weight}"#
        );
        self.send_command("update", &fields);
    }

    /// Registers a subscriber under a name.
    pub fn subscribe(&mut self, name: &str, data_id: impl Into<Text>, scope: &str) {
        let data_id = data_id.into().json();
        self.send_named_command(
            "subscribe",
            name,
            &format!(r#","dataId":{data_id},"scope":"{scope}""#),
        );
    }

    /// Registers a configurator under a name.
    pub fn configure(&mut self, name: &str, data_id: impl Into<Text>) {
        let data_id = data_id.into().json();
        self.send_named_command("configure", name, &format!(r#","dataId":{data_id}"#));
    }

    /// Removes a registration.
    pub fn unregister(&mut self, name: &str) {
        self.send_named_command("unregister", name, "");
    }

    /// Waits until the server has acknowledged the latest version of a publisher's registration.
    pub fn wait_for_ack(&mut self, name: &str, data_id: &str) {
        if self.kind == ClientKind::Node {
            let version = self.publications[name];
            self.wait_for_event(&format!("the acknowledgement of {name}"), |event| {
                event.event == "acknowledged"
                    && event.class == "PublisherRegister"
                    && event.data_id == data_id
                    && event.version >= version
            });
        } else {
            self.send_named_command("acknowledged", name, "");
        }
    }

    /// Returns the list that the client has cached for a subscriber.
    pub fn peek(&mut self, name: &str) -> Zones {
        self.send_named_command("peek", name, "");
        let event = self.wait_for_event(&format!("what {name} holds"), |event| {
            event.event == "peek" && event.name == name
        });
        event.zones.unwrap_or_default()
    }

    /// The names of all services of the default group, as a Nacos client lists them.
    pub fn services(&mut self) -> Vec<Text> {
        self.send_named_command("services", "all", "");
        let event = self.wait_for_event("all services", |event| event.event == "services");
        event.zones.and_then(|mut zones| zones.remove("all")).unwrap_or_default()
    }

    /// Waits for the next list that a subscriber's observer receives.
    pub fn list(&mut self, name: &str) -> ObservedList {
        to_observed_list(self.wait_for_event(&format!("a list for {name}"), |event| {
            event.event == "data" && event.name == name
        }))
    }

    /// Waits for the next list of any subscriber. Returns the subscriber's name and the list.
    pub fn any_list(&mut self) -> (String, ObservedList) {
        let event = self.wait_for_event("a list", |event| event.event == "data");
        (event.name.clone(), to_observed_list(event))
    }

    /// Reads a subscriber's lists until one matches. Returns all of them, with the match last.
    pub fn lists_until(
        &mut self,
        name: &str,
        is_match: impl Fn(&ObservedList) -> bool,
    ) -> Vec<ObservedList> {
        let mut lists = vec![self.list(name)];
        while !is_match(lists.last().expect("there is one")) {
            lists.push(self.list(name));
        }
        lists
    }

    /// Reads a subscriber's lists until one has exactly these strings, in any order. Returns all of
    /// them, with the match last.
    pub fn lists_until_strings<T: Clone + Into<Text>>(
        &mut self,
        name: &str,
        strings: &[T],
    ) -> Vec<ObservedList> {
        let mut wanted: Vec<Text> = strings.iter().cloned().map(Into::into).collect();
        wanted.sort();
        self.lists_until(name, |seen| seen.strings() == wanted)
    }

    /// Waits for the next value that a configurator's observer receives.
    pub fn config(&mut self, name: &str) -> Option<Text> {
        self.wait_for_event(&format!("a value for {name}"), |event| {
            event.event == "config" && event.name == name
        })
        .value
    }

    /// Reads a configurator's values until this one arrives.
    pub fn config_until(&mut self, name: &str, value: Option<&str>) {
        let wanted = value.map(Text::from);
        while self.config(name) != wanted {}
    }

    /// Like [`Self::config_until`], but returns false if the value does not arrive in `time`.
    pub fn config_within(&mut self, name: &str, value: Option<&str>, time: Duration) -> bool {
        let wanted = value.map(Text::from);
        let is_match = |event: &DriverEvent| {
            event.event == "config" && event.name == name && event.value == wanted
        };
        self.next_event(time, is_match).is_ok()
    }

    /// Takes the values that a configurator's observer has received so far.
    pub fn received_configs(&mut self, name: &str) -> Vec<Option<Text>> {
        self.unread.extend(self.events.try_iter());
        let events = self.take_unread("config", name).into_iter();
        events.map(|event| event.value).collect()
    }

    /// Reads a config entry from a Nacos server. The error is the library's.
    pub fn get_config(&mut self, data_id: &str) -> Result<Option<Text>, String> {
        self.try_command("get_config", serde_json::json!({ "dataId": data_id }))?;
        let event = self.wait_for_event(data_id, |event| event.event == "entry");
        Ok(event.value)
    }

    /// Takes the lines that the process has logged as errors before its last response.
    pub fn logged_errors(&mut self) -> Vec<String> {
        let errors = self.take_unread("error", "").into_iter();
        errors.filter_map(|error| error.message).collect()
    }

    /// Sends a command with the fields of this object, and asserts that it succeeds.
    pub fn command(&mut self, what: &str, fields: Json) {
        if let Err(error) = self.try_command(what, fields.clone()) {
            let errors = self.logged_errors();
            panic!("{:?}: {what} {fields}: {error}; logged: {errors:#?}", self.kind);
        }
    }

    /// Sends a command with the fields of this object. The error is the library's.
    pub fn try_command(&mut self, what: &str, fields: Json) -> Result<(), String> {
        let fields = fields.to_string();
        let answer = self.exchange(what, &fields[1..fields.len() - 1]);
        match answer.event.as_str() {
            "done" => Ok(()),
            _ => Err(answer.message.unwrap_or_default()),
        }
    }

    /// Like [`Self::try_command`], for a command that sends a `result` event.
    pub fn query(&mut self, what: &str, fields: Json) -> Result<Json, String> {
        self.try_command(what, fields)?;
        Ok(self.wait_for_event(what, |event| event.event == "result").result)
    }

    /// Collects the lists that a subscriber's observer receives during `time`.
    pub fn lists_during(&mut self, name: &str, time: Duration) -> Vec<ObservedList> {
        let deadline = Instant::now() + time;
        loop {
            match self.events.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(event) => self.unread.push_back(event),
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => panic!("{:?} ended", self.kind),
            }
        }
        let lists = self.take_unread("data", name).into_iter();
        lists.map(to_observed_list).collect()
    }

    /// Waits until the provider at this address has answered a subscriber's call.
    pub fn wait_for_call(&mut self, name: &str, address: &str) {
        let address = Some(Text::from(address));
        self.wait_for_event(&format!("an answer from {address:?}"), |event| {
            event.event == "called" && event.name == name && event.value == address
        });
    }

    /// Returns the results of a subscriber's calls since they were last requested.
    pub fn calls(&mut self, name: &str) -> CallResults {
        self.send_named_command("calls", name, "");
        let summary = self.wait_for_event(&format!("the calls of {name}"), |event| {
            event.event == "calls" && event.name == name
        });
        let failures = self.take_unread("failure", name).into_iter();
        CallResults {
            answered: summary.answered,
            failures: failures.filter_map(|failure| failure.message).collect(),
        }
    }

    /// Kills the process, so that it cannot unregister.
    pub fn kill(mut self) {
        self.process.kill().expect("a child process");
        self.process.wait().expect("a child process");
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Suspends the process. Its connection stays open but silent.
    pub fn freeze(&self) {
        freeze(self.process.id());
    }

    /// Resumes a frozen process.
    pub fn thaw(&self) {
        signal(self.process.id(), "CONT");
    }

    /// Sends a command about the registration with this name.
    fn send_named_command(&mut self, what: &str, name: &str, rest: &str) -> u64 {
        let name = Text::from(name).json();
        self.send_command(what, &format!(r#""name":{name}{rest}"#))
    }

    fn send_command(&mut self, what: &str, rest: &str) -> u64 {
        let answer = self.exchange(what, rest);
        assert_eq!(answer.event, "done", "{what} {rest}: {:?}", answer.message);
        answer.at
    }

    fn exchange(&mut self, what: &str, rest: &str) -> DriverEvent {
        self.next_id += 1;
        let id = self.next_id;
        let commands = self.commands.as_mut().expect("stdin is open");
        let comma = if rest.is_empty() { "" } else { "," };
        writeln!(commands, r#"{{"id":{id},"do":"{what}"{comma}{rest}}}"#)
            .expect("the driver reads its commands");
        self.wait_for_event(&format!("the answer to {what}"), |event| event.id == Some(id))
    }

    /// Removes and returns the unread events of this kind and name.
    fn take_unread(&mut self, kind: &str, name: &str) -> VecDeque<DriverEvent> {
        let (wanted, others) =
            self.unread.drain(..).partition(|event| event.event == kind && event.name == name);
        self.unread = others;
        wanted
    }

    fn wait_for_event(
        &mut self,
        wanted: &str,
        is_match: impl Fn(&DriverEvent) -> bool,
    ) -> DriverEvent {
        self.next_event(WAIT_TIMEOUT, is_match).unwrap_or_else(|why| {
            panic!("{:?}: {wanted} did not come ({why}); unread: {:#?}", self.kind, self.unread)
        })
    }

    fn next_event(
        &mut self,
        timeout: Duration,
        is_match: impl Fn(&DriverEvent) -> bool,
    ) -> Result<DriverEvent, RecvTimeoutError> {
        if let Some(index) = self.unread.iter().position(&is_match) {
            return Ok(self.unread.remove(index).expect("a valid index"));
        }
        let deadline = Instant::now() + timeout;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let event = self.events.recv_timeout(left)?;
            if is_match(&event) {
                return Ok(event);
            }
            self.unread.push_back(event);
        }
    }
}

impl Drop for SimClient {
    fn drop(&mut self) {
        // SIGKILL also kills a frozen process.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn spawn_event_reader(lines: impl BufRead + Send + 'static) -> Receiver<DriverEvent> {
    let (sender, events) = mpsc::channel();
    std::thread::spawn(move || {
        for line in lines.lines().map_while(Result::ok) {
            let event = serde_json::from_str(&line)
                .unwrap_or_else(|error| panic!("{error} in {line:.300}"));
            if sender.send(event).is_err() {
                return;
            }
        }
    });
    events
}

fn to_observed_list(event: DriverEvent) -> ObservedList {
    ObservedList {
        at: event.at,
        local_zone: event.local_zone,
        zones: event.zones.unwrap_or_default(),
    }
}

fn json(strings: &[Text]) -> String {
    let strings: Vec<_> = strings.iter().map(Text::json).collect();
    format!("[{}]", strings.join(","))
}

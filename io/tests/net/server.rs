//! The test server: cores that run the real event loop around a scripted service.

use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rollcall_cluster::admission::connections::{Admission, ConnectionLimits};
use rollcall_io::clock::Clock;
use rollcall_io::executor::{
    CoreAssignment, RunningCore, Wakeup, available_cpus, plan_cores, start_core,
};
use rollcall_io::listener::bind_all;
use rollcall_io::net::{
    Flow, FrameLen, FrameService, Framing, Net, NetOptions, Outgoing, TransportKind,
};
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::support::shared_body::SharedBody;
use socket2::{Domain, Socket, Type};

/// How long a test waits for what must happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
/// A timer that a test lets expire, but that must outlast a delay of the test's thread.
pub(crate) const SHORT_TIMER: Duration = Duration::from_secs(3);
/// Longest payload of the tests' frames.
const PAYLOAD_MAX: usize = 16 << 20;

/// Frames of the tests: a length of four bytes, then the payload.
pub(crate) struct Lengths;

impl Framing for Lengths {
    type Error = usize;

    fn frame_len(bytes: &[u8]) -> Result<FrameLen, usize> {
        let Some(head) = bytes.first_chunk() else {
            return Ok(FrameLen::Incomplete { needed: 4 });
        };
        let payload = u32::from_be_bytes(*head) as usize;
        if payload > PAYLOAD_MAX {
            return Err(payload);
        }
        let len = 4 + payload;
        Ok(if bytes.len() < len {
            FrameLen::Incomplete { needed: len }
        } else {
            FrameLen::Complete(len)
        })
    }
}

/// A frame with this payload.
pub(crate) fn frame(payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).expect("a short payload");
    [&len.to_be_bytes(), payload].concat()
}

/// Reads exactly `len` bytes.
pub(crate) fn receive(stream: &mut TcpStream, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    stream.read_exact(&mut bytes).expect("an answer in time");
    bytes
}

/// An event that a core's service received.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    Opened(ConnectId),
    Frame(ConnectId, usize),
    Sent(u32),
    Writable(ConnectId),
    Closed(ConnectId, SocketEndedBy),
}

/// What the service does with a frame.
#[derive(Clone)]
pub(crate) enum ScriptedReply {
    /// Sends it back.
    Echo,
    /// Sends it back with a shared body behind it.
    WithBody(Vec<u8>),
    /// Accepts it without a response.
    Nothing,
    /// Declines it.
    Pause,
    /// Sends it back and closes.
    EchoAndClose(SocketEndedBy),
}

/// The service of one core.
pub(crate) struct Script {
    pub(crate) reply: ScriptedReply,
    seen: mpsc::Sender<Seen>,
    body: Option<Rc<SharedBody>>,
}

impl Script {
    fn see(&self, seen: Seen) {
        // The receiver is gone once the test has ended.
        let _ = self.seen.send(seen);
    }
}

impl FrameService<Lengths> for Script {
    fn opened(&mut self, id: ConnectId, _: SocketAddr, _: SocketAddr) {
        self.see(Seen::Opened(id));
    }

    fn frame(&mut self, id: ConnectId, bytes: &[u8], out: &mut Outgoing) -> Flow {
        match &self.reply {
            ScriptedReply::Pause => return Flow::Pause,
            ScriptedReply::Nothing => {}
            ScriptedReply::WithBody(body) => {
                let shared = self
                    .body
                    .get_or_insert_with(|| Rc::new(SharedBody::new(Bytes::from(body.clone()))));
                out.bytes().extend_from_slice(bytes);
                out.shared(shared);
                out.mark(7);
            }
            ScriptedReply::Echo | ScriptedReply::EchoAndClose(_) => {
                out.bytes().extend_from_slice(bytes)
            }
        }
        self.see(Seen::Frame(id, bytes.len()));
        match self.reply {
            ScriptedReply::EchoAndClose(ended_by) => Flow::Close(ended_by),
            _ => Flow::Continue,
        }
    }

    fn bad_frame(&mut self, _: ConnectId, error: &usize, out: &mut Outgoing) {
        out.bytes().extend_from_slice(format!("bad frame of {error} bytes").as_bytes());
    }

    fn sent(&mut self, _: ConnectId, tag: u32) {
        self.see(Seen::Sent(tag));
    }

    fn writable(&mut self, id: ConnectId) {
        self.see(Seen::Writable(id));
    }

    fn closed(&mut self, id: ConnectId, ended_by: SocketEndedBy) {
        self.see(Seen::Closed(id, ended_by));
    }
}

type Command = Box<dyn FnOnce(&mut Net<Lengths>, &mut Script) + Send>;

/// A running server, stopped on drop.
pub(crate) struct TestNetServer {
    pub(crate) address: SocketAddr,
    pub(crate) seen: mpsc::Receiver<Seen>,
    cores: Vec<Core>,
    stop: Arc<AtomicBool>,
    /// Turns that all cores took.
    turns: Arc<AtomicU64>,
}

struct Core {
    assignment: CoreAssignment,
    commands: mpsc::Sender<Command>,
    running: Option<RunningCore>,
}

impl TestNetServer {
    pub(crate) fn start(
        kind: TransportKind,
        cores: usize,
        reply: &ScriptedReply,
        settings: &NetOptions,
    ) -> Self {
        Self::start_with(kind, cores, reply, settings, ConnectionLimits::default())
    }

    pub(crate) fn start_with(
        kind: TransportKind,
        cores: usize,
        reply: &ScriptedReply,
        settings: &NetOptions,
        limits: ConnectionLimits,
    ) -> Self {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self::start_at(loopback, kind, cores, reply, settings, limits)
    }

    pub(crate) fn start_at(
        address: SocketAddr,
        kind: TransportKind,
        cores: usize,
        reply: &ScriptedReply,
        settings: &NetOptions,
        limits: ConnectionLimits,
    ) -> Self {
        let listening = bind_all(address, cores).expect("a free port");
        let address = listening.address;
        let (seen_sender, seen) = mpsc::channel();
        let stop = Arc::new(AtomicBool::new(false));
        let turns = Arc::new(AtomicU64::new(0));
        let admission = Admission::new(limits);
        let assignments = plan_cores(Some(cores), &available_cpus()).expect("some cores");
        let start_one = |(assignment, listener): (CoreAssignment, TcpListener)| {
            let (commands, to_do) = mpsc::channel();
            let (reply, seen) = (reply.clone(), seen_sender.clone());
            let (own_assignment, settings) = (assignment.clone(), settings.clone());
            let (stop, admission) = (Arc::clone(&stop), Arc::clone(&admission));
            let turns = Arc::clone(&turns);
            let running = start_core(&assignment, move |wakeup| async move {
                let CoreAssignment { core, wake_handle, .. } = own_assignment;
                let net = Net::new(core, kind, vec![listener], &wake_handle, admission, settings)
                    .expect("a transport");
                drive(wakeup, net, Script { reply, seen, body: None }, to_do, stop, turns).await;
            });
            Core { assignment, commands, running: Some(running.expect("an executor")) }
        };
        let cores = assignments.into_iter().zip(listening.listeners).map(start_one).collect();
        Self { address, seen, cores, stop, turns }
    }

    /// Turns that its cores have taken.
    pub(crate) fn turns(&self) -> u64 {
        self.turns.load(Ordering::SeqCst)
    }

    pub(crate) fn connect(&self) -> TcpStream {
        self.try_connect().expect("a listener")
    }

    /// Connects to a server whose reset may arrive before this returns.
    pub(crate) fn try_connect(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(self.address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Connects a client with a small receive buffer.
    pub(crate) fn connect_with_small_window(&self) -> TcpStream {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.set_recv_buffer_size(16 << 10).expect("a valid size");
        socket.connect(&self.address.into()).expect("a listener");
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(TIMEOUT)).expect("a valid time-out");
        stream.set_write_timeout(Some(TIMEOUT)).expect("a valid time-out");
        stream
    }

    /// Waits until something is true on a core.
    pub(crate) fn wait_until(
        &self,
        core: usize,
        is_true: impl Fn(&mut Net<Lengths>) -> bool + Send + Clone + 'static,
    ) {
        let started = Instant::now();
        loop {
            let is_true = is_true.clone();
            if self.query(core, move |net, _| is_true(net)) {
                return;
            }
            assert!(started.elapsed() < TIMEOUT, "not true in time");
        }
    }

    /// Runs something on a core and waits for its answer.
    pub(crate) fn query<R: Send + 'static>(
        &self,
        core: usize,
        query: impl FnOnce(&mut Net<Lengths>, &mut Script) -> R + Send + 'static,
    ) -> R {
        let (answer, answered) = mpsc::channel();
        self.run_on(core, move |net, script| {
            answer.send(query(net, script)).expect("an asker");
        });
        answered.recv_timeout(TIMEOUT).expect("an answer in time")
    }

    /// Runs a closure on a core without waiting.
    pub(crate) fn run_on(
        &self,
        core: usize,
        command: impl FnOnce(&mut Net<Lengths>, &mut Script) + Send + 'static,
    ) {
        let command: Command = Box::new(command);
        self.cores[core].commands.send(command).expect("a running core");
        self.cores[core].assignment.wake_handle.wake();
    }

    /// Waits for an event for which `pick` returns a value.
    pub(crate) fn wait_for<R>(&self, mut pick: impl FnMut(&Seen) -> Option<R>) -> R {
        loop {
            let seen = self.seen.recv_timeout(TIMEOUT).expect("what is waited for, in time");
            if let Some(answer) = pick(&seen) {
                return answer;
            }
        }
    }

    pub(crate) fn opened(&self) -> ConnectId {
        self.wait_for(|seen| match seen {
            Seen::Opened(id) => Some(*id),
            _ => None,
        })
    }

    pub(crate) fn closed(&self) -> (ConnectId, SocketEndedBy) {
        self.wait_for(|seen| match seen {
            Seen::Closed(id, ended_by) => Some((*id, *ended_by)),
            _ => None,
        })
    }
}

impl Drop for TestNetServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        for core in &mut self.cores {
            core.assignment.wake_handle.wake();
            if let Some(running) = core.running.take() {
                let ended = running.join();
                assert!(
                    std::thread::panicking() || ended.is_ok(),
                    "a core has panicked: {ended:?}"
                );
            }
        }
    }
}

async fn drive(
    mut wakeup: Wakeup,
    mut net: Net<Lengths>,
    mut script: Script,
    to_do: mpsc::Receiver<Command>,
    stop: Arc<AtomicBool>,
    turns: Arc<AtomicU64>,
) {
    while !stop.load(Ordering::SeqCst) {
        turns.fetch_add(1, Ordering::SeqCst);
        let now = Clock::now();
        let mut worked = net.poll(now, &mut script);
        while let Ok(command) = to_do.try_recv() {
            worked = true;
            command(&mut net, &mut script);
        }
        net.flush();
        if worked {
            wakeup.yield_turn(now.monotonic).await;
        } else {
            wakeup.wait(|| net.prepare_sleep(Clock::now(), None)).await;
        }
    }
}

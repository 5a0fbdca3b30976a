//! An echo server with the structure of a real node: data cores, the mesh, a control executor and
//! signals.
//!
//! It shows the event loop of a core. The arguments are a port, a number of cores, and `ring` or
//! `plain`.

use std::env;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use rollcall_cluster::admission::connections::{Admission, ConnectionLimits};
use rollcall_io::clock::Clock;
use rollcall_io::executor::mesh::{self, Mesh, MeshAddress};
use rollcall_io::executor::signal::Signals;
use rollcall_io::executor::{
    CoreAssignment, WakeHandle, Wakeup, available_cpus, plan_cores, prepare_process, run_control,
    start_core,
};
use rollcall_io::listener::bind_all;
use rollcall_io::net::{
    Flow, FrameLen, FrameService, Framing, Net, NetOptions, Outgoing, TransportKind,
};
use rollcall_io::probe::probe;
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, CoreId};

/// Frames with a four-byte length prefix.
struct LengthPrefixed;

impl Framing for LengthPrefixed {
    type Error = usize;

    fn frame_len(bytes: &[u8]) -> Result<FrameLen, usize> {
        let Some(head) = bytes.first_chunk() else {
            return Ok(FrameLen::Incomplete { needed: 4 });
        };
        let len = 4 + u32::from_be_bytes(*head) as usize;
        if len > 8 << 20 {
            return Err(len);
        }
        Ok(if bytes.len() < len {
            FrameLen::Incomplete { needed: len }
        } else {
            FrameLen::Complete(len)
        })
    }
}

/// Sends every frame back.
struct Echo;

impl FrameService<LengthPrefixed> for Echo {
    fn opened(&mut self, _: ConnectId, _: SocketAddr, _: SocketAddr) {}

    fn frame(&mut self, _: ConnectId, bytes: &[u8], out: &mut Outgoing) -> Flow {
        out.bytes().extend_from_slice(bytes);
        Flow::Continue
    }

    fn bad_frame(&mut self, _: ConnectId, _: &usize, _: &mut Outgoing) {}
    fn sent(&mut self, _: ConnectId, _: u32) {}
    fn writable(&mut self, _: ConnectId) {}
    fn closed(&mut self, _: ConnectId, _: SocketEndedBy) {}
}

/// The messages sent over the mesh.
enum StopMessage {
    Stop,
    Stopped { connections: usize },
}

async fn drive(mut wakeup: Wakeup, mut net: Net<LengthPrefixed>, mut mesh: Mesh<StopMessage>) {
    let mut is_running = true;
    while is_running {
        let now = Clock::now();
        let mut worked = net.poll(now, &mut Echo);
        worked |= mesh.receive(|_, message| is_running &= !matches!(message, StopMessage::Stop));
        // A real core handles timers and performs effects here, with `net.out(id)` and
        // `mesh.send(address, message)`.
        if !is_running {
            mesh.send(
                MeshAddress::Control,
                StopMessage::Stopped { connections: net.connections() },
            );
        }
        net.flush();
        worked |= mesh.flush();
        if worked {
            wakeup.yield_turn(now.monotonic).await;
        } else {
            let deadline = None;
            wakeup.wait(|| mesh.is_quiet() && net.prepare_sleep(Clock::now(), deadline)).await;
        }
    }
}

async fn control(mut wakeup: Wakeup, mut mesh: Mesh<StopMessage>, mut signals: Signals) {
    while signals.take().is_none() {
        wakeup.wait(|| mesh.is_quiet()).await;
    }
    for core in 0..mesh.cores() {
        mesh.send(
            MeshAddress::Core(CoreId(u16::try_from(core).expect("core numbers fit in u16"))),
            StopMessage::Stop,
        );
    }
    let mut stopped = 0;
    while stopped < mesh.cores() {
        mesh.flush();
        mesh.receive(|from, message| {
            if let StopMessage::Stopped { connections } = message {
                stopped += 1;
                println!("{from:?} stopped with {connections} connections");
            }
        });
        if stopped < mesh.cores() {
            wakeup.wait(|| mesh.is_quiet()).await;
        }
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    prepare_process();
    let mut arguments = env::args().skip(1);
    let port = arguments.next().map_or(Ok(0), |port| port.parse())?;
    let cores = arguments.next().map(|cores| cores.parse()).transpose()?;
    let assignments = plan_cores(cores, &available_cpus())?;
    let host = probe()?;
    let kind = if arguments.next().as_deref() == Some("plain") {
        TransportKind::Plain
    } else {
        host.transport
    };
    let listening = bind_all(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), assignments.len())?;
    let admission = Admission::new(ConnectionLimits::default());
    let control_wake_handle = WakeHandle::new()?;
    let signals = Signals::catch(&control_wake_handle)?;
    let wake_handles: Vec<_> =
        assignments.iter().map(|assignment| assignment.wake_handle.clone()).collect();
    let mut meshes = mesh::connect(&wake_handles, &control_wake_handle);
    let control_mesh = meshes.pop().expect("the last mesh is the control executor's");

    let mut running = Vec::new();
    for ((assignment, mesh), listener) in
        assignments.into_iter().zip(meshes).zip(listening.listeners)
    {
        let admission = Arc::clone(&admission);
        let CoreAssignment { core, wake_handle, .. } = assignment.clone();
        running.push(start_core(&assignment, move |wakeup| async move {
            let net = Net::new(
                core,
                kind,
                vec![listener],
                &wake_handle,
                admission,
                NetOptions::default(),
            );
            drive(wakeup, net.expect("the probe verified this transport"), mesh).await;
        })?);
    }
    println!("listening on {} over {kind:?}", listening.address);
    run_control(&control_wake_handle, |wakeup| control(wakeup, control_mesh, signals))?;
    for core in running {
        core.join().map_err(|_| "a core has panicked")?;
    }
    Ok(())
}

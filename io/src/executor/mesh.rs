//! Channels between the cores of a process. Messages stay in order and travel in batches, and no
//! sender ever blocks.
//!
//! A channel has one writer, one reader and a few slots, each holding a batch. Without a free slot,
//! messages wait in the writer's outbox and leave later as one larger batch. Empty batches return
//! on a second channel, so a busy mesh allocates nothing. A sleeping reader is woken once per
//! flush.
//!
//! Only channels that have messages are visited, so an idle turn costs the same with any number of
//! cores.

mod senders;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use rollcall_cluster::limits;
use rollcall_protocol::model::names::CoreId;
use rtrb::{Consumer, Producer, RingBuffer};

use crate::wake_handle::WakeHandle;
use senders::ReadySenders;

/// A participant in the mesh: a data core or the control executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MeshAddress {
    /// A data core.
    Core(CoreId),
    /// The control executor.
    Control,
}

/// One participant's ends of all its channels.
#[derive(Debug)]
pub struct Mesh<M> {
    address: MeshAddress,
    cores: usize,
    outgoing: Vec<OutChannel<M>>,
    incoming: Vec<InChannel<M>>,
    /// The outgoing channels whose outbox is not empty.
    unflushed: Vec<usize>,
    /// The incoming channels that may have a batch.
    ready: Arc<ReadySenders>,
}

#[derive(Debug)]
struct OutChannel<M> {
    reader: WakeHandle,
    reader_ready: Arc<ReadySenders>,
    outbox: Vec<M>,
    sent_batches: u64,
    full: Producer<Vec<M>>,
    empty: Consumer<Vec<M>>,
    waits: Arc<AtomicBool>,
}

#[derive(Debug)]
struct InChannel<M> {
    full: Consumer<Vec<M>>,
    empty: Producer<Vec<M>>,
    writer: WakeHandle,
    /// Set by a writer that goes to sleep while the channel is full.
    writer_waits: Arc<AtomicBool>,
}

/// Connects all `cores` and `control`. Returns the cores' meshes in order, then the control
/// executor's.
pub fn connect<M: Send>(cores: &[WakeHandle], control: &WakeHandle) -> Vec<Mesh<M>> {
    connect_with(cores, control, limits::CORE_CHANNEL_SLOTS)
}

fn connect_with<M: Send>(cores: &[WakeHandle], control: &WakeHandle, slots: usize) -> Vec<Mesh<M>> {
    let participants = cores.len() + 1;
    let mut meshes: Vec<_> = (0..participants)
        .map(|index| Mesh {
            address: address_at(index, cores.len()),
            cores: cores.len(),
            outgoing: Vec::with_capacity(participants),
            incoming: Vec::with_capacity(participants),
            unflushed: Vec::new(),
            ready: Arc::default(),
        })
        .collect();
    let wake_handles = || cores.iter().chain([control]);
    for (from, writer) in wake_handles().enumerate() {
        for (to, reader) in wake_handles().enumerate() {
            let (full, taken) = RingBuffer::new(slots);
            // The reader returns every emptied batch: one for each slot, plus the one that it is
            // reading.
            let (returned, empty) = RingBuffer::new(slots + 1);
            let waits = Arc::new(AtomicBool::new(false));
            let reader = reader.clone();
            let writer = writer.clone();
            let writer_waits = Arc::clone(&waits);
            let reader_ready = Arc::clone(&meshes[to].ready);
            meshes[from].outgoing.push(OutChannel {
                reader,
                reader_ready,
                outbox: Vec::new(),
                sent_batches: 0,
                full,
                empty,
                waits,
            });
            meshes[to].incoming.push(InChannel {
                full: taken,
                empty: returned,
                writer,
                writer_waits,
            });
        }
    }
    meshes
}

fn address_at(index: usize, cores: usize) -> MeshAddress {
    if index == cores {
        return MeshAddress::Control;
    }
    MeshAddress::Core(CoreId(u16::try_from(index).expect("core numbers fit in u16")))
}

impl<M: Send> Mesh<M> {
    /// The participant that owns this mesh.
    pub fn address(&self) -> MeshAddress {
        self.address
    }

    /// How many data cores take part.
    pub fn cores(&self) -> usize {
        self.cores
    }

    /// Queues a message for the next flush, after all earlier ones to the same participant. A
    /// participant may send to itself.
    ///
    /// The message must arrive, so it is never refused. The caller must check [`Self::has_room`]
    /// before reading input that produces such messages.
    pub fn send(&mut self, to: MeshAddress, message: M) {
        let index = self.index(to);
        let outbox = &mut self.outgoing[index].outbox;
        if outbox.is_empty() {
            self.unflushed.push(index);
        }
        // Bounded by `has_room`, which the caller checks before reading more input.
        outbox.push(message);
    }

    /// Whether no outbox for a data core is far beyond its limit. Input that was already read may
    /// still add to one.
    pub fn has_room(&self) -> bool {
        self.longest_core_outbox() < limits::OUTBOX_MESSAGES_HARD_MAX
    }

    /// The most messages that wait for any one data core.
    pub fn longest_core_outbox(&self) -> usize {
        let to_cores = self.unflushed.iter().filter(|&&index| index < self.cores);
        to_cores.map(|&index| self.outgoing[index].outbox.len()).max().unwrap_or(0)
    }

    /// Whether the outbox for `to` has reached its limit.
    pub fn is_full(&self, to: MeshAddress) -> bool {
        self.queued(to) >= limits::OUTBOX_MESSAGES_MAX
    }

    /// Like `send`, but returns the message if the outbox is full. For requests that the sender can
    /// retry.
    pub fn try_send(&mut self, to: MeshAddress, message: M) -> Result<(), M> {
        if self.is_full(to) {
            return Err(message);
        }
        self.send(to, message);
        Ok(())
    }

    /// The number of messages waiting in the outbox for `to`.
    pub fn queued(&self, to: MeshAddress) -> usize {
        self.outgoing[self.index(to)].outbox.len()
    }

    /// Moves the outboxes into the channels, one batch each, and wakes sleeping readers. Returns
    /// false if nothing was sent.
    pub fn flush(&mut self) -> bool {
        let (me, before) = (self.index(self.address), self.unflushed.len());
        self.unflushed.retain(|&index| !self.outgoing[index].flush(me));
        self.unflushed.len() < before
    }

    /// The number of batches sent to data cores.
    pub fn sent_batches(&self) -> u64 {
        let to_cores = self.outgoing.iter().take(self.cores);
        to_cores.map(|it| it.sent_batches).sum()
    }

    /// Passes on the received messages, at most one channel's capacity per sender and call. Returns
    /// false if there were none.
    pub fn receive(&mut self, mut take: impl FnMut(MeshAddress, M)) -> bool {
        let mut received = false;
        for index in self.ready.take() {
            let (channel, from) = (&mut self.incoming[index], address_at(index, self.cores));
            let batches = channel.full.slots();
            for _ in 0..batches {
                let Ok(mut batch) = channel.full.pop() else {
                    break;
                };
                batch.drain(..).for_each(|message| take(from, message));
                channel.recycle(batch);
            }
            if batches > 0 {
                received = true;
                channel.wake_writer();
            }
        }
        received
    }

    /// Whether there is nothing to read or flush. Call it while the core is marked asleep, so that
    /// a later change to a channel wakes it.
    pub fn is_quiet(&self) -> bool {
        self.ready.is_empty()
            && self.unflushed.iter().all(|&index| self.outgoing[index].cannot_flush())
    }

    fn index(&self, address: MeshAddress) -> usize {
        match address {
            MeshAddress::Core(core) => {
                assert!(
                    core.index() < self.cores,
                    "core {} is out of range for {} cores",
                    core.0,
                    self.cores
                );
                core.index()
            }
            MeshAddress::Control => self.cores,
        }
    }
}

impl<M> OutChannel<M> {
    /// Whether nothing can be sent until the reader frees a slot, which then wakes this writer.
    fn cannot_flush(&self) -> bool {
        self.waits.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        self.full.is_full()
    }

    /// Sends the outbox of the participant with this index, unless the channel is full.
    fn flush(&mut self, sender: usize) -> bool {
        if self.full.is_full() {
            return false;
        }
        let next = self.empty.pop().unwrap_or_default();
        let batch = std::mem::replace(&mut self.outbox, next);
        let pushed = self.full.push(batch);
        assert!(pushed.is_ok(), "the queue's only producer checked for space");
        self.sent_batches += 1;
        self.reader_ready.insert(sender);
        self.reader.wake_if_asleep();
        true
    }
}

impl<M> InChannel<M> {
    fn recycle(&mut self, batch: Vec<M>) {
        // Drop oversized batches, so that a burst does not hold memory forever. A full return
        // channel only costs a later allocation.
        if batch.capacity() <= limits::CORE_BATCH_REUSE_MAX {
            let _ = self.empty.push(batch);
        }
    }

    fn wake_writer(&self) {
        fence(Ordering::SeqCst);
        if self.writer_waits.load(Ordering::Relaxed)
            && self.writer_waits.swap(false, Ordering::SeqCst)
        {
            self.writer.wake_if_asleep();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;
    use crate::clock::Clock;
    use crate::executor::{CoreAssignment, Wakeup, available_cpus, plan_cores, start_core};

    const MESSAGES: u64 = 200_000;

    fn new_wake_handle() -> WakeHandle {
        WakeHandle::new().expect("a descriptor")
    }

    fn core(number: u16) -> MeshAddress {
        MeshAddress::Core(CoreId(number))
    }

    fn received(mesh: &mut Mesh<u32>) -> Vec<(MeshAddress, u32)> {
        let mut all = Vec::new();
        mesh.receive(|from, message| all.push((from, message)));
        all
    }

    #[test]
    fn every_participant_reaches_all_including_itself() {
        let mut meshes =
            connect::<u32>(&[new_wake_handle(), new_wake_handle()], &new_wake_handle());
        let participants = [core(0), core(1), MeshAddress::Control];

        for (number, mesh) in meshes.iter_mut().enumerate() {
            assert_eq!(mesh.address(), participants[number]);
            participants.iter().for_each(|&to| mesh.send(to, number as u32));
            mesh.flush();
        }

        for mesh in &mut meshes {
            assert_eq!(received(mesh), [(core(0), 0), (core(1), 1), (MeshAddress::Control, 2)]);
            assert!(mesh.is_quiet());
        }
    }

    #[test]
    fn what_finds_no_slot_waits_and_keeps_its_order() {
        let mut meshes =
            connect_with::<u32>(&[new_wake_handle(), new_wake_handle()], &new_wake_handle(), 1);
        let mut writer = meshes.remove(0);
        let mut reader = meshes.remove(0);

        for message in 0..5 {
            writer.send(core(1), message);
            writer.flush();
        }
        let first = received(&mut reader);
        assert_eq!(writer.queued(core(1)), 4);
        assert!(!writer.is_quiet());
        writer.flush();
        let rest = received(&mut reader);

        assert_eq!(
            [first, rest].concat(),
            (0..5).map(|message| (core(0), message)).collect::<Vec<_>>()
        );
    }

    #[test]
    fn a_full_outbox_gives_the_message_back() {
        let mut meshes =
            connect::<u32>(&[new_wake_handle(), new_wake_handle()], &new_wake_handle());
        let writer = &mut meshes[0];

        for message in 0..limits::OUTBOX_MESSAGES_MAX as u32 {
            writer.try_send(core(1), message).expect("room");
        }

        assert_eq!(writer.try_send(core(1), 7), Err(7));
        assert_eq!(writer.try_send(MeshAddress::Control, 7), Ok(()));
    }

    #[test]
    fn a_core_that_takes_nothing_leaves_no_room_until_it_does() {
        let mut meshes =
            connect_with::<u32>(&[new_wake_handle(), new_wake_handle()], &new_wake_handle(), 1);
        let mut writer = meshes.remove(0);
        let mut reader = meshes.remove(0);
        let most = limits::OUTBOX_MESSAGES_HARD_MAX as u32;
        (0..=most).for_each(|message| writer.send(MeshAddress::Control, message));
        assert!(writer.has_room(), "the control executor holds up no clients");
        writer.send(core(1), 0);
        writer.flush();

        let limit = limits::OUTBOX_MESSAGES_MAX as u32;
        (0..limit).for_each(|message| writer.send(core(1), message));
        assert!(writer.is_full(core(1)) && !writer.is_full(core(0)) && writer.has_room());
        (limit..most).for_each(|message| writer.send(core(1), message));
        writer.flush();
        assert!(!writer.has_room());

        received(&mut reader);
        writer.flush();
        assert!(writer.has_room());
    }

    #[test]
    fn cores_that_flood_each_other_through_one_slot_lose_and_reorder_nothing() {
        let assignments = plan_cores(Some(2), &available_cpus()).expect("cores");
        let wake_handles: Vec<_> =
            assignments.iter().map(|assignment| assignment.wake_handle.clone()).collect();
        let mut meshes = connect_with::<u64>(&wake_handles, &new_wake_handle(), 1);
        meshes.pop();
        let (done, ends) = mpsc::channel();

        let start_one = |(assignment, mesh): (&CoreAssignment, Mesh<u64>)| {
            let done = done.clone();
            start_core(assignment, move |wakeup| flood(wakeup, mesh, done)).expect("a core")
        };
        let running: Vec<_> = assignments.iter().zip(meshes).map(start_one).collect();

        for _ in 0..2 {
            assert_eq!(ends.recv_timeout(Duration::from_mins(5)), Ok(MESSAGES));
        }
        running.into_iter().for_each(|core| core.join().expect("no panic"));
    }

    /// Sends to the other core in bursts, sleeps when there is nothing to do, and expects the other's numbers in order.
    async fn flood(mut wakeup: Wakeup, mut mesh: Mesh<u64>, done: mpsc::Sender<u64>) {
        let other = if mesh.address() == core(0) { core(1) } else { core(0) };
        let (mut sent, mut expected) = (0, 0);
        while expected < MESSAGES || mesh.queued(other) > 0 || sent < MESSAGES {
            let burst = (sent % 7 + 1).min(MESSAGES - sent);
            (sent..sent + burst).for_each(|message| mesh.send(other, message));
            sent += burst;
            let mut worked = burst > 0;
            worked |= mesh.receive(|from, message| {
                assert_eq!((from, message), (other, expected));
                expected += 1;
            });
            worked |= mesh.flush();
            if worked {
                wakeup.yield_turn(Clock::monotonic()).await;
            } else {
                wakeup.wait(|| mesh.is_quiet()).await;
            }
        }
        done.send(expected).expect("a test that waits");
    }

    #[test]
    fn a_sleeping_core_is_woken_for_every_message_of_a_ping_pong() {
        let assignments = plan_cores(Some(2), &available_cpus()).expect("cores");
        let wake_handles: Vec<_> =
            assignments.iter().map(|assignment| assignment.wake_handle.clone()).collect();
        let mut meshes = connect_with::<u32>(&wake_handles, &new_wake_handle(), 1);
        meshes.pop();

        let running: Vec<_> = assignments
            .iter()
            .zip(meshes)
            .map(|(assignment, mesh)| {
                start_core(assignment, move |wakeup| ping_pong(wakeup, mesh)).expect("a core")
            })
            .collect();
        running.into_iter().for_each(|core| core.join().expect("no panic"));
    }

    async fn ping_pong(mut wakeup: Wakeup, mut mesh: Mesh<u32>) {
        const ROUNDS: u32 = 2_000;
        // A lost wake-up costs 100 ms, until the next periodic one. A busy host adds less to each round.
        const SLOW_ROUND: Duration = Duration::from_millis(90);
        let (other, starts) =
            if mesh.address() == core(0) { (core(1), true) } else { (core(0), false) };
        if starts {
            mesh.send(other, 0);
        }
        let (mut last, mut slow_rounds) = (0, 0);
        let mut answered_at = Clock::monotonic();
        while last < ROUNDS {
            let mut answer = None;
            mesh.receive(|_, message| answer = Some(message + 1));
            if let Some(answer) = answer {
                last = answer;
                let previous = std::mem::replace(&mut answered_at, Clock::monotonic());
                slow_rounds += u32::from(answered_at.since(previous) >= SLOW_ROUND);
                mesh.send(other, answer);
            }
            mesh.flush();
            wakeup.wait(|| mesh.is_quiet()).await;
        }
        mesh.flush();
        assert!(slow_rounds < ROUNDS / 10, "{slow_rounds} slow rounds");
    }
}

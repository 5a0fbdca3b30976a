//! The writes that wait on one node while its previous batch is committed.
//!
//! Concurrent writes share one commit, and a burst of them cannot crowd out the commands that keep
//! the cluster running.

use std::collections::VecDeque;
use std::time::Duration;

use super::command::{ConfigBatch, ConfigCommand};

use crate::limits;
use rollcall_protocol::machine::Instant;

/// A bounded queue of commands, each with the `R` that receives its result.
#[derive(Debug)]
pub struct ConfigWriteQueue<R> {
    writer: u64,
    last_sequence: u64,
    waiting: VecDeque<WaitingWrite<R>>,
    bytes: usize,
    /// The number of commands that the next batch waits for.
    expected: usize,
}

#[derive(Debug)]
struct WaitingWrite<R> {
    command: ConfigCommand,
    bytes: usize,
    queued_at: Instant,
    requester: R,
}

impl<R> ConfigWriteQueue<R> {
    /// Creates the queue of a process. `writer` must be random.
    pub fn new(writer: u64) -> Self {
        Self { writer, last_sequence: 0, waiting: VecDeque::new(), bytes: 0, expected: 0 }
    }

    /// Adds a command. Returns the requester if the queue is full.
    pub fn push(&mut self, now: Instant, command: ConfigCommand, requester: R) -> Result<(), R> {
        let bytes = command.encoded_bytes_max();
        if self.bytes + bytes > limits::CONFIG_QUEUE_BYTES_MAX {
            return Err(requester);
        }
        self.bytes += bytes;
        self.waiting.push_back(WaitingWrite { command, bytes, queued_at: now, requester });
        Ok(())
    }

    /// Removes the commands that have waited too long, and returns their requesters.
    pub fn take_expired(&mut self, now: Instant) -> Vec<R> {
        let is_expired =
            |it: &WaitingWrite<R>| now.since(it.queued_at) >= limits::CONFIG_QUEUE_TIMEOUT;
        let expired = self.take(self.waiting.partition_point(is_expired));
        expired.map(|it| it.requester).collect()
    }

    /// Removes all commands, and returns their requesters.
    pub fn take_all(&mut self) -> Vec<R> {
        let all = self.take(self.waiting.len());
        all.map(|it| it.requester).collect()
    }

    /// Records that a batch of `count` commands took `elapsed`, and returns how long the next one may wait until it [is complete](Self::is_gathered).
    ///
    /// Clients that write one entry after another would otherwise form two groups, each with a commit of its own.
    pub fn gather(&mut self, count: usize, elapsed: Duration) -> Option<Duration> {
        self.expected = self.waiting.len() + count;
        let is_worthwhile = count >= limits::CONFIG_GATHER_COMMANDS_MIN && !self.is_gathered();
        is_worthwhile.then(|| limits::CONFIG_GATHER_TIMEOUT.min(elapsed / 2))
    }

    /// Whether the expected commands have arrived, or fill a batch.
    pub fn is_gathered(&self) -> bool {
        self.waiting.len() >= self.expected.min(limits::CONFIG_BATCH_COMMANDS_MAX)
            || self.bytes >= limits::CONFIG_BATCH_BYTES_MAX
    }

    /// The next batch and the requester of each of its commands. The previous batch must have ended.
    pub fn next_batch(&mut self) -> Option<(ConfigBatch, Vec<R>)> {
        let mut bytes = self.waiting.front()?.bytes;
        let further = self.waiting.iter().take(limits::CONFIG_BATCH_COMMANDS_MAX).skip(1);
        let fitting = further.take_while(|it| {
            bytes += it.bytes;
            bytes <= limits::CONFIG_BATCH_BYTES_MAX
        });
        let count = 1 + fitting.count();
        let (commands, requesters): (Vec<_>, _) =
            self.take(count).map(|it| (it.command, it.requester)).unzip();

        self.last_sequence += 1;
        let batch = ConfigBatch {
            writer: self.writer,
            sequence: self.last_sequence,
            is_retry: false,
            commands,
        };
        Some((batch, requesters))
    }

    fn take(&mut self, count: usize) -> impl Iterator<Item = WaitingWrite<R>> {
        let taken = self.waiting.iter().take(count);
        self.bytes -= taken.map(|it| it.bytes).sum::<usize>();
        self.waiting.drain(..count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_store::tests::put;

    fn batch_sizes(queue: &mut ConfigWriteQueue<usize>) -> Vec<(u64, usize)> {
        let batches = std::iter::from_fn(|| queue.next_batch());
        batches.map(|(batch, requesters)| (batch.sequence, requesters.len())).collect()
    }

    #[test]
    fn a_batch_is_limited_in_commands_and_in_bytes() {
        let mut queue = ConfigWriteQueue::new(7);
        let (small, large) = (put("a", "x"), put("a", &"x".repeat(600_000)));
        let commands = std::iter::repeat_n(small, 300).chain([large.clone(), large]);
        for (number, command) in commands.enumerate() {
            assert_eq!(queue.push(Instant(0), command, number), Ok(()));
        }

        assert_eq!(batch_sizes(&mut queue), [(1, 256), (2, 45), (3, 1)]);
    }

    #[test]
    fn only_a_batch_of_several_commands_makes_the_next_wait_for_their_clients() {
        let mut queue = ConfigWriteQueue::new(7);
        let push = |queue: &mut ConfigWriteQueue<usize>, bytes| {
            assert_eq!(queue.push(Instant(0), put("a", &"x".repeat(bytes)), 0), Ok(()));
            queue.is_gathered()
        };
        let (short, long) = (Duration::from_millis(4), Duration::from_secs(4));
        push(&mut queue, 1);

        assert_eq!(queue.gather(1, long), None);
        assert_eq!(queue.gather(4, long), Some(limits::CONFIG_GATHER_TIMEOUT));
        assert_eq!(queue.gather(4, short), Some(short / 2));
        assert_eq!([1; 4].map(|it| push(&mut queue, it)), [false, false, false, true]);
        assert_eq!(queue.gather(4, short), Some(short / 2));
        assert!(push(&mut queue, limits::CONFIG_BATCH_BYTES_MAX));
        assert_eq!(queue.gather(4, short), None);
    }

    #[test]
    fn a_full_queue_refuses_writes_until_old_ones_expire() {
        let mut queue = ConfigWriteQueue::new(7);
        let large = put("a", &"x".repeat(limits::CONFIG_BATCH_BYTES_MAX));
        let later = Instant(0) + limits::CONFIG_QUEUE_TIMEOUT;

        let refused =
            (0..100).find(|&number| queue.push(Instant(0), large.clone(), number).is_err());

        assert_eq!(refused, Some(63));
        assert!(queue.take_expired(Instant(1)).is_empty());
        assert_eq!(queue.take_expired(later).len(), 63);
        assert_eq!(queue.push(later, large, 100), Ok(()));
        assert_eq!(queue.take_all(), [100]);
    }
}

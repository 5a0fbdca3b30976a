//! Hands a core's history to the writer thread.

use rollcall_base::data::history::HistoryStore;
use rollcall_core::history::Recorder;
use rollcall_core::machine::Instant;

use super::Worker;

impl Worker {
    /// Starts to record the history, unless it is off.
    pub(crate) fn with_history(mut self, store: Option<HistoryStore>) -> Self {
        if let Some(store) = &store {
            let recorder = Recorder::new(store.pool().clone());
            self.handler.engine.data_mut().record_history(recorder);
        }
        self.history = store;
        self
    }

    pub(super) fn history_due_at(&self) -> Option<Instant> {
        self.handler.engine.data().history_due_at()
    }

    /// Hands over what is recorded so far.
    pub(super) fn flush_history(&mut self) {
        let recorder = self.handler.engine.data_mut().history();
        if let (Some(recorder), Some(store)) = (recorder, &self.history) {
            recorder.take_blocks().for_each(|block| store.append(block));
        }
    }
}

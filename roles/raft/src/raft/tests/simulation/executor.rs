//! A single-threaded executor with a simulated clock. The seed picks the next task, and time
//! advances only when no task can run.
//!
//! Timers fire one at a time, each after all work from the previous one is done. So a task never
//! has two ready branches, between which tokio's `select!` would choose randomly. Because the seed
//! picks the task, the order of tokio's wakeups does not matter.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// The owner of the tasks that are never frozen or killed: the network, the disks and the test.
pub(super) const WORLD: u64 = 0;

/// The most tasks and timers that one timer may cause. More indicate a busy loop.
const CREATED_PER_TIMER_MAX: u64 = 10_000;

thread_local! {
    static RUNNING: RefCell<Option<Rc<Executor>>> = const { RefCell::new(None) };
}

type Ready = Arc<Mutex<BTreeSet<u64>>>;

/// Runs the nodes of one simulation.
pub(in crate::raft::tests) struct Executor {
    now: Cell<Duration>,
    rng: RefCell<StdRng>,
    /// The number of tasks and timers created so far. The next field is its value when time last
    /// advanced.
    created: Cell<u64>,
    created_before_timer: Cell<u64>,
    /// The node of the running task, which owns the tasks that it spawns.
    node: Cell<u64>,
    tasks: RefCell<BTreeMap<u64, Task>>,
    ready: Ready,
    timers: RefCell<BTreeMap<(Duration, u64), Timer>>,
    frozen: RefCell<BTreeSet<u64>>,
}

struct Task {
    node: u64,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

struct Timer {
    node: u64,
    waker: Option<Waker>,
}

impl Executor {
    pub(super) fn new(seed: u64) -> Rc<Self> {
        Rc::new(Self {
            now: Cell::default(),
            rng: RefCell::new(StdRng::seed_from_u64(seed)),
            created: Cell::default(),
            created_before_timer: Cell::default(),
            node: Cell::new(WORLD),
            tasks: RefCell::default(),
            ready: Ready::default(),
            timers: RefCell::default(),
            frozen: RefCell::default(),
        })
    }

    /// The executor of this thread, if a simulation is running.
    pub(in crate::raft::tests) fn running() -> Option<Rc<Self>> {
        RUNNING.with_borrow(Clone::clone)
    }

    /// Runs until `main` ends. Calls `after_step` after each step of any task.
    pub(super) fn run(
        self: &Rc<Self>,
        main: impl Future<Output = ()> + 'static,
        mut after_step: impl FnMut(),
    ) {
        let _running = Running::begin(self);
        let has_ended = Rc::new(Cell::new(false));
        let ended = Rc::clone(&has_ended);
        self.spawn_at(WORLD, async move {
            main.await;
            ended.set(true);
        });
        while !has_ended.get() {
            if !self.step() {
                self.fire_next_timer();
            }
            after_step();
        }
        self.kill(|_| true);
    }

    /// Polls one runnable task. Returns `false` if there is none.
    fn step(self: &Rc<Self>) -> bool {
        let runnable: Vec<_> = {
            let (mut ready, tasks) = (self.ready(), self.tasks.borrow());
            // A finished task may still have been woken.
            ready.retain(|id| tasks.contains_key(id));
            let is_runnable = |id: &&u64| !self.is_frozen(tasks[*id].node);
            ready.iter().filter(is_runnable).copied().collect()
        };
        if runnable.is_empty() {
            return false;
        }
        let id = runnable[self.below(runnable.len())];
        self.ready().remove(&id);
        let task = self.tasks.borrow_mut().remove(&id);
        let mut task = task.expect("a task that is able to run");
        self.node.set(task.node);
        let ready = Arc::clone(&self.ready);
        let waker = Waker::from(Arc::new(Woken { id, ready }));
        if task.future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.tasks.borrow_mut().insert(id, task);
        }
        self.node.set(WORLD);
        true
    }

    /// Advances time to the next timer of a node that is not frozen.
    fn fire_next_timer(&self) {
        let mut timers = self.timers.borrow_mut();
        let next = timers.iter().find(|(_, timer)| !self.is_frozen(timer.node));
        let key = next.map(|(key, _)| *key).expect("somebody waits for a time");
        let timer = timers.remove(&key).expect("found a moment ago");
        drop(timers);
        self.now.set(self.now.get().max(key.0));
        self.created_before_timer.set(self.created.get());
        if let Some(waker) = timer.waker {
            waker.wake();
        }
    }

    /// Spawns a task for the running node.
    pub(in crate::raft::tests) fn spawn(&self, future: impl Future<Output = ()> + 'static) {
        self.spawn_at(self.node.get(), future);
    }

    /// Spawns a task for this node.
    pub(super) fn spawn_at(&self, node: u64, future: impl Future<Output = ()> + 'static) {
        let (id, future) = (self.next_id(), Box::pin(future));
        self.tasks.borrow_mut().insert(id, Task { node, future });
        self.ready().insert(id);
    }

    /// Drops all tasks of the selected nodes.
    pub(super) fn kill(&self, is_killed: impl Fn(u64) -> bool) {
        let killed: Vec<_> = {
            let mut tasks = self.tasks.borrow_mut();
            let killed = tasks.extract_if(.., |_, task| is_killed(task.node));
            killed.collect()
        };
        // Dropped outside the borrow, because their destructors may wake or end other tasks.
        drop(killed);
    }

    /// Suspends or resumes the tasks and timers of a node.
    pub(super) fn freeze(&self, node: u64, is_frozen: bool) {
        let mut frozen = self.frozen.borrow_mut();
        if is_frozen {
            frozen.insert(node)
        } else {
            frozen.remove(&node)
        };
    }

    fn is_frozen(&self, node: u64) -> bool {
        self.frozen.borrow().contains(&node)
    }

    pub(in crate::raft::tests) fn now(&self) -> Duration {
        self.now.get()
    }

    /// Completes only when its own timer fires, not as soon as the clock passes its deadline.
    pub(in crate::raft::tests) fn sleep(self: Rc<Self>, duration: Duration) -> Sleep {
        let key = (self.now() + duration, self.next_id());
        let timer = Timer { node: self.node.get(), waker: None };
        self.timers.borrow_mut().insert(key, timer);
        Sleep(key, self)
    }

    pub(in crate::raft::tests) fn random(&self) -> u64 {
        self.rng.borrow_mut().r#gen()
    }

    /// A random number below `end`.
    pub(super) fn below(&self, end: usize) -> usize {
        self.rng.borrow_mut().gen_range(0..end)
    }

    /// Returns `true` with this probability, in thousandths.
    pub(super) fn chance(&self, in_a_thousand: usize) -> bool {
        self.below(1_000) < in_a_thousand
    }

    /// A random duration from a range of microseconds.
    pub(super) fn time(&self, micros: Range<u64>) -> Duration {
        Duration::from_micros(self.rng.borrow_mut().gen_range(micros))
    }

    fn next_id(&self) -> u64 {
        let number = self.created.replace(self.created.get() + 1);
        let at_once = number - self.created_before_timer.get();
        assert!(at_once < CREATED_PER_TIMER_MAX, "somebody runs in circles");
        number
    }

    fn ready(&self) -> std::sync::MutexGuard<'_, BTreeSet<u64>> {
        self.ready.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reserves the thread for one simulation until it ends or panics.
struct Running;

impl Running {
    fn begin(executor: &Rc<Executor>) -> Self {
        let previous = RUNNING.replace(Some(Rc::clone(executor)));
        assert!(previous.is_none(), "two simulations on one thread");
        Self
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        RUNNING.set(None);
    }
}

struct Woken {
    id: u64,
    ready: Ready,
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        let mut ready = self.ready.lock().unwrap_or_else(PoisonError::into_inner);
        ready.insert(self.id);
    }
}

pub(in crate::raft::tests) struct Sleep((Duration, u64), Rc<Executor>);

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self(key, executor) = &*self;
        match executor.timers.borrow_mut().get_mut(key) {
            Some(timer) => {
                timer.waker = Some(cx.waker().clone());
                Poll::Pending
            }
            None => Poll::Ready(()),
        }
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.1.timers.borrow_mut().remove(&self.0);
    }
}

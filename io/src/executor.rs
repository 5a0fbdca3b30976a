//! The executors of a process: one pinned data core per usable CPU, a control executor, and one for
//! Raft on meta nodes.

mod cpus;
mod mailbox;
pub mod mesh;
pub mod raft_runtime;
pub mod rt;
pub mod signal;
mod wakeup;

use std::cell::Cell;
use std::fmt;
use std::future::Future;
use std::io;
use std::panic;
use std::sync::mpsc;
use std::thread;

use rollcall_protocol::model::names::CoreId;

pub use crate::wake_handle::WakeHandle;
pub use cpus::{Cpus, available_cpus};
pub use mailbox::Mailbox;
pub use wakeup::Wakeup;

use crate::{probe, sys};

thread_local! {
    /// False on threads for blocking work, whose panics become results and do not abort the
    /// process.
    static IS_EXECUTOR: Cell<bool> = const { Cell::new(false) };
}

/// A planned data core: its id and the CPU it runs on.
#[derive(Clone, Debug)]
pub struct CoreAssignment {
    pub core: CoreId,
    /// The CPU to pin it to. `None` if a quota allows fewer than all CPUs: pinned, all nodes of a
    /// host would share the first CPUs and leave the others idle.
    pub cpu: Option<usize>,
    /// Whether this node has more cores than CPUs.
    pub shares_cpu: bool,
    pub wake_handle: WakeHandle,
}

/// Why an executor did not start.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    /// The wake-up descriptor could not be created.
    #[error("cannot create a wake-up descriptor: {0}; raise the limit of open files")]
    Descriptor(io::Error),
    /// No CPU is known to be usable.
    #[error("no usable CPU: check the CPU affinity of this process")]
    NoCpu,
    /// More cores than a core id can represent.
    #[error("{cores} cores: at most {max} are possible", max = u16::MAX)]
    TooManyCores {
        /// The requested number.
        cores: usize,
    },
    /// The runtime failed to start.
    #[error("executor {name} did not start: {reason}")]
    Runtime {
        name: String,
        /// The runtime's error message.
        reason: String,
    },
}

/// Assigns `cores` data cores to `cpus` round-robin. The default is one core per usable CPU.
pub fn plan_cores(cores: Option<usize>, cpus: &Cpus) -> Result<Vec<CoreAssignment>, ExecutorError> {
    if cpus.allowed.is_empty() {
        return Err(ExecutorError::NoCpu);
    }
    let cores = cores.unwrap_or(cpus.count());
    let is_pinned = cpus.quota.is_none();
    let assignment = |(index, &cpu): (usize, &usize)| {
        let core = u16::try_from(index).map_err(|_| ExecutorError::TooManyCores { cores })?;
        let wake_handle = WakeHandle::new().map_err(ExecutorError::Descriptor)?;
        Ok(CoreAssignment {
            core: CoreId(core),
            cpu: is_pinned.then_some(cpu),
            shares_cpu: cores > cpus.count(),
            wake_handle,
        })
    };
    let assignments = cpus.allowed.iter().cycle();
    assignments.take(cores).enumerate().map(assignment).collect()
}

/// The name of the runtime that the executors run on, for status output and metrics.
pub fn runtime_name() -> &'static str {
    probe::selected().name()
}

/// A CPU that none of the `cores` data cores uses, for an auxiliary executor.
pub fn spare_cpu(cores: usize, cpus: &Cpus) -> Option<usize> {
    match cpus.quota {
        None => cpus.allowed.get(cores).copied(),
        Some(_) => None,
    }
}

/// The thread of a running data core or auxiliary executor.
pub struct RunningCore(thread::JoinHandle<()>);

impl RunningCore {
    /// Waits for the end of its main task.
    pub fn join(self) -> thread::Result<()> {
        self.0.join()
    }
}

/// Starts a data core whose one main task is `main`. Other tasks may run beside it with [`rt::spawn`].
pub fn start_core<M, T>(assignment: &CoreAssignment, main: M) -> Result<RunningCore, ExecutorError>
where
    M: FnOnce(Wakeup) -> T + Send + 'static,
    T: Future<Output = ()> + 'static,
{
    let CoreAssignment { core, cpu, shares_cpu, wake_handle } = assignment.clone();
    start(&format!("core-{}", core.0), cpu, wake_handle, move |wakeup| {
        main(wakeup.with_shared_cpu(shares_cpu))
    })
}

/// Starts an auxiliary executor, for work that must not wait for the data cores or the control
/// executor. It is pinned if `cpu` is given.
pub fn start_auxiliary<M, T>(
    name: &str,
    cpu: Option<usize>,
    wake_handle: &WakeHandle,
    main: M,
) -> Result<RunningCore, ExecutorError>
where
    M: FnOnce(Wakeup) -> T + Send + 'static,
    T: Future<Output = ()> + 'static,
{
    start(name, cpu, wake_handle.clone(), main)
}

fn start<M, T>(
    name: &str,
    cpu: Option<usize>,
    wake_handle: WakeHandle,
    main: M,
) -> Result<RunningCore, ExecutorError>
where
    M: FnOnce(Wakeup) -> T + Send + 'static,
    T: Future<Output = ()> + 'static,
{
    let (started, has_started) = mpsc::sync_channel(1);
    let executor = name.to_owned();
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        let ran = run(&executor, cpu, &wake_handle, |wakeup| {
            let _ = started.send(Ok(()));
            main(wakeup)
        });
        if let Err(error) = ran {
            let _ = started.send(Err(error));
        }
    });
    let thread = thread.map_err(|error| runtime_error(name, &error))?;
    let started = has_started.recv();
    started.unwrap_or_else(|_| Err(runtime_error(name, &"it panicked")))?;
    Ok(RunningCore(thread))
}

/// Runs the control executor on this thread until `main` ends. It is not pinned.
pub fn run_control<M, T, R>(wake_handle: &WakeHandle, main: M) -> Result<R, ExecutorError>
where
    M: FnOnce(Wakeup) -> T,
    T: Future<Output = R> + 'static,
    R: 'static,
{
    run("control", None, wake_handle, main)
}

/// Makes this thread an executor until `main` ends.
fn run<T: Future + 'static>(
    name: &str,
    cpu: Option<usize>,
    wake_handle: &WakeHandle,
    main: impl FnOnce(Wakeup) -> T,
) -> Result<T::Output, ExecutorError> {
    let ran = probe::selected().run(name, cpu, || {
        IS_EXECUTOR.set(true);
        // Boxed, because an async block would hold two copies of a large future.
        let main = Wakeup::new(wake_handle).map(|wakeup| Box::pin(main(wakeup)));
        async { Ok(main.map_err(ExecutorError::Descriptor)?.await) }
    });
    ran.map_err(|error| runtime_error(name, &error))?
}

fn runtime_error(name: &str, reason: &dyn fmt::Display) -> ExecutorError {
    ExecutorError::Runtime { name: name.to_owned(), reason: reason.to_string() }
}

/// Call this first in `main`, while the process has one thread. It registers for memory barriers,
/// and makes a panic on any executor abort the process, because the other executors would wait for
/// it forever.
pub fn prepare_process() {
    sys::register_membarrier();
    let default_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        default_hook(info);
        if IS_EXECUTOR.get() {
            eprintln!("rollcall: a core panicked; aborting");
            std::process::abort();
        }
    }));
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::env;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;
    use std::rc::Rc;
    use std::time::Duration;

    use super::*;
    use crate::clock::Clock;

    fn new_wake_handle() -> WakeHandle {
        WakeHandle::new().expect("a descriptor")
    }

    #[test]
    fn cores_share_cpus_round_robin_and_a_quota_disables_pinning() {
        let cpus = |allowed: &[usize], quota| Cpus { allowed: allowed.to_vec(), quota };
        let assignments = plan_cores(Some(5), &cpus(&[2, 7], None)).expect("two CPUs");

        let placed: Vec<_> =
            assignments.iter().map(|assignment| (assignment.core.0, assignment.cpu)).collect();

        let pinned = [(0, 2), (1, 7), (2, 2), (3, 7), (4, 2)].map(|(core, cpu)| (core, Some(cpu)));
        assert_eq!(placed, pinned);
        assert!(assignments.iter().all(|assignment| assignment.shares_cpu));
        let none = plan_cores(None, &cpus(&[], None));
        assert!(matches!(none, Err(ExecutorError::NoCpu)));
        let of_quota = plan_cores(None, &cpus(&[0, 1, 2, 3], Some(2))).expect("two CPUs");
        assert_eq!(of_quota.len(), 2);
        assert!(
            of_quota.iter().all(|assignment| assignment.cpu.is_none() && !assignment.shares_cpu)
        );
    }

    #[test]
    fn an_auxiliary_executor_has_its_own_thread() {
        let (wake_handle, here) = (new_wake_handle(), thread::current().id());
        let (sender, name) = std::sync::mpsc::channel();

        let beside = start_auxiliary("raft", None, &wake_handle, move |_| async move {
            rt::yield_now().await;
            let thread = thread::current();
            let _ = sender.send((thread.id(), thread.name().map(str::to_owned)));
        });
        beside.expect("an executor").join().expect("it ended");

        let (there, name) = name.recv().expect("it ran");
        assert_ne!(there, here);
        assert!(name.is_some_and(|name| name.starts_with("raft")));
    }

    #[test]
    fn a_core_that_always_has_work_lets_other_tasks_run() {
        let ticks = run_control(&new_wake_handle(), |mut wakeup| async move {
            let ticks = Rc::new(Cell::new(0));
            let counted = Rc::clone(&ticks);
            rt::spawn(async move {
                loop {
                    rt::sleep(Duration::from_millis(1)).await;
                    counted.set(counted.get() + 1);
                }
            });
            let started = Clock::monotonic();
            while ticks.get() < 10 && Clock::monotonic().since(started) < Duration::from_secs(10) {
                wakeup.yield_turn(Clock::monotonic()).await;
            }
            ticks.get()
        });

        assert!(ticks.expect("an executor") >= 10);
    }

    #[test]
    fn a_core_whose_work_comes_before_it_falls_asleep_lets_timers_of_other_tasks_fire() {
        let wake_handle = new_wake_handle();
        let waker = wake_handle.clone();

        let fired = run_control(&wake_handle, |mut wakeup| async move {
            let fired = Rc::new(Cell::new(false));
            let noted = Rc::clone(&fired);
            rt::spawn(async move {
                rt::sleep(Duration::from_millis(200)).await;
                noted.set(true);
            });
            let started = Clock::monotonic();
            while !fired.get() && Clock::monotonic().since(started) < Duration::from_secs(10) {
                wakeup.yield_turn(Clock::monotonic()).await;
                waker.wake();
                wakeup.wait(|| true).await;
            }
            fired.get()
        });

        assert!(fired.expect("an executor"));
    }

    #[test]
    fn a_panic_of_blocking_work_is_its_result_and_the_next_work_runs() {
        let results = run_control(&new_wake_handle(), |_| async {
            let first = rt::spawn_blocking(|| panic!("planted")).await.map(|()| 0);
            let second = rt::spawn_blocking(|| 7).await;
            (first.is_err(), second.ok())
        });

        assert_eq!(results.expect("an executor"), (true, Some(7)));
    }

    #[test]
    fn a_panic_on_a_core_ends_the_process() {
        const IN_CHILD: &str = "ROLLCALL_TEST_PANICS_ON_A_CORE";
        if env::var_os(IN_CHILD).is_some() {
            prepare_process();
            let assignments = plan_cores(Some(1), &available_cpus()).expect("a CPU");
            let core =
                start_core(&assignments[0], |_| async { panic!("planted") }).expect("an executor");
            let _ = core.join();
            return;
        }

        let child = Command::new(env::current_exe().expect("this test"))
            .args(["--exact", "executor::tests::a_panic_on_a_core_ends_the_process"])
            .env(IN_CHILD, "1")
            .output()
            .expect("a child process");

        assert_eq!(child.status.signal(), Some(libc::SIGABRT), "{child:?}");
    }

    #[test]
    fn a_wake_up_before_the_sleep_ends_it_at_once() {
        let wake_handle = new_wake_handle();
        let waker = wake_handle.clone();

        let order = run_control(&wake_handle, |mut wakeup| async move {
            let order = Rc::new(RefCell::new(Vec::new()));
            let seen = Rc::clone(&order);
            rt::spawn(async move { seen.borrow_mut().push("other task") });
            waker.wake();
            wakeup.wait(|| true).await;
            order.borrow_mut().push("woken");
            order.take()
        });

        assert_eq!(order.expect("an executor"), ["other task", "woken"]);
    }
}

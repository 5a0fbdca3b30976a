//! The seam between this crate and the async runtime: glommio on io_uring, or tokio on epoll where io_uring is not usable.
//!
//! Each executor is one thread with its own reactor, on either runtime. Only this module and its children name the two crates;
//! [`crate::probe`] selects one for the process.

mod alarm;
mod counter;
mod driver;
mod net;
mod reactor;
mod ring;
mod source;
mod task;

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::rc::Rc;

pub(crate) use alarm::ReadinessAlarm;
pub(crate) use counter::Readable;
pub(crate) use net::{TcpListener, TcpStream, UdpSocket};
pub(crate) use reactor::{open_lane, set_event_loop};
pub(crate) use ring::{Completion, Lane};
pub(crate) use task::{TaskHandle, Timer, spawn, spawn_blocking, yield_now, yield_to_io};

use crate::locked_memory::RingSizes;
use crate::sys;

/// The main task of an executor. It is boxed, so that the scheduling loops are compiled once, and optimized with this crate.
type MainTask = Pin<Box<dyn Future<Output = ()>>>;
/// Creates the main task on its executor.
type MainFactory<'a> = Box<dyn FnOnce() -> MainTask + 'a>;

/// A runtime, with its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RuntimeBackend {
    /// glommio, with rings of these sizes.
    IoUring(RingSizes),
    /// tokio's single-threaded runtime. Nothing on such a thread may use io_uring.
    Epoll,
}

thread_local! {
    static CURRENT: Cell<RuntimeBackend> = const { Cell::new(RuntimeBackend::IoUring(RingSizes::FULL)) };
}

impl RuntimeBackend {
    /// The runtime of this thread's executor. A thread without an executor may use io_uring.
    pub(crate) fn current() -> Self {
        CURRENT.get()
    }

    /// The name that operators see.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::IoUring(_) => "io_uring",
            Self::Epoll => "epoll",
        }
    }

    /// Makes this thread an executor, pinned to `cpu` if there is one, and runs `main` to its end.
    ///
    /// `main` is called on the executor. Blocking work gets one unpinned thread, so that it runs in order and never on a data core's CPU.
    pub(crate) fn run<T>(
        self,
        name: &str,
        cpu: Option<usize>,
        main: impl FnOnce() -> T,
    ) -> io::Result<T::Output>
    where
        T: Future + 'static,
    {
        CURRENT.set(self);
        let output = Rc::new(Cell::new(None));
        let result = Rc::clone(&output);
        let main: MainFactory<'_> = Box::new(move || main_task(Box::pin(main()), result));
        match self {
            Self::IoUring(sizes) => driver::run(name, cpu, sizes, main)?,
            Self::Epoll => run_on_epoll(name, cpu, main)?,
        }
        output.take().ok_or_else(|| io::Error::other("the main task was cancelled"))
    }
}

fn main_task<T: Future + 'static>(
    main: Pin<Box<T>>,
    result: Rc<Cell<Option<T::Output>>>,
) -> MainTask {
    Box::pin(async move { result.set(Some(main.await)) })
}

fn run_on_epoll(name: &str, cpu: Option<usize>, main: MainFactory<'_>) -> io::Result<()> {
    let all_cpus = sys::allowed_cpus()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .max_blocking_threads(1)
        .thread_keep_alive(Timer::DURATION_MAX)
        .thread_name(format!("{name}-io"))
        // If this fails the thread shares the executor's CPU, which is only slower.
        .on_thread_start(move || drop(sys::set_allowed_cpus(&all_cpus)))
        .build()?;
    // Starts the thread while the node starts. tokio panics if it cannot, which must not happen to a node that serves.
    drop(runtime.spawn_blocking(|| ()));
    if let Some(cpu) = cpu {
        sys::set_allowed_cpus(&[cpu])?;
    }
    // As a task, `main` queues behind the other tasks when it yields, as it does on glommio.
    let ended = runtime.block_on(async {
        let tasks = tokio::task::LocalSet::new();
        let main = async { tokio::task::spawn_local(main()).await };
        tasks.run_until(main).await
    });
    // Blocking work may be stuck on a failing disk, and must not keep the process from exiting.
    runtime.shutdown_background();
    ended.map_err(|error| resume_unwind(error.into_panic()))
}

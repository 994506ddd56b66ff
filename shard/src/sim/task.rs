//! Tasks are `async` code that runs outside the simulated machines. A task may await only the
//! futures of this module, one at a time.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::net::{CLIENT_IP, Reader, Socket, own_ip};
use super::{Micros, NOW, World, after, error, with};

#[derive(Default)]
pub(super) struct Tasks {
    /// The future of each task, main task first. `None` during a poll and after the task ends.
    futures: Vec<Option<Pin<Box<dyn Future<Output = ()>>>>>,
    pub(super) polled: usize,
    /// The threads that were woken, and have not noticed it yet.
    pub(super) unparked: BTreeSet<usize>,
}

impl Tasks {
    pub(super) fn has_main_ended(&self) -> bool {
        self.futures[0].is_none()
    }
}

/// Starts a task. It is dropped when the simulation ends.
pub fn spawn(task: impl Future<Output = ()> + 'static) {
    add(task);
}

/// Like [`spawn`], and returns the task's number.
pub(super) fn add(task: impl Future<Output = ()> + 'static) -> usize {
    with(|world| {
        let number = world.tasks.futures.len();
        world.tasks.futures.push(Some(Box::pin(task)));
        world.wake_task(number, NOW.get());
        number
    })
}

impl World {
    pub(super) fn wake_task(&mut self, task: usize, time: Micros) -> (Micros, u64) {
        self.at(time, move || {
            let future = with(|world| {
                world.tasks.polled = task;
                world.tasks.futures[task].take()
            });
            let Some(mut future) = future else { return };
            if future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
                with(|world| world.tasks.futures[task] = Some(future));
            }
        })
    }
}

/// Waits until `ready` returns something, or returns `None` after `timeout`.
pub(super) async fn wait<T>(
    timeout: Duration,
    mut ready: impl FnMut(&mut World) -> Option<T>,
) -> Option<T> {
    let deadline = after(timeout);
    let timer = with(|world| world.wake_task(world.tasks.polled, deadline));
    let poll = |_: &mut Context<'_>| match with(&mut ready) {
        None if NOW.get() < deadline => Poll::Pending,
        outcome => Poll::Ready(outcome),
    };
    let outcome = poll_fn(poll).await;
    with(|world| world.events.remove(&timer));
    outcome
}

/// Lets simulated time pass.
pub async fn sleep(span: Duration) {
    wait(span, |_| None::<()>).await;
}

/// Lets tasks wait for something that another task does.
#[derive(Debug, Default)]
pub struct Signal(RefCell<BTreeSet<usize>>);

impl Signal {
    /// Waits for the next [`Signal::notify`], or until `timeout` has passed.
    pub async fn wait(&self, timeout: Duration) {
        let task = with(|world| world.tasks.polled);
        self.0.borrow_mut().insert(task);
        wait(timeout, |_| (!self.0.borrow().contains(&task)).then_some(())).await;
        self.0.borrow_mut().remove(&task);
    }

    /// Wakes the tasks that wait.
    pub fn notify(&self) {
        for task in self.0.take() {
            with(|world| world.wake_task(task, NOW.get()));
        }
    }
}

/// A task's listening socket, closed when dropped.
#[derive(Debug)]
pub struct Listener(Socket);

impl Listener {
    /// Listens on an address that no machine has.
    pub fn bind(address: SocketAddr) -> Listener {
        Listener(Socket(with(|world| {
            let socket = world.open_socket(address.ip());
            world.net.sockets[socket].address = address;
            world.net.listeners.entry(socket).or_default();
            socket
        })))
    }

    /// Waits for a connection; `None` after `timeout`.
    pub async fn accept(&self, timeout: Duration) -> Option<Stream> {
        let ready = |world: &mut World| {
            world.net.sockets[self.0.0].reader = Some(Reader::Task(world.tasks.polled));
            world.net.listeners.get_mut(&self.0.0)?.backlog.pop_front()
        };
        wait(timeout, ready).await.map(|socket| Stream(Socket(socket)))
    }
}

/// A task's TCP connection, closed when dropped.
#[derive(Debug)]
pub struct Stream(pub(crate) Socket);

impl Stream {
    /// Starts to connect from the executing machine, or else from [`CLIENT_IP`]. Sending works at
    /// once, and [`Stream::receive`] reports a refusal.
    pub fn connect(to: SocketAddr) -> Stream {
        Stream(Socket(with(|world| {
            let socket = world.open_socket(own_ip().unwrap_or(CLIENT_IP));
            world.connect(socket, to);
            socket
        })))
    }

    /// Sends bytes without waiting.
    pub fn send(&self, bytes: Vec<u8>) {
        with(|world| world.send(self.0.0, bytes));
    }

    /// Waits for bytes and returns all that have arrived.
    ///
    /// # Errors
    /// The connection was refused, reset or closed by the peer, or `timeout` has passed.
    pub async fn receive(&self, timeout: Duration) -> io::Result<Vec<u8>> {
        let bytes = self.read(usize::MAX, timeout).await?;
        if bytes.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(bytes) }
    }

    /// Waits for up to `bytes_max` bytes. There are none at the end of the stream.
    pub(crate) async fn read(&self, bytes_max: usize, timeout: Duration) -> io::Result<Vec<u8>> {
        let socket = self.0.0;
        let ready = |world: &mut World| {
            let read = world.read(socket, bytes_max);
            let reader = read.is_none().then_some(Reader::Task(world.tasks.polled));
            world.net.sockets[socket].reader = reader;
            read
        };
        wait(timeout, ready).await.unwrap_or_else(|| error(libc::ETIMEDOUT))
    }
}

//! A connection with overlapping calls. All queued calls leave in one write, and responses are read even
//! while the server accepts no more requests.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::sync::{mpsc, oneshot};

use super::message::{Failure, MESSAGE_BYTES_MAX};
use super::socket::Stream;

/// Further calls wait until these have started.
const QUEUED_CALLS_MAX: usize = 128;
/// No call starts while this much is unwritten.
const OUTPUT_BYTES_MAX: usize = 64 << 10;
const READ_BYTES_MIN: usize = 2 << 10;

pub(super) type Responder<T> = oneshot::Sender<Result<T, Failure>>;

/// The client side of a protocol, without I/O. It appends the bytes to send to `out`.
pub(super) trait CallCodec {
    type Response;

    /// Whether the server allows another call.
    fn has_room(&self) -> bool;

    fn start(&mut self, request: Vec<u8>, responder: Responder<Self::Response>, out: &mut Vec<u8>);

    /// Handles the complete frames in `input`, and returns their length.
    fn on_input(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<usize, Failure>;
}

/// Makes calls on a connection.
pub(super) struct CallSender<T>(mpsc::Sender<(Vec<u8>, Responder<T>)>);

impl<T> CallSender<T> {
    pub(super) async fn call(&self, request: Vec<u8>) -> Result<T, Failure> {
        let (responder, response) = oneshot::channel();
        self.0.send((request, responder)).await.map_err(|_| Failure::closed())?;
        response.await.map_err(|_| Failure::closed())?
    }
}

pub(super) struct CallConnection<C: CallCodec> {
    pub(super) codec: C,
    pub(super) output: Vec<u8>,
    input: Vec<u8>,
    stream: Box<dyn Stream>,
    calls: mpsc::Receiver<(Vec<u8>, Responder<C::Response>)>,
}

impl<C: CallCodec> CallConnection<C> {
    pub(super) fn new(stream: Box<dyn Stream>, codec: C) -> (Self, CallSender<C::Response>) {
        let (sender, calls) = mpsc::channel(QUEUED_CALLS_MAX);
        let connection = Self { codec, output: Vec::new(), input: Vec::new(), stream, calls };
        (connection, CallSender(sender))
    }

    /// Sends and receives until the connection ends.
    pub(super) async fn run(&mut self) -> Failure {
        self.run_until(|_| false).await.err().unwrap_or_else(Failure::closed)
    }

    /// Sends and receives until the codec is in the given state. Cancelling this loses no data.
    pub(super) async fn run_until(&mut self, is_done: fn(&C) -> bool) -> Result<(), Failure> {
        poll_fn(|context| {
            while !is_done(&self.codec) {
                self.send(context)?;
                if !self.receive(context)? {
                    return Poll::Pending;
                }
            }
            Poll::Ready(Ok(()))
        })
        .await
    }

    fn send(&mut self, context: &mut Context<'_>) -> Result<(), Failure> {
        loop {
            self.start_calls(context)?;
            if self.output.is_empty() {
                break;
            }
            match Pin::new(&mut self.stream).poll_write(context, &self.output)? {
                Poll::Ready(0) => return Err(Failure::closed()),
                Poll::Ready(written) => drop(self.output.drain(..written)),
                Poll::Pending if self.output.len() > MESSAGE_BYTES_MAX => {
                    return Err("the server does not read its connection".into());
                }
                Poll::Pending => break,
            }
        }
        // An unfinished flush wakes this task when it can continue.
        let _ = Pin::new(&mut self.stream).poll_flush(context)?;
        Ok(())
    }

    fn start_calls(&mut self, context: &mut Context<'_>) -> Result<(), Failure> {
        while self.output.len() < OUTPUT_BYTES_MAX
            && self.codec.has_room()
            && let Poll::Ready(call) = self.calls.poll_recv(context)
        {
            let (request, responder) = call.ok_or_else(Failure::closed)?;
            if !responder.is_closed() {
                self.codec.start(request, responder, &mut self.output);
            }
        }
        Ok(())
    }

    /// Returns whether there was input.
    fn receive(&mut self, context: &mut Context<'_>) -> Result<bool, Failure> {
        self.input.reserve(READ_BYTES_MIN);
        let read = pin!(self.stream.read_buf(&mut self.input)).poll(context)?;
        match read {
            Poll::Pending => Ok(false),
            Poll::Ready(0) => Err(Failure::closed()),
            Poll::Ready(_) => {
                let used = self.codec.on_input(&self.input, &mut self.output)?;
                self.input.drain(..used);
                Ok(true)
            }
        }
    }
}

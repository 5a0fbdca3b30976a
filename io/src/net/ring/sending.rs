//! A send as the kernel reads it: the message header and its parts, at addresses that do not change while it is in flight.

use std::ptr;

use io_uring::{opcode, squeue, types};
use rollcall_cluster::limits;

use crate::net::outgoing::InFlightSend;

/// Message header, parts and the bytes they point to. Kept in a box from submission to completion.
pub(super) struct SendMessage {
    header: libc::msghdr,
    parts: [libc::iovec; limits::SEND_PARTS_MAX],
    in_flight: Option<Box<InFlightSend>>,
}

impl SendMessage {
    /// Creates one without data.
    pub(super) fn empty() -> Box<Self> {
        let nothing = libc::iovec { iov_base: ptr::null_mut(), iov_len: 0 };
        let header = libc::msghdr {
            msg_name: ptr::null_mut(),
            msg_namelen: 0,
            msg_iov: ptr::null_mut(),
            msg_iovlen: 0,
            msg_control: ptr::null_mut(),
            msg_controllen: 0,
            msg_flags: 0,
        };
        Box::new(Self { header, parts: [nothing; limits::SEND_PARTS_MAX], in_flight: None })
    }

    /// Takes ownership of a send and builds the operation for its next parts. The operation points
    /// into this box until [`Self::unload`].
    pub(super) fn load(
        &mut self,
        in_flight: Box<InFlightSend>,
        socket: types::Fd,
    ) -> squeue::Entry {
        let mut count = 0;
        in_flight.for_each_part(|part| {
            self.parts[count] =
                libc::iovec { iov_base: part.as_ptr().cast_mut().cast(), iov_len: part.len() };
            count += 1;
        });
        // Moving a box does not move its contents, so the pointers stay valid.
        self.in_flight = Some(in_flight);
        let [first, ..] = self.parts;
        if let (1, Ok(len)) = (count, u32::try_from(first.iov_len)) {
            return opcode::Send::new(socket, first.iov_base.cast(), len)
                .flags(libc::MSG_NOSIGNAL)
                .build();
        }
        self.header.msg_iov = self.parts.as_mut_ptr();
        self.header.msg_iovlen = count as _;
        opcode::SendMsg::new(socket, &raw const self.header)
            .flags(libc::MSG_NOSIGNAL as u32)
            .build()
    }

    /// Returns the send once the kernel is done with it.
    pub(super) fn unload(&mut self) -> Box<InFlightSend> {
        self.in_flight.take().expect("a submitted send holds its buffers")
    }
}

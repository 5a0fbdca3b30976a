//! Baseline servers that do only the unavoidable work, for comparison with Rollcall. They have no
//! registry.

mod echo;
mod floor;
mod relay;
mod ring;
mod toy;

use std::io;
use std::net::{Ipv4Addr, TcpListener};

use crate::harness::kind::Kind;

/// Runs a baseline server until it is killed. It logs its address in the same format as Rollcall.
pub(crate) fn run(kind: Kind) -> io::Result<()> {
    if kind == Kind::Echo {
        return echo::serve();
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    eprintln!(r#"{{"protocol":"bolt","address":"{address}"}}"#);
    eprintln!(r#"{{"message":"ready"}}"#);
    match kind {
        Kind::Floor | Kind::FloorAcks => ring::serve(&listener, floor::Floor::default()),
        Kind::Relay => relay::serve(&listener),
        Kind::Toy => ring::serve(&listener, toy::Toy),
        _ => Err(io::Error::other(format!("{} is no yardstick", kind.name()))),
    }
}

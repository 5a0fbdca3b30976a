//! Sends readiness, shutdown and watchdog notifications to systemd. Without a service manager they
//! do nothing.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use sd_notify::NotifyState;

/// Reports that all listeners accept connections. `systemctl status` shows `status`.
pub fn ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Reports that startup continues, and extends its timeout.
pub fn still_starting(status: &str, extended_by: Duration) {
    notify(&[NotifyState::Status(status), extend_timeout(extended_by)]);
}

/// Reports that the node will stop within this time, which extends a shorter stop timeout.
pub fn stopping(within: Duration) {
    notify(&[NotifyState::Stopping, extend_timeout(within)]);
}

fn extend_timeout(by: Duration) -> NotifyState<'static> {
    NotifyState::ExtendTimeoutUsec(u32::try_from(by.as_micros()).unwrap_or(u32::MAX))
}

/// How often to call [`still_alive`]: half the watchdog timeout. `None` without a watchdog.
pub fn watchdog_interval() -> Option<Duration> {
    sd_notify::watchdog_enabled().map(|limit| limit / 2)
}

/// Feeds the watchdog. Call it only if every core has replied since the last call.
pub fn still_alive() {
    notify(&[NotifyState::Watchdog]);
}

fn notify(state: &[NotifyState<'_>]) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    if let Err(error) = send(&socket, state) {
        tracing::warn!(target: "rollcall::systemd", %error, "cannot notify the service manager");
    }
}

/// `sd_notify::notify` treats every address as a path, but one that starts with `@` is in the
/// abstract namespace.
fn send(socket: &OsStr, state: &[NotifyState<'_>]) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let message: String = state.iter().map(|line| format!("{line}\n")).collect();
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address)?;
    Ok(())
}

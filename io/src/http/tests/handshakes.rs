//! Tests of connections that wait for admission.

use super::*;
use crate::net::tests::port_tls;

#[test]
fn a_burst_of_connections_waits_only_at_a_port_with_tls_and_all_are_served() {
    for (tls, expected_delayed) in [(None, 0), (Some(port_tls(false)), 8)] {
        let listener = HttpListener::bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let mut clients = [(); 10].map(|()| {
            let mut client = TcpStream::connect(listener.local_addr()).expect("a connection");
            client.write_all(b"GET /a HTTP/1.0\r\n\r\n").expect("room in the socket");
            client.set_read_timeout(Some(Duration::from_secs(10))).expect("a timeout");
            client
        });
        let reader = std::thread::spawn(move || clients.each_mut().map(read_all));
        let serve = |_| async move {
            let listeners = vec![listener.with_tls(tls)];
            let server = HttpServer::start(listeners, quick(), Echo).expect("a server");
            while !reader.is_finished() {
                sleep(Duration::from_millis(2)).await;
            }
            let delayed = server.handshakes().counts().delayed;
            server.stop(SHORT_TIMER).await;
            (delayed, reader.join().expect("no panic"))
        };

        let wake_handle = WakeHandle::new().expect("a descriptor");
        let (delayed, responses) = run_control(&wake_handle, serve).expect("an executor");

        assert_eq!(delayed, expected_delayed);
        assert!(responses.iter().all(|it| it.ends_with("GET /a 0 true")), "{responses:?}");
    }
}

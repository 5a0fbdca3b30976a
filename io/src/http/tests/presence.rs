//! The work of a request learns that its client has left.

use super::*;

/// Works until its client has left, and then reports that.
struct Watching(mpsc::Sender<&'static str>);

impl HttpService for Watching {
    type Context = ();

    fn admit(&self, _: &RequestHead, _: SocketAddr) -> Result<Admitted<()>, Box<HttpResponse>> {
        Ok(Admitted::Here { context: (), urgency: Urgency::Ordinary })
    }

    fn watches_client(&self, (): &()) -> bool {
        true
    }

    async fn answer(&self, (): (), request: HttpRequest) -> HttpResponse {
        let presence: &ClientPresence = request.head.extensions.get().expect("it is watched");
        self.0.send(if presence.has_left() { "absent" } else { "present" }).expect("the test");
        while !presence.has_left() {
            sleep(Duration::from_millis(10)).await;
        }
        self.0.send("left").expect("the test");
        HttpResponse::new(HttpBody::empty())
    }
}

#[test]
fn a_request_learns_that_its_client_has_closed_and_runs_to_its_end() {
    let (sender, events) = mpsc::channel();
    let server = TestHttpServer::with(|port| {
        let started = HttpServer::start(vec![port], HttpLimits::default(), Watching(sender));
        vec![started.expect("a server")]
    });
    let next = || events.recv_timeout(Duration::from_secs(60));
    let mut stream = server.connect();

    stream.write_all(b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n").expect("room in the socket");
    assert_eq!(next(), Ok("present"));
    drop(stream);

    assert_eq!(next(), Ok("left"));
    server.stop();
}

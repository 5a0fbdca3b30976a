//! A service that behaves like [`Echo`], except where a test replaces one of its steps.

use super::*;

pub(super) trait EchoScript: 'static {
    /// The server that handles this path instead.
    fn handoff(&self, _path: &str) -> Option<HandoffChannel> {
        None
    }

    fn queue(&self, _path: &str) -> Option<QueuedRequest<'static>> {
        None
    }

    async fn answer(&self, request: HttpRequest) -> HttpResponse {
        echo(request).await
    }
}

pub(super) struct Scripted<S>(pub(super) S);

impl<S: EchoScript + Send> Scripted<S> {
    pub(super) fn start(self, limits: HttpLimits) -> TestHttpServer {
        TestHttpServer::with(|port| {
            vec![HttpServer::start(vec![port], limits, self).expect("a server")]
        })
    }
}

impl<S: EchoScript> HttpService for Scripted<S> {
    type Context = ();

    fn admit(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<()>, Box<HttpResponse>> {
        match self.0.handoff(head.uri.path()) {
            Some(channel) => Ok(Admitted::Handoff(channel)),
            None => Echo.admit(head, peer),
        }
    }

    fn queue<'a>(&'a self, (): &'a (), request: &HttpRequest) -> Option<QueuedRequest<'a>> {
        self.0.queue(request.head.uri.path())
    }

    async fn answer(&self, (): (), request: HttpRequest) -> HttpResponse {
        self.0.answer(request).await
    }
}

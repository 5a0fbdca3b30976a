//! The functions that can handle a route.
//!
//! A handler is an `async fn(&Input, &ApiCall)` that returns a response, or a `Result` with one.
//! The route table boxes its handlers, so that functions of different types fit into one list.

use std::pin::Pin;
use std::rc::Rc;

use rollcall_admin::api::ApiCall;
use rollcall_admin::config_store::ScopedConfigs;
use rollcall_admin::node::AdminNode;
use rollcall_base::http::reply::ApiError;
use rollcall_console::PageContext;
use rollcall_io::http::HttpResponse;

use super::AdminServer;

type PendingResponse<'a> = Pin<Box<dyn Future<Output = Result<HttpResponse, ApiError>> + 'a>>;

/// A handler as the route table stores it.
pub(super) type BoxedHandler =
    Box<dyn for<'a> Fn(&'a AdminServer, &'a ApiCall) -> PendingResponse<'a> + Send + Sync>;

/// A function that handles a route, and takes `&I` as its first argument.
pub(super) trait Handler<I: ?Sized> {
    fn boxed(self) -> BoxedHandler;
}

impl<F, I, R> Handler<I> for F
where
    F: AsyncFn(&I, &ApiCall) -> R + Constant,
    I: HandlerInput + ?Sized,
    R: IntoResult<HttpResponse>,
{
    fn boxed(self) -> BoxedHandler {
        Box::new(move |server, call| {
            Box::pin(async move { self(I::of(server, call), call).await.into_result() })
        })
    }
}

/// Makes a handler of a function that serves several routes, by fixing its third argument.
pub(super) fn with<I: HandlerInput + ?Sized, A: Constant>(
    function: impl AsyncFn(&I, &ApiCall, A) -> Result<HttpResponse, ApiError> + Constant,
    argument: A,
) -> impl Handler<I> {
    async move |input: &I, call: &ApiCall| function(input, call, argument).await
}

/// Makes a handler of a function that renders a console page.
pub(super) fn rendering<R: IntoResult<HttpResponse>>(
    function: impl AsyncFn(&PageContext<'_>, &ApiCall) -> R + Constant,
) -> impl Handler<AdminServer> {
    async move |server: &AdminServer, call: &ApiCall| {
        function(&server.page_context(call), call).await
    }
}

/// The types that a handler can take as its first argument.
pub(super) trait HandlerInput: 'static {
    fn of<'a>(server: &'a AdminServer, call: &'a ApiCall) -> &'a Self;
}

impl HandlerInput for dyn AdminNode {
    fn of<'a>(_: &'a AdminServer, call: &'a ApiCall) -> &'a Self {
        &*call.node
    }
}

/// For a handler whose work outlives the call, such as a streamed response.
impl HandlerInput for Rc<dyn AdminNode> {
    fn of<'a>(_: &'a AdminServer, call: &'a ApiCall) -> &'a Self {
        &call.node
    }
}

impl HandlerInput for ScopedConfigs {
    fn of<'a>(_: &'a AdminServer, call: &'a ApiCall) -> &'a Self {
        &call.configs
    }
}

impl HandlerInput for AdminServer {
    fn of<'a>(server: &'a AdminServer, _: &'a ApiCall) -> &'a Self {
        server
    }
}

/// Lets a function that cannot fail return its value without `Ok`.
pub(super) trait IntoResult<T>: 'static {
    fn into_result(self) -> Result<T, ApiError>;
}

impl<T: 'static> IntoResult<T> for T {
    fn into_result(self) -> Result<T, ApiError> {
        Ok(self)
    }
}

impl<T: 'static> IntoResult<T> for Result<T, ApiError> {
    fn into_result(self) -> Self {
        self
    }
}

/// A function or value that a static table can hold, and copy into each request.
pub(super) trait Constant: Copy + Send + Sync + 'static {}

impl<T: Copy + Send + Sync + 'static> Constant for T {}

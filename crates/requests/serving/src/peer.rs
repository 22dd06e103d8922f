//! The client address of a request.

use std::net::IpAddr;

use http::Request;
use hyper::service::Service;

/// The client's IP address. [`Port::serve`](crate::Port::serve) adds it to every request as an extension.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub IpAddr);

/// Wraps the service of one connection, and adds the client's address to its requests.
pub(crate) struct WithPeer<S> {
    pub(crate) service: S,
    pub(crate) peer: Peer,
}

impl<S: Service<Request<B>>, B> Service<Request<B>> for WithPeer<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn call(&self, mut request: Request<B>) -> Self::Future {
        request.extensions_mut().insert(self.peer);
        self.service.call(request)
    }
}

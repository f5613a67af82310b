//! Port 80: redirects a host name typed without scheme and port to the page. It serves nothing else.

use crate::http::browsers::without_port;
use crate::http::encryption::require_https;
use crate::http::server::{Server, ServerConfig, ServerLimits};
use crate::http::{full, RemoteAddress, Request, Response, Service};
use async_trait::async_trait;
use hyper::header::{HeaderValue, HOST};
use hyper::StatusCode;
use pinfold_base::error::{Error, Result};
use pinfold_cluster::accounts::authority::is_nearby;
use std::net::TcpListener;
use std::sync::Arc;

struct Redirect {
    page_port: u16,
}

/// Listens on this port of all IPv4 addresses.
pub(super) async fn bind(port: u32, page_port: u16) -> Result<Server> {
    let config = ServerConfig { listen: vec![format!("/ip4/0.0.0.0/tcp/{port}")], ..ServerConfig::default() };
    Server::bind(config, Arc::new(Redirect { page_port })).await
}

/// Redirects from a socket that systemd has opened.
pub fn adopt(listener: TcpListener, page_port: u16) -> Result<Server> {
    Server::adopt(listener, ServerLimits::default(), Arc::new(Redirect { page_port }))
}

#[async_trait]
impl Service for Redirect {
    fn name(&self) -> &'static str {
        "redirect to the page"
    }

    fn access_log(&self) -> &'static str {
        "restapilog"
    }

    async fn call(&self, request: Request) -> Response {
        let (mut head, _) = request.into_parts();
        let remote = head.extensions.get::<RemoteAddress>().and_then(|remote| remote.0);
        if !remote.is_some_and(|remote| is_nearby(remote.ip())) {
            return self.failure(&Error::forbidden("this port answers only the board's own network"));
        }
        let host = head.headers.remove(HOST);
        let host = host.as_ref().and_then(|host| host.to_str().ok()).map(without_port);
        let page = host.and_then(|host| HeaderValue::try_from(format!("{host}:{}", self.page_port)).ok());
        head.headers.extend(page.map(|page| (HOST, page)));
        require_https(&head)
    }

    fn failure(&self, error: &Error) -> Response {
        let mut response = Response::new(full(format!("{error}\n")));
        *response.status_mut() =
            StatusCode::from_u16(error.kind().http_status()).unwrap_or(StatusCode::BAD_REQUEST);
        response
    }
}

//! The HTTP client for third-party servers, used to add from URLs and to deliver alerts.

use crate::tls;
use std::time::Duration;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector as _, TcpConnector};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write may stall.
const WRITE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// Read and write buffer of a connection.
const BUFFER: usize = 16 << 10;
/// Largest header block of a response.
const MAX_HEADERS: usize = 64 << 10;

/// A blocking client that uses the system's trusted certificates and the environment's proxy, if any.
pub fn agent() -> ureq::Agent {
    let config = config().build();
    let connector = ConnectProxyConnector::default().chain(TcpConnector::default());
    match tls::TlsConnector::new() {
        Some(https) => ureq::Agent::with_parts(config, connector.chain(https), DefaultResolver::default()),
        None => config.new_agent(),
    }
}

pub fn config() -> ureq::config::ConfigBuilder<ureq::typestate::AgentScope> {
    ureq::Agent::config_builder()
        .http_status_as_error(false)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_per_write(Some(WRITE_TIMEOUT))
        .timeout_per_read(Some(READ_TIMEOUT))
        .input_buffer_size(BUFFER)
        .output_buffer_size(BUFFER)
        .max_response_header_size(MAX_HEADERS)
        .user_agent(format!("pinfold/{}", crate::VERSION))
}

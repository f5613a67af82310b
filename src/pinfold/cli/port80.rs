//! Port 80, so that typing the cluster's name leads to the page. A peer that may bind the port does so
//! itself. The packaged service may not, and gets it from a socket unit.

use pinfold_base::advice::here;
use pinfold_base::error::Context as _;
use pinfold_base::runtime;
use pinfold_client::failure::Outcome;
use pinfold_config::reach::{PAGE_PORT, REDIRECT_PORT};
use std::io::{stderr, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::time::Duration;

pub(super) const UNIT: &str = "pinfold-redirect.socket";

/// Whether port 80 is unused and this process may bind it.
pub(crate) fn is_free() -> bool {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, REDIRECT_PORT)).is_ok()
}

/// Whether other machines can reach something at the page's usual port.
pub(super) fn page_listens() -> bool {
    let answers =
        |ip| TcpStream::connect_timeout(&SocketAddr::new(ip, PAGE_PORT), Duration::from_secs(1)).is_ok();
    pinfold_net::lan::addresses().into_iter().any(answers)
}

/// `how` is the command that frees the port again.
pub(crate) fn tell_taken(how: &str) {
    let _ = writeln!(
        stderr(),
        "Port 80 now leads to the page, so that typing its name is enough; {how} frees the port."
    );
}

pub(crate) fn tell_taken_by_peer() {
    tell_taken(&here("`pinfold config set api.restapi.redirect_port=0`, with a restart,"));
}

/// `open --redirect`: serves the listening socket on standard input until the process is ended.
pub(super) fn serve() -> Outcome {
    let listener = TcpListener::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    listener
        .local_addr()
        .context(format!("standard input must be a listening socket, as {UNIT} passes it"))?;
    runtime::block_on(async {
        let _server = pinfold_api::redirect::adopt(listener, PAGE_PORT)?;
        std::future::pending().await
    })
}

//! The owner's network: a switch with the test on it, and perhaps a router's DHCP server.

use crate::{eventually, sh};
use mdns_sd::{HostnameResolutionEvent, ServiceDaemon};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

pub const OWN_ADDRESS: &str = "10.78.0.1";

pub struct Lan {
    pub folder: tempfile::TempDir,
    dhcp: Option<Child>,
}

impl Lan {
    /// A cable between the boards and the owner's laptop, and nothing else.
    pub fn without_router() -> Lan {
        assert_eq!(
            sh("ip route show default", &[]),
            "",
            "the emulated boards must not reach any other network"
        );
        sh(
            "ip link set lo up; ip link add lan type bridge mcast_snooping 0; ip address add $1/24 dev lan
            ip address add 169.254.0.9/16 dev lan; ip link set lan up; echo '127.0.0.1 localhost' > /etc/hosts",
            &[&OWN_ADDRESS],
        );
        let lan = Lan { folder: tempfile::tempdir().expect("a folder"), dhcp: None };
        sh("ssh-keygen -q -t ed25519 -N '' -f \"$1\"", &[&lan.file("key")]);
        lan
    }

    /// Board number N gets the address 10.78.0.1N. The router offers no name server, so the boards cannot
    /// reach a time server.
    pub fn with_router() -> Lan {
        let mut lan = Lan::without_router();
        let mut dhcp = Command::new("dnsmasq");
        dhcp.args([
            "--keep-in-foreground",
            "--conf-file=/dev/null",
            "--port=0",
            "--pid-file=",
            "--leasefile-ro",
        ]);
        dhcp.args([
            "--interface=lan",
            "--bind-interfaces",
            "--no-ping",
            "--dhcp-range=10.78.0.100,10.78.0.199",
        ]);
        dhcp.args((1..10).map(|n| format!("--dhcp-host={},10.78.0.1{n}", mac(n))));
        lan.dhcp = Some(dhcp.spawn().expect("dnsmasq"));
        lan
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The line of pinfold.txt that lets the test in by SSH.
    pub fn ssh_setting(&self) -> String {
        format!("ssh-key = {}", std::fs::read_to_string(self.file("key.pub")).expect("a key"))
    }

    /// Looks a name up by multicast DNS. This machine's resolver cannot, so the answer goes into /etc/hosts
    /// for the browser.
    pub fn find(&self, name: &str) -> Ipv4Addr {
        let address = eventually(name, || {
            let daemon = ServiceDaemon::new().expect("multicast DNS");
            let events = daemon.resolve_hostname(&format!("{name}."), None).expect("a question");
            let mut events = std::iter::from_fn(|| events.recv_timeout(Duration::from_millis(1_500)).ok());
            let found = events.find_map(|event| match event {
                HostnameResolutionEvent::AddressesFound(_, all) => {
                    all.iter().find_map(|ip| ip.to_ip_addr().to_string().parse().ok())
                }
                _ => None,
            });
            daemon.shutdown().expect("stopped");
            found.ok_or("no answer".into())
        });
        // Rewrite the file in place, because it is a mount point.
        let replace = r#"others=$(grep -v " $2$" /etc/hosts); printf '%s\n' "$others" "$1 $2" > /etc/hosts"#;
        sh(replace, &[&Ipv4Addr::to_string(&address), &name]);
        address
    }
}

/// A board's MAC address. The emulated USB adapter forces the first byte to 0x40.
pub fn mac(number: u8) -> String {
    format!("40:54:00:00:00:{number:02x}")
}

impl Drop for Lan {
    fn drop(&mut self) {
        if let Some(dhcp) = &mut self.dhcp {
            let _ = dhcp.kill();
            let _ = dhcp.wait();
        }
        let _ = Command::new("sh")
            .args(["-c", "ip link delete lan; for n in 1 2 3; do ip link delete tap$n; done"])
            .output();
    }
}

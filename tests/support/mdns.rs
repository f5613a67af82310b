//! Uncached multicast DNS queries, to see who answers right now.

use simple_dns::rdata::RData;
use simple_dns::{Name, Packet, Question, CLASS, TYPE};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::time::Duration;

/// Responders answer within 120 ms.
const ANSWERS: Duration = Duration::from_millis(500);

/// Sends one query for `name` on this thread's `eth0`, and returns the IPv4 addresses in the answers.
pub fn ask(name: &str, over_ipv6: bool) -> Vec<String> {
    let socket = UdpSocket::bind(if over_ipv6 { "[::]:0" } else { "0.0.0.0:0" }).expect("a socket");
    let group: SocketAddr = if over_ipv6 {
        let interface = rustix::net::netdevice::name_to_index(&socket, "eth0").expect("an interface");
        SocketAddrV6::new("ff02::fb".parse().expect("an address"), 5353, 0, interface).into()
    } else {
        let own = pinfold_net::lan::addresses()[0].to_string().parse().expect("an IPv4 address");
        rustix::net::sockopt::set_ip_multicast_if(&socket, &own).expect("an interface");
        (Ipv4Addr::new(224, 0, 0, 251), 5353).into()
    };
    let mut query = Packet::new_query(1);
    query.questions.push(Question::new(
        Name::new(name).expect("a name"),
        TYPE::A.into(),
        CLASS::IN.into(),
        false,
    ));
    socket.send_to(&query.build_bytes_vec().expect("a query"), group).expect("sent");
    socket.set_read_timeout(Some(ANSWERS)).expect("a timeout");
    let (mut buffer, mut found) = ([0; 9_000], Vec::new());
    while let Ok(length) = socket.recv(&mut buffer) {
        for answer in Packet::parse(&buffer[..length]).expect("an answer").answers {
            if let RData::A(record) = answer.rdata {
                found.push(Ipv4Addr::from(record.address).to_string());
            }
        }
    }
    found.sort();
    found.dedup();
    found
}

//! Whether a connection comes from a program of the user that this peer runs as.
//!
//! Such a program may read the folder anyway. Linux lists all TCP sockets of the machine with their users;
//! the other end of a connection over the network is not among them.

use pinfold_base::snap::DeniableAccess;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};
use std::net::{IpAddr, SocketAddr};

const IPV4_LIST: &str = "/proc/self/net/tcp";
const IPV6_LIST: &str = "/proc/self/net/tcp6";
/// How many bytes of each list are read: enough for about 400,000 sockets.
const MAX_LIST: u64 = 64 << 20;
/// The state code of an established connection.
const ESTABLISHED: &str = "01";

/// Whether the program at `client`, which has a connection to us, runs as our user. `false` if that cannot be
/// determined.
pub(super) fn is_ours(client: SocketAddr) -> bool {
    static LISTS: DeniableAccess = DeniableAccess::untried();
    let own = rustix::process::geteuid().as_raw();
    LISTS.attempt(|| is_of_user(client, own, File::open)).unwrap_or(false)
}

/// Fails unless both lists are read whole, because the unread part may have the client's own socket.
fn is_of_user<R: Read>(
    client: SocketAddr,
    own: u32,
    open: impl Fn(&'static str) -> io::Result<R>,
) -> io::Result<bool> {
    let mut users = Vec::new();
    for path in [IPV4_LIST, IPV6_LIST] {
        let mut list = match open(path) {
            // A kernel without IPv6.
            Err(error) if path == IPV6_LIST && error.kind() == ErrorKind::NotFound => continue,
            list => BufReader::new(list?).take(MAX_LIST),
        };
        for line in (&mut list).lines() {
            users.extend(user_of(&line?, client));
        }
        if list.limit() == 0 {
            return Err(ErrorKind::FileTooLarge.into());
        }
    }
    // Sockets of different users can share a local address if they connect to different servers. We cannot
    // tell which is the client's, so all must be ours.
    Ok(!users.is_empty() && users.iter().all(|user| *user == own))
}

/// The UID in a line of the list, if the line describes a connection from `client`.
fn user_of(line: &str, client: SocketAddr) -> Option<u32> {
    let mut words = line.split_ascii_whitespace().skip(1);
    let (local, _, state) = (words.next()?, words.next()?, words.next()?);
    let (address, port) = local.split_once(':')?;
    let is_client = state == ESTABLISHED
        && u16::from_str_radix(port, 16) == Ok(client.port())
        && listed(client.ip()).iter().any(|one| one == address);
    is_client.then(|| words.nth(3)?.parse().ok()).flatten()
}

/// The forms in which an address can appear in the lists: 32-bit hex words in native byte order.
fn listed(ip: IpAddr) -> Vec<String> {
    let words = |bytes: &[u8]| {
        let words = bytes.as_chunks::<4>().0.iter();
        words.map(|word| format!("{:08X}", u32::from_ne_bytes(*word))).collect::<String>()
    };
    match ip.to_canonical() {
        // A socket for IPv6 may have an IPv4 address.
        IpAddr::V4(ip) => vec![words(&ip.octets()), words(&ip.to_ipv6_mapped().octets())],
        IpAddr::V6(ip) => vec![words(&ip.octets())],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_connection_of_this_process_is_ours_and_one_that_is_not_there_is_not() {
        for listen in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(listener) = TcpListener::bind(listen) else { continue };
            let at = listener.local_addr().expect("an address");
            let client = TcpStream::connect(at).expect("connected");
            let (_served, from) = listener.accept().expect("accepted");
            assert!(is_ours(from), "{from}");
            drop(client);
            assert!(!is_ours(at), "it listens, and is no client");
        }
        assert!(!is_ours(([192, 0, 2, 1], 4711).into()), "another machine");
    }

    #[test]
    fn a_list_that_cannot_be_read_whole_admits_nobody() {
        let client = SocketAddr::from(([127, 0, 0, 1], 0x1267));
        let ours = format!("1: {}:1267 0:2386 01 0:0 00:0 0 1000 0 5 1\n", listed(client.ip())[0]);
        let admits = |ipv6: &dyn Fn() -> io::Result<Box<dyn Read>>| {
            let open = |path| match path {
                IPV4_LIST => Ok(Box::new(io::Cursor::new(ours.clone())) as Box<dyn Read>),
                _ => ipv6(),
            };
            is_of_user(client, 1000, open).unwrap_or(false)
        };
        assert!(admits(&|| Ok(Box::new(io::empty()))));
        assert!(admits(&|| Err(ErrorKind::NotFound.into())), "a kernel without IPv6");
        assert!(!admits(&|| Err(ErrorKind::PermissionDenied.into())));
        assert!(!admits(&|| Ok(Box::new(File::open("/")?))), "a read fails");
        assert!(!admits(&|| Ok(Box::new(io::repeat(b'x')))), "the list is too long");
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn the_user_of_a_line() {
        let line =
            "   1: 0100007F:1267 0100007F:2386 01 00000000:00000000 00:00000000 00000000  1000        0 5 1";
        let client = |ip: [u8; 4], port| SocketAddr::from((ip, port));
        assert_eq!(user_of(line, client([127, 0, 0, 1], 0x1267)), Some(1000));
        assert_eq!(user_of(line, client([127, 0, 0, 2], 0x1267)), None);
        assert_eq!(user_of(line, client([127, 0, 0, 1], 0x2386)), None);
        assert_eq!(
            user_of(&line.replace(" 01 ", " 06 "), client([127, 0, 0, 1], 0x1267)),
            None,
            "it has ended"
        );
        assert_eq!(user_of("  sl  local_address rem_address   st", client([127, 0, 0, 1], 1)), None);
    }
}

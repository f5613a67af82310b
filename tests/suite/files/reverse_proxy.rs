//! The drive, share links and redirects behind a reverse proxy that serves them below a path.

use crate::support;

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use support::cluster::{free_port, ok, Cluster};
use support::files::becomes;
use support::has;
use support::http::send;

const LOCK: &str =
    r#"<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>"#;

struct Nginx(Child);

impl Nginx {
    /// Starts nginx with the `location` block from the guide.
    fn start(folder: &Path, at: SocketAddr, board: SocketAddr) -> Nginx {
        let guide = include_str!("../../../docs/guides/files.md");
        let location = guide.split_inclusive('}').find_map(|part| Some(&part[part.find("location /")?..]));
        let location = location.expect("the guide's block").replace("127.0.0.1:9094", &board.to_string());
        let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path .;"))
            .concat();
        let config = format!(
            "daemon off; master_process off; pid pid; error_log stderr; events {{}}
             http {{ access_log off; {temporary} server {{ listen {at}; {location} }} }}"
        );
        // Use a separate folder, because nginx run as root hands its temporary folder to another user.
        std::fs::create_dir(folder).expect("a folder");
        std::fs::write(folder.join("nginx.conf"), config).expect("a file");
        let nginx =
            Command::new("nginx").args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(folder).spawn();
        let nginx = Nginx(nginx.expect("nginx starts"));
        becomes(true, || TcpStream::connect(at).is_ok());
        nginx
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn rclone_syncs_both_ways_through_nginx() {
    if !has("rclone") || !has("nginx") {
        return;
    }
    let cluster = Cluster::of(1);
    let at = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let _nginx = Nginx::start(&cluster.path("nginx"), at, cluster.peers[0].rest());
    let local = cluster.local("local", &[("a b/one", "1"), ("two", "2")]);
    let drive = |path: &str| format!(":webdav,vendor=owncloud,url='http://{at}/pinfold/dav':{path}");
    let rclone = |args: &[&str]| {
        ok(Command::new("rclone").args(["--config", ""]).args(args).output().expect("rclone starts"))
    };
    rclone(&["sync", &local, &drive("sync")]);
    rclone(&["moveto", &drive("sync/two"), &drive("sync/three")]);
    rclone(&["sync", &drive("sync"), &local]);
    assert_eq!(cluster.peers[0].names("sync"), ["a b", "three"]);
    let read = |name| std::fs::read_to_string(Path::new(&local).join(name)).ok();
    assert_eq!(["a b/one", "two", "three"].map(read), [Some("1".into()), None, Some("2".into())]);
}

#[test]
fn every_address_in_an_answer_has_the_prefix() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let ask = |prefix: &str, request: &str, headers: &[(&str, &str)], body: &str| {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let headers = [headers, &[("X-Forwarded-Prefix", prefix)]].concat();
        let headers: Vec<_> =
            headers.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        send(peer.rest(), method, path, &headers, Some(body.as_bytes())).expect("an answer")
    };
    peer.dav("MKCOL d", &[], "");
    peer.put("d/f", "text");
    let link = peer.does(&["share", "d"]).replace(&peer.url(), "");

    let locked = ask("/x/y/", "LOCK /dav/d/f", &[], LOCK);
    let condition = format!("</x/y/dav/d/f> ({})", locked.header("Lock-Token").expect("a token"));
    let patch = r#"<propertyupdate xmlns="DAV:"><set><prop><a xmlns="b">c</a></prop></set></propertyupdate>"#;
    for (answer, addresses) in [
        (locked, 1),
        (ask("/x/y", "PROPFIND /", &[("Depth", "1")], ""), 2),
        (ask("/x/y", "PROPFIND /dav/d", &[("Depth", "1")], ""), 2),
        (ask("/x/y", "PROPFIND /dav/d/f", &[], ""), 2),
        (ask("/x/y", "PROPPATCH /dav/d/f", &[("If", &condition)], patch), 1),
    ] {
        let text = answer.text();
        assert_eq!([">/", ">/x/y/"].map(|start| text.matches(start).count()), [addresses; 2], "{text}");
    }
    let page = ask("/x/y", &format!("GET {link}"), &[], "").text();
    assert!(page.contains("src=\"/x/y/guest.js\"") && page.contains(&format!("\"/x/y{link}/f\"")), "{page}");
    assert_eq!(page.matches("=\"/").count(), page.matches("=\"/x/y/").count(), "{page}");
    assert_eq!(ask("/x/y", "GET /pins/", &[], "").header("Location").as_deref(), Some("/x/y/pins"));

    let copy = |to| ask("/x/y", "COPY /dav/d/f", &[("Destination", to)], "").status;
    assert_eq!(["https://host/x/y/dav/d/g", "/dav/d/h", "/x/dav/d/i"].map(copy), [201, 201, 502]);
    for bad in ["x", "//host", "/a/../b", "/a\"><b", &"/a".repeat(200)] {
        let answer = ask(bad, "PROPFIND /dav/d", &[("Depth", "1")], "");
        assert!(answer.status == 400 && answer.text().contains("X-Forwarded-Prefix"), "{bad}: {answer:?}");
    }
}

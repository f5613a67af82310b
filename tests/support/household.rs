//! The open boards of one cluster and a laptop, on an isolated network. The laptop resolves `.local` as a
//! desktop does, with avahi-daemon and libnss-mdns.

use super::boards::{address, Boards, Running};
use super::browser::Browser;
use super::cluster::PATIENCE;
use super::{has, wait_for};
use std::time::{Duration, Instant};

pub const OPEN: &str = "echo 'sun and sea' | pinfold open --user ann --password-stdin";
pub const ANN: &str = "-u 'ann:sun and sea'";
pub const FLOATING: &str = "10.77.0.200";
const GUIDE: &str = include_str!("../../docs/guides/one-address.md");

/// The guide's code block that contains `words`.
pub fn from_guide(words: &str) -> &'static str {
    GUIDE.split("\n\n").find(|part| part.starts_with("    ") && part.contains(words)).expect(words)
}

/// Machines 1 to `laptop - 1` are boards.
pub struct Household {
    peers: Vec<Option<Running>>,
    avahi: Running,
    pub net: Boards,
    pub laptop: usize,
}

/// Avahi and its clients share a mount namespace, since its socket has a fixed path.
const AVAHI: &str = r#"
printf '[server]\nhost-name=laptop\nuse-ipv6=no\nenable-dbus=no\n[wide-area]\nenable-wide-area=no\n' > avahi.conf
echo 'hosts: files mdns4_minimal' > nsswitch.conf
echo $$ > avahi.pid
exec unshare --mount sh -ec 'mount -t tmpfs none /run; mount --bind nsswitch.conf /etc/nsswitch.conf
    exec avahi-daemon --no-drop-root --no-chroot --no-rlimits --file "$PWD/avahi.conf"'"#;

impl Household {
    /// Creates the network with nothing running on the boards. Returns `None` and skips the test if a
    /// prerequisite is missing.
    pub fn new(boards: usize) -> Option<Household> {
        let net = Boards::new(boards + 1).filter(|_| has("avahi-daemon") && has("curl"))?;
        let mut avahi = net.start(boards + 1, "avahi", AVAHI);
        avahi.wait_for("Server startup complete");
        Some(Household { peers: (0..boards).map(|_| None).collect(), avahi, net, laptop: boards + 1 })
    }

    /// Three boards, set up as the README says. The laptop has the cluster's CA certificate.
    pub fn of_three() -> Option<Household> {
        let mut home = Household::new(3)?;
        home.start(1, "up");
        home.net.ok(1, OPEN);
        home.join(&[2, 3]);
        Some(home)
    }

    /// Joins these boards to the first one, which must be open. The laptop gets the cluster's CA certificate.
    pub fn join(&mut self, boards: &[usize]) {
        let token = self.net.ok(1, &format!("pinfold invite --boards {}", boards.len()));
        for board in boards {
            self.start(*board, &format!("join {token}"));
        }
        self.until_voting();
        self.on_laptop("curl -fsSkO https://10.77.0.1:9094/pinfold-ca.crt");
    }

    /// Waits until all running boards vote, know each other's pages, and have the vault.
    pub fn until_voting(&self) {
        let boards = self.peers.iter().flatten().count();
        for board in 1..=boards {
            let script = format!(
                "curl -s http://127.0.0.1:9094/health/consensus | grep -o '\"votes\":true' | wc -l
                 curl -sk {ANN} https://{}:9094/addresses | grep -o '\"url\"' | wc -l",
                address(board)
            );
            wait_for("voters with open pages", PATIENCE, || {
                let counts = self.net.ok(board, &script);
                (counts == format!("{boards}\n{}", boards - 1)).then_some(()).ok_or(counts)
            });
        }
    }

    /// Runs `pinfold WORDS` on a board until it is killed.
    pub fn start(&mut self, board: usize, words: &str) {
        self.start_as(board, &format!("board{board}"), &format!("pinfold {words}"));
    }

    /// Like [`Household::start`], with any peer name and command.
    pub fn start_as(&mut self, board: usize, name: &str, command: &str) {
        let _ = std::fs::remove_file(self.net.home(board).join("peer.log"));
        let script = format!("CLUSTER_PEERNAME={name} exec {command}");
        self.peers[board - 1].insert(self.net.start(board, "peer", &script)).wait_for(" is ready: ");
    }

    pub fn log(&self, board: usize) -> String {
        self.peers[board - 1].as_ref().map(Running::log).unwrap_or_default()
    }

    /// Kills a board's peer with SIGKILL.
    pub fn kill(&mut self, board: usize) {
        self.peers[board - 1] = None;
    }

    /// A board's peer, which is killed when it is dropped.
    pub fn take(&mut self, board: usize) -> Running {
        self.peers[board - 1].take().expect("a running peer")
    }

    /// Runs keepalived on a board, as the guide says.
    pub fn keepalived(&self, board: usize) -> Running {
        let config = from_guide("vrrp_instance").replace("192.168.1.200", FLOATING);
        std::fs::write(self.net.home(board).join("keepalived.conf"), config).expect("written");
        let script = r#"exec keepalived --dont-fork --log-console --no-syslog --vrrp -f "$PWD/keepalived.conf" -p "$PWD/main.pid" -r "$PWD/vrrp.pid""#;
        self.net.start(board, "keepalived", script)
    }

    /// Waits until exactly one of these boards has the floating address, and returns that board.
    pub fn with_floating_address(&self, alive: &[usize]) -> usize {
        self.until_status("204", &format!("https://{FLOATING}:9094/health/ready"));
        wait_for("one board with the address", PATIENCE, || {
            let holders: Vec<usize> = alive
                .iter()
                .copied()
                .filter(|board| self.net.ok(*board, "ip addr").contains(FLOATING))
                .collect();
            (holders.len() == 1).then(|| holders[0]).ok_or(format!("{holders:?}"))
        })
    }

    /// Works with a browser on the laptop.
    pub fn with_browser(&self, work: impl FnOnce(&Browser) + Send) {
        let mut driver = self.net.command(self.laptop, "env");
        driver.args(self.with_resolver().split(' ')).arg("chromedriver");
        self.net.inside(self.laptop, || {
            work(&Browser::open_with(|command| *command = driver).expect("a browser"))
        });
    }

    /// The command prefix that runs a program in Avahi's mount namespace, where it can resolve `.local`.
    pub fn with_resolver(&self) -> String {
        let home = self.net.home(self.laptop);
        let pid = std::fs::read_to_string(home.join("avahi.pid")).expect("Avahi's process id");
        format!("nsenter --mount --target {} --wd={}", pid.trim(), home.display())
    }

    /// Runs a command on the laptop and returns its output.
    pub fn on_laptop(&self, command: &str) -> String {
        self.net.ok(self.laptop, &format!("{} {command}", self.with_resolver()))
    }

    /// The HTTP status that curl gets on the laptop, or 000 if it cannot make a trusted connection.
    pub fn status(&self, words: &str) -> String {
        self.on_laptop(&format!(
            "curl -s -m 5 --cacert pinfold-ca.crt -o /dev/null -w '%{{http_code}}' {words} || true"
        ))
    }

    /// Waits until curl gets this status.
    pub fn until_status(&self, wanted: &str, words: &str) {
        wait_for(&format!("{wanted} for {words}"), PATIENCE, || {
            let status = self.status(words);
            (status == wanted).then_some(()).ok_or(status)
        });
    }

    /// Waits until a fresh lookup of `name` returns one of these machines. Returns the machine and the time
    /// taken.
    pub fn until_answered(&self, name: &str, by: &[usize]) -> (usize, Duration) {
        let began = Instant::now();
        let found = wait_for(&format!("{name} at one of {by:?}"), PATIENCE, || {
            let found = self.on_laptop(&format!("getent ahostsv4 {name} || true"));
            let first = found.split_whitespace().next().unwrap_or_default();
            by.iter()
                .copied()
                .find(|board| address(*board) == first)
                .ok_or_else(|| format!("{found}\n{}", self.avahi.log()))
        });
        (found, began.elapsed())
    }
}

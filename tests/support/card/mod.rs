//! A card without an emulator: `pinfold-card`, its scripts and its peer in namespaces, with loop devices as
//! USB disks. Scripts in this folder stand in for systemd, udev and `lsblk`. Needs root.

use super::boards::{address, Boards, Running};
use super::browser::Browser;
use super::cluster::PATIENCE;
use super::loop_disk::LoopDisk;
use super::{has, wait_for};
use serde_json::{json, Value};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub const USER: &str = "ann";
pub const PASSWORD: &str = "sun and sea";

pub struct Card {
    running: Option<Running>,
    pub boards: Boards,
    /// The id of the disk that was plugged in last.
    plugs: AtomicU64,
}

/// A loop device of 2 GB.
pub struct UsbDisk {
    name: String,
    folder: tempfile::TempDir,
}

fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("it starts");
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    match output.status.success() {
        true => Ok(text),
        false => Err(text + &String::from_utf8_lossy(&output.stderr)),
    }
}

impl UsbDisk {
    pub fn blank() -> UsbDisk {
        let mut disk = UsbDisk { name: String::new(), folder: tempfile::tempdir().expect("a folder") };
        disk.name = disk
            .sh("truncate -s 1908M image && mkdir top && basename $(losetup --find --show --partscan image)");
        disk
    }

    /// An ext4 disk whose content is created by `script`.
    pub fn with(script: &str) -> UsbDisk {
        let disk = UsbDisk::blank();
        disk.sh("mkfs.ext4 -q -L HOLIDAY $DISK");
        disk.change(script);
        disk
    }

    /// Mounts the disk and runs a script in its root folder, as a user would on another computer.
    pub fn change(&self, script: &str) -> String {
        self.sh(&format!("mount $DISK top; cd top; {script}; cd ..; umount top"))
    }

    pub fn sh(&self, script: &str) -> String {
        let mut shell = Command::new("unshare");
        shell.args(["--mount", "sh", "-ec", script]).env("DISK", format!("/dev/{}", self.name));
        output(shell.current_dir(self.folder.path())).expect(script)
    }

    /// How many sectors have been read, and how many written.
    pub fn traffic(&self) -> (u64, u64) {
        let counts = std::fs::read_to_string(format!("/sys/block/{}/stat", self.name)).expect("its counts");
        let counts: Vec<u64> =
            counts.split_whitespace().map(|count| count.parse().expect("a number")).collect();
        (counts[2], counts[6])
    }
}

impl Drop for UsbDisk {
    fn drop(&mut self) {
        let device = format!("/dev/{}", self.name);
        let _ = Command::new("blockdev").args(["--setrw", &device]).output();
        let _ = Command::new("losetup").args(["--detach", &device]).output();
    }
}

impl Card {
    /// A new card that is switched off. Returns `None` and skips the test if a prerequisite is missing.
    pub fn switched_off() -> Option<Card> {
        let boards = Boards::new(1).filter(|_| ["sfdisk", "curl", "setpriv"].into_iter().all(has))?;
        LoopDisk::new(&boards.root.path().join("trial.img"), &boards.root.path().join("trial"), 4)?;
        let card = Card { running: None, boards, plugs: AtomicU64::new(0) };
        std::fs::create_dir_all(card.file("plugged")).expect("a folder");
        Some(card)
    }

    pub fn new() -> Option<Card> {
        let mut card = Card::switched_off()?;
        card.power_on();
        Some(card)
    }

    /// A card that has started a cluster.
    pub fn set_up() -> Option<Card> {
        let card = Card::new()?;
        assert_eq!(card.submit("/start", &json!({ "name": USER, "password": PASSWORD }))["set_up"], true);
        Some(card)
    }

    /// The path of a file on the card as seen from outside, without the card's mounts.
    pub fn file(&self, path: &str) -> PathBuf {
        self.boards.root.path().join("card").join(path)
    }

    pub fn power_on(&mut self) {
        let boot = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/card/boot");
        let (root, executable) = (self.file(""), super::executable::executable());
        let script =
            format!("echo $$ >pid; exec unshare --mount --uts --pid --fork {boot:?} {root:?} {executable:?}");
        self.running = Some(self.boards.start(1, "card", &script));
        wait_for("the set-up page", PATIENCE, || self.welcome("/state", &Value::Null));
    }

    /// Kills all its processes.
    pub fn cut_power(&mut self) {
        super::signal(self.first_process().parse().expect("a number"), "KILL");
        let mut running = self.running.take().expect("it is on");
        wait_for("the card's end", PATIENCE, || (!running.is_running()).then_some(()).ok_or(String::new()));
    }

    fn first_process(&self) -> String {
        self.boards.ok(1, "read -r pid <pid; cat /proc/$pid/task/$pid/children")
    }

    /// Runs a script on it, as root.
    pub fn sh(&self, script: &str) -> Result<String, String> {
        let mut shell = self.boards.command(1, "nsenter");
        shell.args(["--target", &self.first_process(), "--mount", "--uts", "--pid", "sh", "-ec", script]);
        output(shell.env("IPFS_CLUSTER_PATH", "/var/lib/pinfold").env("TMPDIR", "/tmp").env("HOME", "/"))
    }

    /// Plugs a disk in, and returns the id that it has until it is unplugged.
    pub fn plug(&self, disk: &UsbDisk) -> u64 {
        let id = self.plugs.fetch_add(1, Relaxed) + 1;
        std::fs::write(self.file("next"), &disk.name).expect("written");
        std::fs::rename(self.file("next"), self.file(&format!("plugged/{id}"))).expect("plugged in");
        id
    }

    pub fn unplug(&self, id: u64) {
        std::fs::remove_file(self.file(&format!("plugged/{id}"))).expect("unplugged");
    }

    /// Posts the body, if there is one. An answer that is not JSON comes back as a string.
    fn request(&self, url: &str, login: &str, body: &Value) -> Result<Value, String> {
        let mut curl = self.boards.command(1, "curl");
        curl.args(["-sS", "--fail-with-body", "--insecure", "--max-time", "120", "--user", login, url]);
        if !body.is_null() {
            curl.args(["--data", &body.to_string()]);
        }
        output(&mut curl).map(|text| serde_json::from_str(&text).unwrap_or(Value::String(text)))
    }

    pub fn welcome(&self, path: &str, body: &Value) -> Result<Value, String> {
        self.request(&format!("http://{}{path}", address(1)), ":", body)
    }

    /// Sends a request to the peer's network address as this user.
    pub fn api_as(&self, user: &str, password: &str, path: &str) -> Result<Value, String> {
        self.request(
            &format!("https://{}:9094{path}", address(1)),
            &format!("{user}:{password}"),
            &Value::Null,
        )
    }

    pub fn api(&self, path: &str) -> Result<Value, String> {
        self.api_as(USER, PASSWORD, path)
    }

    /// Waits until an answer of the set-up page meets a condition.
    pub fn await_welcome(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        await_answer(path, || self.welcome(path, &Value::Null), condition)
    }

    pub fn await_machine(&self, condition: impl Fn(&Value) -> bool) -> Value {
        await_answer("/machine", || self.api("/machine"), condition)
    }

    /// Sends a form of the set-up page, and returns the state once its job has ended.
    pub fn submit(&self, path: &str, form: &Value) -> Value {
        self.welcome(path, form).expect("accepted");
        self.await_welcome("/state", is_idle)
    }

    /// Requests a machine action as an admin, and returns `/machine` once the job has ended.
    pub fn act(&self, action: &str, values: &Value) -> Value {
        self.await_machine(is_idle);
        let url = format!("https://{}:9094/machine/{action}", address(1));
        self.request(&url, &format!("{USER}:{PASSWORD}"), values).expect("accepted");
        self.await_machine(is_idle)
    }

    /// Opens the card's address in a browser, if one is installed.
    pub fn browse(&self, work: impl FnOnce(&Browser) + Send) {
        self.boards.inside(1, || {
            let Some(browser) = Browser::open() else { return };
            browser.ignore_certificates();
            browser.visit(&format!("http://{}", address(1)));
            work(&browser);
        });
    }
}

pub fn is_idle(answer: &Value) -> bool {
    answer["job"]["state"] != "running"
}

fn await_answer(
    what: &str,
    ask: impl Fn() -> Result<Value, String>,
    condition: impl Fn(&Value) -> bool,
) -> Value {
    wait_for(what, PATIENCE, || {
        ask().and_then(|answer| if condition(&answer) { Ok(answer) } else { Err(answer.to_string()) })
    })
}

/// Waits for a text, and inspects the page on a phone and on a desktop.
pub fn shows(browser: &Browser, text: &str, picture: &str) {
    browser.wait(&format!("document.body.innerText.includes({})", json!(text)));
    for width in [390, 1_280] {
        browser.screen(width);
        browser.inspect(&format!("{picture}-{width}"));
    }
}

impl Drop for Card {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let peer = std::fs::read_to_string(self.file("peer.log")).unwrap_or_default();
            eprintln!(
                "---- card\n{}---- peer\n{peer}",
                self.running.as_ref().map(Running::log).unwrap_or_default()
            );
        }
    }
}

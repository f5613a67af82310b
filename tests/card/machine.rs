//! An emulated board with a card in it.

use crate::lan::{mac, Lan};
use crate::{attempt, built, eventually, sh};
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

const FIRMWARE: &str = "/usr/share/OVMF/OVMF_CODE_4M.fd";
const FIRMWARE_VARIABLES: &str = "/usr/share/OVMF/OVMF_VARS_4M.fd";
/// Kernel options that speed up emulation. With address randomisation, for example, the emulator translates a
/// program again on every run.
const FASTER: &str = "norandmaps mitigations=off cryptomgr.notests lsm=capability";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// With UEFI firmware and 512 MB.
    Pc,
    /// A Pi 3 with its SD slot and a USB network adapter. The emulator has none of the Pi's firmware, so it
    /// is given the files that config.txt names.
    Pi,
}

pub struct Machine<'l> {
    pub lan: &'l Lan,
    kind: Kind,
    number: u8,
    pub address: String,
    /// The time of the hardware clock at power-on.
    pub clock: &'static str,
    pub powered: Instant,
    emulator: Option<Child>,
}

impl<'l> Machine<'l> {
    /// Creates a board that is switched off and has a freshly written 4 GiB card.
    pub fn new(lan: &'l Lan, kind: Kind, number: u8) -> Machine<'l> {
        let address = format!("10.78.0.1{number}");
        let machine =
            Machine { lan, kind, number, address, clock: "utc", powered: Instant::now(), emulator: None };
        machine.flash("4G");
        let script = "ip tuntap add tap$1 mode tap; ip link set tap$1 master lan up; cp \"$2\" \"$3\"";
        sh(script, &[&number.to_string(), &FIRMWARE_VARIABLES, &machine.file("variables")]);
        machine
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.lan.file(&format!("{}.{name}", self.number))
    }

    pub fn flash(&self, size: &str) {
        let image = if self.kind == Kind::Pc { "uefi-x86_64.img" } else { "raspberry-pi-arm64.img" };
        self.flash_with(image, size);
    }

    pub fn flash_with(&self, image: &str, size: &str) {
        let image = built(image);
        sh("cp --sparse=always \"$1\" \"$2\"; truncate -s $3 \"$2\"", &[&image, &self.file("card"), &size]);
    }

    /// Saves a file on the boot partition, as a laptop would.
    pub fn put(&self, name: &str, content: impl AsRef<[u8]>) {
        assert!(self.emulator.is_none(), "the card is in use");
        std::fs::write(self.file("put"), content).expect("written");
        sh("mcopy -o -i \"$1@@4M\" \"$2\" \"::$3\"", &[&self.file("card"), &self.file("put"), &name]);
    }

    pub fn read(&self, name: &str) -> Result<String, String> {
        attempt(
            Command::new("mtype")
                .arg("-i")
                .arg(format!("{}@@4M", self.file("card").display()))
                .arg(format!("::{name}")),
        )
    }

    pub fn power_on(&mut self) {
        let at = |name: &str| self.file(name).display().to_string();
        let adapter = format!("netdev=lan,mac={}", mac(self.number));
        let words = match self.kind {
            Kind::Pc => format!(
                "qemu-system-x86_64 -machine q35,accel=kvm:tcg,sata=off,smbus=off,i8042=off,smm=off -m 512 \
                 -drive if=pflash,format=raw,readonly=on,file={FIRMWARE} \
                 -drive if=pflash,format=raw,file={} -drive if=none,id=card,format=raw,file={} -device virtio-blk-pci,drive=card,bootindex=0 \
                 -device virtio-net-pci,romfile=,{adapter} -device qemu-xhci -device virtio-rng-pci",
                at("variables"),
                at("card")
            ),
            Kind::Pi => {
                let config = self.read("config.txt").expect("config.txt");
                let key = |key: &str| config.lines().find_map(|line| line.strip_prefix(key)).expect(key);
                let (system, files) = (key("os_prefix="), [key("kernel="), key("initramfs "), "bcm2837-rpi-3-b.dtb", "cmdline.txt"]);
                for name in files {
                    sh("mcopy -n -i \"$1@@4M\" \"::$2\" \"$3\"", &[&at("card"), &format!("{system}{name}"), &at(name)]);
                }
                let [kernel, initrd, tree, _] = files.map(at);
                format!(
                    "qemu-system-aarch64 -machine raspi3b -kernel {kernel} -initrd {initrd} -dtb {tree} \
                     -drive if=sd,format=raw,file={} -device usb-net,{adapter}",
                    at("card")
                )
            }
        };
        let common = format!(
            "-nodefaults -display none -rtc base={} -netdev tap,id=lan,ifname=tap{},script=no,downscript=no -serial file:{} \
             -monitor unix:{},server,nowait",
            self.clock,
            self.number,
            at("console"),
            at("monitor")
        );
        let mut words = words.split_whitespace().chain(common.split_whitespace());
        let mut emulator = Command::new(words.next().expect("a program"));
        emulator.args(words).stdin(Stdio::null()).stderr(std::fs::File::create(at("said")).expect("a file"));
        match self.kind {
            Kind::Pc => emulator
                .arg("-smbios")
                .arg(format!("type=11,value=io.systemd.boot.kernel-cmdline-extra={FASTER}")),
            Kind::Pi => {
                let options = std::fs::read_to_string(at("cmdline.txt")).expect("cmdline.txt");
                // The emulator lacks the Pi's power controller.
                emulator
                    .arg("-append")
                    .arg(format!("{} {FASTER} initcall_blacklist=bcm2835_pm_driver_init", options.trim()))
            }
        };
        (self.emulator, self.powered) = (Some(emulator.spawn().expect("an emulator")), Instant::now());
    }

    /// Cuts the power while other threads still borrow the board. [`Machine::cut_power`] must follow.
    pub fn kill(&self) {
        if let Some(emulator) = &self.emulator {
            crate::support::signal(emulator.id(), "KILL");
        }
    }

    pub fn cut_power(&mut self) {
        self.kill();
        if let Some(mut emulator) = self.emulator.take() {
            let _ = emulator.wait();
        }
    }

    /// Sends a command to the emulator's monitor.
    fn order(&self, line: &str) {
        let mut monitor = UnixStream::connect(self.file("monitor")).expect("a monitor");
        writeln!(monitor, "{line}").and_then(|()| monitor.shutdown(std::net::Shutdown::Write)).expect("sent");
        std::io::copy(&mut monitor, &mut std::io::sink()).expect("its answer");
    }

    /// Plugs in the USB disk of this name; a new one has 2 GB and a FAT file system named HOLIDAY.
    pub fn plug(&self, disk: &str) {
        sh("[ -e \"$1\" ] || mkfs.fat -C -n HOLIDAY \"$1\" 2000000", &[&self.file(disk)]);
        self.order(&format!("drive_add 0 if=none,id={disk},format=raw,file={}", self.file(disk).display()));
        self.order(&format!("device_add usb-storage,id={disk},drive={disk}"));
    }

    pub fn unplug(&self, disk: &str) {
        self.order(&format!("device_del {disk}"));
    }

    pub fn try_ssh(&self, script: &str) -> Result<String, String> {
        let options = [
            "StrictHostKeyChecking=no",
            "UserKnownHostsFile=/dev/null",
            "BatchMode=yes",
            "LogLevel=error",
            "ConnectTimeout=60",
        ];
        let mut ssh = Command::new("ssh");
        ssh.args(["-F", "none", "-i"])
            .arg(self.lan.file("key"))
            .args(options.map(|option| format!("-o{option}")));
        attempt(ssh.arg(format!("root@{}", self.address)).arg(script))
    }

    pub fn ssh(&self, script: &str) -> String {
        eventually("SSH", || self.try_ssh("true"));
        self.try_ssh(script).unwrap_or_else(|message| panic!("{message}"))
    }
}

impl Drop for Machine<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let journal = self
                .try_ssh("journalctl --no-pager --lines=60 --unit='pinfold*' --unit='srv-*'")
                .unwrap_or_else(|message| message);
            let message = std::fs::read_to_string(self.file("said")).unwrap_or_default();
            eprintln!(
                "---- board {}\n{message}{journal}{}",
                self.number,
                self.read("pinfold-says.txt").unwrap_or_default().trim_end()
            );
        }
        self.cut_power();
    }
}

//! The processor's temperature and the Raspberry Pi's under-voltage alarm, from sysfs.
//!
//! Only sensors that are known by name are read: reading a hard disk's sensor can keep the disk from spinning
//! down.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A weak supply dips only briefly, so each dip is reported for this long.
const DIP_COUNTS_FOR: Duration = Duration::from_secs(24 * 3_600);
/// The maximum number of devices examined per sysfs class.
const MAX_DEVICES: usize = 256;
/// Name prefixes of CPU temperature sensors.
const PROCESSORS: [&str; 5] = ["cpu", "soc", "coretemp", "k10temp", "x86_pkg_temp"];

#[derive(Clone, Default)]
pub(super) struct Sensors {
    thermometer: Option<PathBuf>,
    alarm: Option<PathBuf>,
    last_dip: Option<Instant>,
}

/// The readable `value` file of the first device whose `label` file begins with one of these names.
fn find(class: &Path, label: &str, names: &[&str], value: &str) -> Option<PathBuf> {
    let devices = std::fs::read_dir(class).ok()?.flatten().take(MAX_DEVICES).map(|entry| entry.path());
    let is_named = |device: &PathBuf| {
        std::fs::read_to_string(device.join(label))
            .is_ok_and(|text| names.iter().any(|name| text.starts_with(name)))
    };
    devices.filter(is_named).map(|device| device.join(value)).filter(|file| number_in(file).is_some()).min()
}

fn number_in(file: &Path) -> Option<i32> {
    std::fs::read_to_string(file).ok()?.trim().parse().ok()
}

impl Sensors {
    pub(super) fn discover(&mut self, sysfs: &Path) {
        let (hwmon, thermal) = (sysfs.join("class/hwmon"), sysfs.join("class/thermal"));
        self.thermometer = find(&thermal, "type", &PROCESSORS, "temp")
            .or_else(|| find(&hwmon, "name", &PROCESSORS, "temp1_input"));
        self.alarm = find(&hwmon, "name", &["rpi_volt"], "in0_lcrit_alarm");
    }

    pub(super) fn has_alarm(&self) -> bool {
        self.alarm.is_some()
    }

    pub(super) fn poll_alarm(&mut self, now: Instant) {
        if self.alarm.as_deref().and_then(number_in) != Some(1) {
            return;
        }
        if self.under_voltage(now) != Some(true) {
            log::warn!(
                "under-voltage can corrupt this board's card and disks: give it a stronger power supply"
            );
        }
        self.last_dip = Some(now);
    }

    pub(super) fn under_voltage(&self, now: Instant) -> Option<bool> {
        self.has_alarm().then(|| self.last_dip.is_some_and(|dip| now.duration_since(dip) < DIP_COUNTS_FOR))
    }

    /// In degrees Celsius.
    pub(super) fn temperature(&self) -> Option<f64> {
        number_in(self.thermometer.as_ref()?).map(|millidegrees| f64::from(millidegrees) / 1_000.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(sysfs: &Path, name: &str, file: &str, value: i32) -> Sensors {
        let folder = sysfs.join("class/hwmon").join(name);
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("name"), format!("{name}\n")).unwrap();
        std::fs::write(folder.join(file), format!("{value}\n")).unwrap();
        let mut sensors = Sensors::default();
        sensors.discover(sysfs);
        sensors
    }

    #[test]
    fn the_sensor_of_a_disk_is_left_alone() {
        let sysfs = tempfile::tempdir().unwrap();
        let sensors = device(sysfs.path(), "drivetemp", "temp1_input", 31_000);
        assert_eq!((sensors.temperature(), sensors.under_voltage(Instant::now())), (None, None));
        assert_eq!(device(sysfs.path(), "k10temp", "temp1_input", 48_500).temperature(), Some(48.5));
    }

    #[test]
    fn a_dip_counts_for_a_day() {
        let (sysfs, now) = (tempfile::tempdir().unwrap(), Instant::now());
        let mut sensors = device(sysfs.path(), "rpi_volt", "in0_lcrit_alarm", 1);
        sensors.poll_alarm(now);
        device(sysfs.path(), "rpi_volt", "in0_lcrit_alarm", 0);
        sensors.poll_alarm(now + DIP_COUNTS_FOR / 2);
        assert_eq!(sensors.under_voltage(now + DIP_COUNTS_FOR / 2), Some(true));
        assert_eq!(sensors.under_voltage(now + DIP_COUNTS_FOR), Some(false));
    }
}

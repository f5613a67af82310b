//! The kernel's side of the event loop: one epoll instance that all of its threads wait on.
//!
//! Everything is registered once and edge-triggered, so an event wakes one thread and costs no further system
//! call. The counters of the eventfd and the timerfd are never read: each write and each expiry is a new
//! edge.

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{eventfd, EventfdFlags};
use rustix::io::Errno;
use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::LazyLock;
use std::time::Duration;

/// The key of events that only wake a thread.
pub(super) const NO_SOCKET: u64 = 0;

const ZERO: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

/// A process that cannot get these three descriptors cannot do anything.
pub(super) static POLLER: LazyLock<Poller> =
    LazyLock::new(|| Poller::new().unwrap_or_else(|error| panic!("cannot start the event loop: {error}")));

pub(super) struct Poller {
    epoll: OwnedFd,
    call: OwnedFd,
    alarm: OwnedFd,
}

impl Poller {
    fn new() -> io::Result<Poller> {
        let poller = Poller {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            call: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            alarm: time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?,
        };
        for own in [&poller.call, &poller.alarm] {
            poller.register(own, NO_SOCKET, EventFlags::IN)?;
        }
        Ok(poller)
    }

    /// Reports these events under `key` until the descriptor is closed.
    pub(super) fn register(&self, descriptor: impl AsFd, key: u64, events: EventFlags) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, descriptor, EventData::new_u64(key), events | EventFlags::ET)?)
    }

    /// Sleeps until there are events.
    pub(super) fn wait(&self, events: &mut Vec<Event>) {
        self.collect(events, None);
    }

    /// Takes the events that are there already.
    pub(super) fn check(&self, events: &mut Vec<Event>) {
        self.collect(events, Some(&ZERO));
    }

    fn collect(&self, events: &mut Vec<Event>, limit: Option<&Timespec>) {
        match epoll::wait(&self.epoll, spare_capacity(events), limit) {
            Ok(_) | Err(Errno::INTR) => (),
            Err(error) => panic!("the event loop cannot wait: {error}"),
        }
    }

    /// Wakes one thread.
    pub(super) fn call(&self) {
        // Fails only when the counter is full, after 2^64 calls.
        let _ = rustix::io::write(&self.call, &1_u64.to_ne_bytes());
    }

    /// Wakes one thread after this time, or never. Replaces the previous alarm.
    pub(super) fn set_alarm(&self, after: Option<Duration>) {
        // Zero switches the alarm off, and old 32-bit kernels refuse more than 2^31 seconds.
        let after = after.map(|after| after.clamp(Duration::from_nanos(1), Duration::from_secs(1 << 30)));
        let it_value = after.and_then(|after| after.try_into().ok()).unwrap_or(ZERO);
        let alarm = Itimerspec { it_interval: ZERO, it_value };
        if let Err(error) = time::timerfd_settime(&self.alarm, TimerfdTimerFlags::empty(), &alarm) {
            panic!("the event loop cannot set its alarm: {error}");
        }
    }
}

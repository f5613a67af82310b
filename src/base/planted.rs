//! Deliberate, realistic bugs that the tests must find.
//!
//! A test that has never failed may be unable to fail. So wherever a mistake could lose a pin, the code asks
//! [`is`] whether to make that mistake. In normal builds the answer is a constant `false`, and the compiler
//! removes the hook. With the feature `planted`, which only tests enable and release builds reject, it
//! depends on the bug that `with` has set for the current thread. `tests/planted.rs` plants each bug in turn,
//! runs the simulator and the other randomised tests, and prints how many seeds it took to find. An
//! undetected bug is a gap in the tests, and fails the build.
//!
//! A hook is a single line, exactly where the real bug would be, and does what a careless author would have
//! written. It must never help the test. Only tests may plant bugs.

/// Defines `Bug`, and makes each variant's doc comment available for the report.
macro_rules! bugs {
    ($($(#[doc = $line:literal])+ $name:ident,)+) => {
        /// One mistake. The sentence says what the code then does.
        #[derive(Clone, Copy, PartialEq, Eq)]
        pub enum Bug {
            $($(#[doc = $line])+ $name,)+
        }

        #[cfg(feature = "planted")]
        impl Bug {
            pub const ALL: &'static [Bug] = &[$(Bug::$name),+];

            /// Its name, as it is written in the code.
            pub fn name(self) -> &'static str {
                match self { $(Bug::$name => stringify!($name),)+ }
            }

            /// What the code then does.
            pub fn sentence(self) -> &'static str {
                match self { $(Bug::$name => concat!($($line),+).trim(),)+ }
            }
        }
    };
}

bugs! {
    // --- what is durable before it is said (raft/driver.rs)
    /// The term is written with the log, but the vote is not: after a power failure, the peer votes again.
    VoteNotFlushed,
    /// The hard state is written only after the messages that depend on it have been sent.
    HardStateAfterAnswers,
    /// Votes and acknowledgements are sent before the entries they promise are written.
    AnswersBeforeFlush,
    /// A change is acknowledged once it is in the leader's log, not once a majority has it.
    AnsweredBeforeCommit,
    /// Heartbeats sent while the leader's disk is busy announce commits even to followers without the
    /// entries.
    PresenceTellsCommit,

    // --- elections, logs, reads (raft/driver, reads.rs, settings.rs)
    /// A follower accepts entries without comparing the term of the preceding entry.
    TermNotChecked,
    /// A leader treats everything on its own disk as committed.
    LeaderCommitsAlone,
    /// A leader answers a read without checking that it is still the leader.
    ReadWithoutQuorum,
    /// A leader relies on its lease for reads, whatever its clock has done in the meantime.
    ReadByLease,
    /// A read is answered as soon as it is confirmed, before this peer has applied the log up to that point.
    ReadBeforeApplied,
    /// A read is answered by a confirmation that was requested before the read arrived.
    ReadJoinsEarlierRound,
    /// The leader forgets that it offered a snapshot, and waits forever for the peer to install it.
    SnapshotOfferForgotten,

    // --- membership (raft/membership.rs, driver/commands.rs)
    /// A configuration entry takes effect when it is appended, and again when it is committed.
    ConfChangeAtAppend,
    /// A new member votes and counts towards the majority immediately, with an empty log.
    LearnerCounts,
    /// A removed Raft id may return with its old data.
    RemovedComesBack,
    /// A peer that returns under a new Raft id is added, but its old id keeps its vote.
    OldIdStays,
    /// A peer that lost its disk returns and votes under its old Raft id.
    WipedKeepsItsId,
    /// The configuration is stored in hash table order.
    HashOrder,

    // --- snapshots and truncation (raft/snapshot.rs, driver.rs, store)
    /// The rows of a snapshot are added to the existing ones instead of replacing them.
    SnapshotOnTop,
    /// A snapshot is sent with the previous configuration.
    SnapshotConfOfBefore,
    /// After a snapshot, the log continues behind its old entries instead of being emptied.
    LogKeptBehindSnapshot,
    /// The log is truncated up to the state in memory, not up to the one on disk.
    TruncatedTooFar,
    /// A flush of the state counts as complete when it is requested.
    FlushCountedEarly,

    // --- the stores (store/memory.rs and its twin store/lmdb, store/overlay.rs)
    /// The rows of the state and its applied index are committed separately.
    MarkInOtherCommit,
    /// Reads do not see a deletion that is not yet on disk.
    DeletionNotSeen,
    /// Entries that replace others leave the ones behind those in place.
    ConflictingTailStays,

    // --- applying (state/machine.rs)
    /// The digest does not subtract deleted rows.
    DigestKeepsDeleted,
    /// A pin is moved even if its allocations have changed since.
    MoveWithoutCompare,
    /// An expiry removes a pin that was extended in the meantime.
    ExpiryWithoutCompare,
    /// Whether a pin has expired depends on the clock of the peer that applies the entry.
    ExpiryByLocalClock,
    /// What a refused command changed before it was refused remains.
    RefusedHalfDone,
    /// A file is moved or removed even if it has changed since the proposer saw it.
    EntryWithoutCompare,
    /// An upload is accepted into a folder that was removed meanwhile.
    PutIntoRemovedFolder,

    // --- the founding (raft/founding)
    /// A promise is made but not saved: after a power failure, the peer makes a different one.
    PromiseNotSaved,
    /// A proposer prefers its own plan to one that may already have been chosen.
    AcceptedIgnored,
    /// Half of the listed peers can decide.
    HalfIsEnough,

    // --- keeping and giving up copies (allocator, tracker/plan.rs)
    /// A copy is given up because the other holders' records say that they have theirs.
    RecordsAsProof,
    /// A copy that was verified for an earlier action counts for later ones too.
    VerifiedOnceForAll,
    /// A damaged copy counts as no copy at all, and is dropped even if there is no better one.
    DamagedCountsAsEmpty,
    /// The removal of a board ignores content that is kept on every board.
    RemovalSkipsEverywhere,
    /// A full board counts as a holder although it could not store its copy.
    FullBoardCounts,
    /// A folder's pin is released as soon as its files have pins, whatever their holders have.
    SplitWithoutCopies,
    /// A copy that was found damaged is never fetched again.
    DamageNotRepaired,

    // --- claims (state/claims.rs)
    /// A plain pin sets the number of copies, even if a file with the same content wants more.
    PinOverrulesFiles,
    /// An unpin ends the claim of files with the same content too.
    UnpinTakesFiles,
}

/// Whether this bug is planted.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub const fn is(_: Bug) -> bool {
    false
}

/// The clock of the running simulated peer, for [`Bug::ExpiryByLocalClock`]. Unused without the feature.
#[cfg(not(feature = "planted"))]
pub const fn now() -> crate::clock::Timestamp {
    crate::clock::Timestamp::ZERO
}

/// Called by the simulator with the clock of the peer that runs next, in seconds.
#[cfg(not(feature = "planted"))]
pub const fn set_clock(_: i64) {}

#[cfg(feature = "planted")]
mod planting {
    use super::Bug;
    use crate::clock::Timestamp;
    use std::cell::Cell;

    thread_local! {
        /// The planted bug. Each simulation runs on one thread, so several can run in parallel.
        static HERE: Cell<Option<Bug>> = const { Cell::new(None) };
        /// The clock of the simulated peer that is running on this thread.
        static CLOCK: Cell<i64> = const { Cell::new(0) };
    }

    /// The clock of the running simulated peer.
    pub fn now() -> Timestamp {
        Timestamp::from_secs(CLOCK.get())
    }

    /// Called by the simulator with the clock of the peer that runs next, in seconds.
    pub fn set_clock(secs: i64) {
        CLOCK.set(secs);
    }

    /// Whether this bug is planted on this thread.
    pub fn is(bug: Bug) -> bool {
        HERE.get() == Some(bug)
    }

    /// Runs `work` with the given bug planted, if any.
    pub fn with<T>(bug: Option<Bug>, work: impl FnOnce() -> T) -> T {
        struct Pull;
        impl Drop for Pull {
            fn drop(&mut self) {
                HERE.set(None);
            }
        }
        HERE.set(bug);
        let _pull = Pull;
        work()
    }
}

#[cfg(feature = "planted")]
pub use planting::{is, now, set_clock, with};

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("the feature `planted` puts bugs into the program on purpose: a release cannot have it");

//! Decides which backups of a folder go, for the command and the schedule alike. It does no I/O.
//!
//! A cluster rotates only its own backups. Its newest ones stay, and beyond their number its newest complete
//! one and its newest with content, so that runs which fail or save less never cost the last good backup.

use pinfold_base::clock::Timestamp;
use std::cmp::Reverse;

/// How many of its newest backups a cluster keeps.
#[derive(Clone, Copy, Debug)]
pub enum Keep {
    /// As `--keep` says.
    Exactly(usize),
    /// This many, or as many as there are: a default must not delete what somebody has collected.
    AtLeast(usize),
}

/// Whose a backup is, as one cluster sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupOwner {
    /// This cluster or one of its ancestors has made the backup.
    Own,
    TakenOver,
    /// Another cluster's, or without a readable manifest.
    Other,
}

#[derive(Clone, Debug)]
pub struct KeptBackup {
    pub number: u64,
    /// `None` without a readable manifest.
    pub cluster: Option<String>,
    pub taken: Option<Timestamp>,
    pub owner: BackupOwner,
    /// How many pins were unavailable when the backup was saved, with one more for an unfinished restore;
    /// `None` if it has no content at all.
    pub lacking: Option<u64>,
    /// Whether the backup's creator could see the private folders too.
    pub has_everybody: bool,
    pub has_secrets: bool,
    /// Whether the backup has lost something since it was saved, or cannot be read.
    pub is_damaged: bool,
}

/// How good a backup is by one measure, lower being worse; `None` if it does not qualify.
type Rank = Option<(Reverse<u64>, u64)>;

impl KeptBackup {
    /// While the cluster lists a lost file, no backup is complete, and the one that lacks least is the best.
    fn completeness(&self) -> Rank {
        Some((Reverse(self.lacking?), self.number))
    }

    fn rank_even_without_content(&self) -> (Reverse<u64>, u64) {
        (Reverse(self.lacking.unwrap_or(u64::MAX)), self.number)
    }
}

/// The newest of the intact backups that lack the least content.
pub fn most_complete<'b>(backups: impl Iterator<Item = &'b KeptBackup>) -> Option<u64> {
    backups
        .filter(|backup| !backup.is_damaged)
        .filter_map(KeptBackup::completeness)
        .max()
        .map(|(_, number)| number)
}

/// The backups that stay however old they are: by each measure the best intact one, and any better one that
/// is damaged, since its disk may recover. Backups that were taken over count until the cluster has its own
/// backup with content in the folder.
fn last_good(backups: &[KeptBackup]) -> Vec<u64> {
    let has_own = most_complete(backups.iter().filter(|backup| backup.owner == BackupOwner::Own)).is_some();
    let measures: [fn(&KeptBackup) -> Rank; 5] = [
        |backup| backup.lacking.map(|_| (Reverse(0), backup.number)),
        KeptBackup::completeness,
        |backup| backup.has_everybody.then(|| backup.rank_even_without_content()),
        |backup| backup.completeness().filter(|_| backup.has_secrets),
        |backup| backup.has_secrets.then_some((Reverse(0), backup.number)),
    ];
    let mut good = Vec::new();
    for owner in [BackupOwner::Own].into_iter().chain((!has_own).then_some(BackupOwner::TakenOver)) {
        let candidates = || backups.iter().filter(|backup| backup.owner == owner);
        for rank in measures {
            let best_intact = candidates().filter(|backup| !backup.is_damaged).filter_map(rank).max();
            good.extend(
                candidates()
                    .filter_map(rank)
                    .filter(|rank| Some(*rank) >= best_intact)
                    .map(|(_, number)| number),
            );
        }
    }
    good
}

/// The backups beyond the number to keep: those that stay as the last good ones, and the rest.
fn beyond(backups: &[KeptBackup], keep: Keep) -> (Vec<u64>, Vec<u64>) {
    let (Keep::Exactly(count) | Keep::AtLeast(count)) = keep;
    let rotated = backups.iter().filter(|backup| backup.owner != BackupOwner::Other);
    let older = rotated.clone().take(rotated.count().saturating_sub(count.max(1)));
    let good = last_good(backups);
    older.map(|backup| backup.number).partition(|number| good.contains(number))
}

/// The numbers of the backups that go. `backups` are sorted, oldest first, and the last `added` are new.
pub fn surplus(backups: &[KeptBackup], keep: Keep, added: usize) -> Vec<u64> {
    let (_, mut older) = beyond(backups, keep);
    if let Keep::AtLeast(_) = keep {
        older.truncate(added);
    }
    older
}

/// The numbers of the backups that stay only because the newer ones hold less.
pub fn spared(backups: &[KeptBackup], keep: Keep) -> Vec<u64> {
    beyond(backups, keep).0
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::dice::Dice;

    /// One letter for each backup, numbered from 1: `c`omplete, `p`artial, `w`orse, `l`ist only, or complete
    /// but `f`iltered, without `s`ecrets or `d`amaged. `t` is complete and taken over, and `C` another
    /// cluster's.
    fn folder(letters: &str) -> Vec<KeptBackup> {
        (1..).zip(letters.chars()).map(|(number, letter)| backup(number, letter)).collect()
    }

    fn backup(number: u64, letter: char) -> KeptBackup {
        let lacking = match letter {
            'l' => None,
            'p' => Some(1),
            'w' => Some(2),
            _ => Some(0),
        };
        let owner = match letter {
            'C' => BackupOwner::Other,
            't' => BackupOwner::TakenOver,
            _ => BackupOwner::Own,
        };
        KeptBackup {
            number,
            cluster: None,
            taken: None,
            owner,
            lacking,
            has_everybody: letter != 'f',
            has_secrets: !"fs".contains(letter),
            is_damaged: letter == 'd',
        }
    }

    #[test]
    fn the_last_good_backup_and_those_of_other_clusters_stay() {
        for (letters, keep, expected) in [
            ("cccc", Keep::Exactly(2), &[1, 2][..]),
            ("ccppp", Keep::Exactly(2), &[1, 3]),
            ("cppll", Keep::Exactly(1), &[2, 4]),
            ("cpc", Keep::Exactly(1), &[1, 2]),
            ("ppp", Keep::Exactly(1), &[1, 2]),
            ("ppww", Keep::Exactly(1), &[1, 3]),
            ("ccff", Keep::Exactly(1), &[1, 3]),
            ("ccss", Keep::Exactly(1), &[1, 3]),
            ("llss", Keep::Exactly(1), &[1, 3]),
            ("clls", Keep::Exactly(1), &[2]),
            ("ccdpp", Keep::Exactly(1), &[1, 4]),
            ("ddll", Keep::Exactly(1), &[3]),
            ("cdc", Keep::Exactly(1), &[1, 2]),
            ("tdl", Keep::Exactly(1), &[]),
            ("ttl", Keep::Exactly(1), &[1]),
            ("ctl", Keep::Exactly(1), &[2]),
            ("CCcCcc", Keep::Exactly(2), &[3]),
            ("cCpp", Keep::Exactly(1), &[3]),
            ("ccccc", Keep::AtLeast(2), &[1]),
            ("cpppp", Keep::AtLeast(2), &[2]),
            ("CCCcc", Keep::AtLeast(2), &[]),
        ] {
            assert_eq!(surplus(&folder(letters), keep, 1), expected, "{letters} {keep:?}");
        }
        assert!(surplus(&folder("ccccc"), Keep::AtLeast(2), 0).is_empty());
        assert_eq!(spared(&folder("Ccpl"), Keep::Exactly(1)), [2, 3]);
    }

    #[test]
    fn a_default_neither_lowers_the_number_of_backups_nor_lets_it_grow_for_ever() {
        let mut dice = Dice::new("retention");
        for first in [0, 3, 9] {
            let mut backups = folder(&"c".repeat(first));
            for number in 10..500 {
                let before = backups.len();
                backups.push(backup(number, ['c', 'f', 'p', 'w', 'l', 'l'][dice.below(6)]));
                let dropped = surplus(&backups, Keep::AtLeast(3), 1);
                backups.retain(|backup| !dropped.contains(&backup.number));
                assert!((before..=first.max(3 + 3)).contains(&backups.len()), "{backups:?}");
            }
        }
    }
}

//! How far the board is set up. It is written before a step that must be finished after a power cut.

use crate::paths::CardPaths;
use pinfold_base::error::Result;
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_base::lookup;
use pinfold_cluster::accounts::VAULT_FILE;
use serde::{Deserialize, Serialize};

const FILE: &str = "stage.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "stage", rename_all = "snake_case")]
pub enum SetupStage {
    /// The set-up page is shown. `kept`: the peer's folder has files from before a reset.
    New {
        kept: bool,
    },
    /// The cluster may already count this board as a member.
    Joining {
        token: String,
        kept: bool,
    },
    /// A part of a backup may be on the board, without the accounts that guard it. Only the restore of the
    /// backup with this id may keep that data; with `None`, the data is being deleted.
    Restoring {
        backup: Option<String>,
    },
    Ready,
    /// The board is leaving its cluster, and will then erase everything.
    Leaving,
    Erasing,
}

impl SetupStage {
    /// A file that cannot be read counts as `Ready`: damage must not open the set-up page to anyone.
    pub fn load(places: &CardPaths) -> SetupStage {
        SetupStage::try_load(places).unwrap_or(SetupStage::Ready)
    }

    /// For steps that cannot be taken back: only a damaged file counts as `Ready`.
    pub fn try_load(places: &CardPaths) -> Result<SetupStage> {
        let file = places.state(FILE);
        Ok(match JsonFile::read(&file)? {
            // A check of the file system may have dropped the file.
            JsonFile::Missing if !lookup::exists(&places.peer().path().join(VAULT_FILE))? => {
                SetupStage::New { kept: false }
            }
            saved => saved.intact().unwrap_or(SetupStage::Ready),
        })
    }

    pub fn save(&self, places: &CardPaths) -> Result<()> {
        JsonLayout::Compact.write(&places.state(FILE), self)
    }

    pub fn has_kept_files(&self) -> bool {
        matches!(self, SetupStage::New { kept: true } | SetupStage::Joining { kept: true, .. })
    }

    pub fn is_restoring(&self) -> bool {
        matches!(self, SetupStage::Restoring { .. })
    }

    /// A reset that keeps the files leaves the peer running: people still read them, and other boards count
    /// on its vote.
    pub fn runs_peer(&self) -> bool {
        *self == SetupStage::Ready || self.has_kept_files()
    }

    pub fn after_reset(self, erase: bool) -> SetupStage {
        match self {
            SetupStage::Leaving | SetupStage::Erasing => self,
            _ if erase => SetupStage::Leaving,
            SetupStage::Restoring { backup: None } => self,
            SetupStage::Ready | SetupStage::Restoring { .. } => SetupStage::New { kept: true },
            _ => SetupStage::New { kept: self.has_kept_files() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_does_not_open_the_set_up_page() {
        let (_dir, places) = CardPaths::temporary();
        assert_eq!(SetupStage::load(&places), SetupStage::New { kept: false });
        let joining = SetupStage::Joining { token: "pinfold1:x".into(), kept: true };
        joining.save(&places).expect("saved");
        assert_eq!(SetupStage::load(&places), joining);
        std::fs::write(places.state(FILE), "{").expect("damaged");
        assert_eq!(SetupStage::load(&places), SetupStage::Ready);
    }

    #[test]
    fn a_reset_keeps_the_files_unless_it_is_told_to_erase_them() {
        assert_eq!(SetupStage::Ready.after_reset(false), SetupStage::New { kept: true });
        assert_eq!(SetupStage::New { kept: true }.after_reset(false), SetupStage::New { kept: true });
        assert_eq!(
            [false, true].map(|erase| SetupStage::Ready.after_reset(erase).runs_peer()),
            [true, false]
        );
        assert_eq!(SetupStage::Ready.after_reset(true), SetupStage::Leaving);
        assert_eq!(SetupStage::Erasing.after_reset(false), SetupStage::Erasing, "half a folder is of no use");
    }
}

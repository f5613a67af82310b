//! The caller on whose behalf a service acts. Access control creates one for each request, and the services
//! check its rights.

use pinfold_base::error::{Error, Result};
use pinfold_base::input::login::fold;
use pinfold_base::types::{AccessLevel, FolderAccess, Role};
use pinfold_state::roster::{Author, Roster, TokenScope};
use pinfold_state::tree::Viewer;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::net::IpAddr;

#[derive(Clone, Debug, PartialEq)]
pub struct Principal {
    /// Whose permissions for folders apply.
    pub viewer: Viewer,
    pub role: Role,
    pub scope: Option<TokenScope>,
    pub author: Author,
    pub address: Option<IpAddr>,
}

impl Principal {
    /// The peer itself, or a program on its board.
    pub fn board() -> Principal {
        Principal::admin(Viewer::Board)
    }

    /// An unauthenticated caller, or one with only a link.
    pub fn stranger() -> Principal {
        Principal { role: Role::Guest, ..Principal::admin(Viewer::Other) }
    }

    /// Whether the caller is on another machine, and has not logged in.
    pub fn is_anonymous(&self) -> bool {
        self.viewer != Viewer::Board && self.author.name.is_empty()
    }

    pub fn admin(viewer: Viewer) -> Principal {
        Principal { viewer, role: Role::Admin, scope: None, author: Author::default(), address: None }
    }

    /// A named token, by its key.
    pub fn of_token(roster: &Roster, key: &str) -> Option<Principal> {
        let (token, (role, scope)) = (roster.tokens.get(key)?, roster.token_rights(key)?);
        let user = token.user.as_ref().map(|(user, _)| user.clone());
        let author = Author {
            name: format!("{}{key}", FolderAccess::TOKEN),
            user: user.clone(),
            token: Some(token.secret),
        };
        Some(Principal {
            viewer: user.map_or(Viewer::Other, Viewer::User),
            role,
            scope,
            author,
            address: None,
        })
    }

    /// Tells the programs apart that ask for pins: each token is one, and so is each user without a token.
    pub fn client(&self) -> u16 {
        self.author.token.map_or(self.actor() as u16, |token| u16::from_be_bytes([token[0], token[1]]))
    }

    /// A number that is the same for all requests of one user, or of one token that has no user or is limited
    /// to a folder.
    pub fn actor(&self) -> u64 {
        let name = self.author.user.as_ref().filter(|_| self.scope.is_none()).unwrap_or(&self.author.name);
        // The visitors of an upload link have no name, like programs on the board.
        let folder = self.scope.map_or(0, |scope| scope.folder);
        let hash = Sha256::new().chain_update(folder.to_be_bytes()).chain_update(name).finalize();
        u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
    }

    /// The names of the present users and tokens, by the number that entries record for them.
    pub fn actor_names(roster: &Roster) -> HashMap<u64, String> {
        let tokens = roster.tokens.keys().filter_map(|key| Principal::of_token(roster, key));
        let users = roster.users.iter().map(|(key, user)| Principal {
            author: Author { name: user.name.clone(), user: Some(key.clone()), token: None },
            ..Principal::board()
        });
        // Users come last, because a token that acts for one has the same number.
        tokens.chain(users).map(|principal| (principal.actor(), principal.author.name)).collect()
    }

    pub fn is_admin(&self) -> bool {
        self.role == Role::Admin && self.scope.is_none()
    }

    /// Whether the caller reaches content only by path, and sees nothing of pins and boards.
    pub fn is_limited(&self) -> bool {
        self.role.is_limited() || self.scope.is_some()
    }

    pub fn is_append_only(&self) -> bool {
        self.scope.is_some_and(|scope| scope.is_append_only)
    }

    /// Refuses callers who see nothing of pins and boards.
    pub fn check_unlimited(&self) -> Result<()> {
        self.check_unscoped("do this")?;
        if !self.is_limited() {
            return Ok(());
        }
        Err(Error::forbidden(format!(
            "a {} may only use files, by their paths: ask an admin",
            self.role.name()
        )))
    }

    /// `action` completes "only an admin may".
    pub fn check_admin(&self, action: &str) -> Result<()> {
        if self.is_admin() {
            return Ok(());
        }
        self.check_unscoped(action)?;
        Err(Error::forbidden(format!("only an admin may {action}: ask one")))
    }

    /// `action` completes "a token may not".
    pub fn check_unscoped(&self, action: &str) -> Result<()> {
        if self.scope.is_none() {
            return Ok(());
        }
        Err(Error::forbidden(format!("a token for one folder may not {action}: use a password")))
    }

    /// Whether the caller controls a folder with these permissions. A removed user's folders belong to admins
    /// who are logged in as themselves, not with a token.
    pub fn owns(&self, access: Option<&FolderAccess>) -> bool {
        let is_person = self.author.user.is_some() && self.author.token.is_none();
        self.viewer.owns(access)
            || self.is_admin() && is_person && access.is_some_and(FolderAccess::is_ownerless)
    }

    /// What the caller's role and these permissions allow, within their scope.
    pub fn right(&self, access: Option<&FolderAccess>) -> AccessLevel {
        let granted = if self.owns(access) { AccessLevel::Write } else { self.viewer.right(access) };
        let as_token = access
            .filter(|_| self.is_folder_token())
            .and_then(|access| access.users.get(&fold(&self.author.name)));
        let granted = granted.max(as_token.copied().unwrap_or_default());
        granted.min(if self.role.writes() { AccessLevel::Write } else { AccessLevel::Read })
    }

    /// Whether the caller is a token for one folder that acts for no user, and so is named in permissions
    /// itself.
    fn is_folder_token(&self) -> bool {
        self.scope.is_some() && self.author.token.is_some() && self.author.user.is_none()
    }

    pub fn sees(&self, access: Option<&FolderAccess>) -> bool {
        self.right(access) >= AccessLevel::Read
    }

    /// Whether the caller owns a folder with these permissions, or is an admin who may change it.
    pub fn manages(&self, access: Option<&FolderAccess>) -> bool {
        let is_own = access.is_some() && self.owns(access) && self.scope.is_none();
        self.right(access) == AccessLevel::Write && (self.is_admin() || is_own)
    }
}

//! Links that outlast the token that made them.

use crate::Files;
use futures::TryStreamExt as _;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_state::tree::{EntrySetting, Lookup as _, Op, LINKED};

impl Files {
    /// Lets the links of the caller's token stay open without it. They still end with its user.
    #[boxed]
    pub async fn detach_links_from_token(&self) -> Result<()> {
        let Some(token) = self.principal.author.token else { return Ok(()) };
        self.prepare().await?;
        let mut links = runtime::unblocked(self.tree.list(LINKED));
        while let Some((_, listed)) = links.try_next().await? {
            // Read again, because an upload or a save may have changed the link's terms during earlier
            // commits.
            let terms = self.tree.node(listed.id)?.and_then(|link| link.entry.terms.link);
            if let Some(mut terms) = terms.filter(|terms| terms.author.token == Some(token)) {
                terms.author.token = None;
                self.commit_unless_changed(vec![Op::Set(listed.id, EntrySetting::Link(terms))]).await?;
            }
        }
        Ok(())
    }
}

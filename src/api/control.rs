//! What the APIs ask of the process that they run in.

use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_cluster::Principal;

#[async_trait]
pub trait PeerControl: Send + Sync {
    async fn test_alert(&self, message: String) -> Result<()>;

    /// Restarts the peer as a cluster of one, if `missing` names all other boards and none of them answers.
    async fn continue_alone(&self, by: &Principal, missing: &str) -> Result<()>;

    /// Restarts the peer with its data set aside, to join the board that a recovery has separated it from.
    async fn rejoin(&self, by: &Principal, board: &str) -> Result<()>;

    /// A troubleshooting report without secrets or private names.
    async fn diagnostics(&self, by: &Principal) -> Result<String>;
}

//! Creating, changing and detaching a mirror.

use super::storage::{command, ATTEMPTS};
use super::{https, MirrorService, MirrorStatus};
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime;
use pinfold_base::runtime::boxed;
use pinfold_files::token_id;
use pinfold_peer::accounts::fingerprint;
use pinfold_peer::network::policy::is_shared_already;
use pinfold_peer::principal::Principal;
use pinfold_public::ipns;
use pinfold_public::names::canonical;
use pinfold_state::public::PublicChange;
use pinfold_state::roster::RosterChange;
use pinfold_state::tree::mirrors::{
    too_many, Mirror, MirrorLookup as _, MirrorNetwork, MirrorSettings, MirrorStep, MAX_ROWS,
};
use pinfold_state::tree::{
    live_mark, EntryId, FolderForm, Lookup as _, Node, NodePath, Op, OpBatch, RestoreLookup, DERIVED_IDS,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

const DEFAULT_INTERVAL: u64 = 15 * 60;
const INTERVALS: std::ops::RangeInclusive<u64> = 1..=365 * 86_400;

/// What is left out stays as it is. Times are in seconds.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MirrorChange {
    pub name: Option<String>,
    pub limit: Option<u64>,
    /// 0 turns the alert off.
    pub max_age: Option<u64>,
    pub interval: Option<u64>,
    pub url: Option<String>,
    pub token: String,
    pub fingerprint: Option<String>,
    pub public: bool,
    pub offline: bool,
}

impl MirrorChange {
    /// Returns the secret that the new settings refer to.
    async fn apply(&self, settings: &mut MirrorSettings) -> Result<Option<String>> {
        if [self.url.is_some(), self.public, self.offline].into_iter().filter(|chosen| *chosen).count() > 1 {
            return Err(Error::invalid(
                "a mirror uses an address, the public network or no network: choose one",
            ));
        }
        if let Some(name) = self.name.as_deref().map(str::trim) {
            settings.name = canonical(
                name.trim_start_matches("/ipns/").trim_start_matches("ipns://").trim_end_matches('/'),
            )?;
        }
        settings.limit_bytes = self.limit.unwrap_or(settings.limit_bytes);
        settings.max_age = self.max_age.or(settings.max_age).filter(|age| *age > 0);
        settings.interval = self.interval.unwrap_or(settings.interval);
        if settings.name.is_empty() || settings.limit_bytes == 0 {
            return Err(Error::invalid(
                "a mirror needs its source's name and a limit on its size: give both",
            ));
        }
        if !INTERVALS.contains(&settings.interval) {
            return Err(Error::invalid("the time between polls must be between a second and a year"));
        }
        let mut secret = None;
        if let Some(url) = self.url.clone() {
            let (token, expected) = (self.token.trim().to_owned(), self.fingerprint.clone());
            let login = runtime::unblock(move || https::login(&url, token, expected.as_deref())).await?;
            settings.network = MirrorNetwork::Https {
                login: fingerprint(secret.insert(json!(login).to_string())),
                url: login.url,
            };
        } else if self.public || self.offline {
            settings.network = if self.public { MirrorNetwork::Public } else { MirrorNetwork::Offline };
        }
        if ipns::parse(&settings.name).is_none() && settings.network != MirrorNetwork::Public && !self.offline
        {
            return Err(Error::invalid("a domain can be mirrored only over the public network: choose that, or use the source's /ipns/k51… name"));
        }
        Ok(secret)
    }
}

/// What [`RestoreLookup::was_shared_again`] calls a mirror that was detached. The folder's own id stands for its mark.
pub(super) fn detachment_id(folder: EntryId) -> u64 {
    !folder
}

impl MirrorService {
    /// Makes a mirror of a new or an empty folder. An existing one keeps its readers, copies and retention.
    #[boxed]
    pub async fn add_mirror(
        &self,
        by: &Principal,
        path: &TreePath,
        change: &MirrorChange,
    ) -> Result<MirrorStatus> {
        by.check_admin("manage sources and mirrors")?;
        self.prepare().await?;
        if path.0.len() != 1 {
            return Err(Error::invalid("a mirror must be a top-level folder: choose a name without a slash"));
        }
        let mut settings = MirrorSettings { interval: DEFAULT_INTERVAL, ..MirrorSettings::default() };
        let secret = change.apply(&mut settings).await?;
        change.public.then(|| self.network.public_delegate()).transpose()?;
        if self.local.tree().mirroring()?.mirrors.len() >= MAX_ROWS {
            return Err(too_many());
        }
        self.files.view(by.clone()).make_folders(path, FolderForm::default()).await?;
        let (folder, tree) = (self.managed_folder(by, path).await?, self.local.tree());
        let id = folder.node.id;
        if id >= DERIVED_IDS
            || !tree.is_empty(id)?
            || tree.mirror(id)?.is_some()
            || folder.node.keeper.is_some()
        {
            return Err(Error::conflict(format!(
                "{:?} is in use: choose a new folder for the mirror",
                folder.path()
            )));
        }
        let mirror = Mirror {
            settings,
            since: tree.0.applied().index,
            confirmed: Timestamp::now().secs,
            last_created: Timestamp::now().unix_nanos(),
            ..Mirror::default()
        };
        self.stop_passing_on(by, id).await?;
        if !change.public && self.network.is_marked(id)? {
            self.network.change_publicity(PublicChange::MarkEntry(id, false)).await?;
        }
        self.save_mirror(id, mirror, secret).await?;
        self.conclude(by, "made a mirror in", &folder, change).await
    }

    /// The offers and links of a folder were made for other content than a new source brings.
    async fn stop_passing_on(&self, by: &Principal, folder: EntryId) -> Result<()> {
        self.pause_offers_in(folder).await?;
        self.files.view(by.clone()).end_following_links(folder).await
    }

    /// Ends all that shares a subfolder, before it gets the files of another folder that has taken its name.
    #[boxed]
    pub(super) async fn stop_sharing(&self, folder: EntryId) -> Result<()> {
        let (by, roster) = (Principal::board(), self.local.accounts().roster()?);
        self.stop_passing_on(&by, folder).await?;
        self.network.change_publicity(PublicChange::MarkEntry(folder, false)).await?;
        for (key, grant) in &roster.rights.grants {
            if grant.scope.is_some_and(|scope| scope.folder == folder) {
                // The folder keeps its id, so a restore would bring the token back for the other folder's files.
                let ended = roster.tokens.get(key).map(token_id);
                self.commit(self.local.tree().noting_shared(ended)?).await?;
                self.secrets.change_roster(RosterChange::RemoveToken { key: key.clone() }).await?;
            }
        }
        self.audit(&by, "ended all sharing because the source has replaced", &self.folder(folder)?).await;
        Ok(())
    }

    #[boxed]
    pub async fn change_mirror(
        &self,
        by: &Principal,
        path: &TreePath,
        change: &MirrorChange,
    ) -> Result<MirrorStatus> {
        let (folder, mut attempts) = (self.managed_folder(by, path).await?, 1..ATTEMPTS);
        let old = self.record_of(folder.node.id)?.settings;
        let mut settings = old.clone();
        let secret = change.apply(&mut settings).await?;
        change.public.then(|| self.network.public_delegate()).transpose()?;
        // Any mark in it was given for other content, or came with the network.
        let ends_mark = settings.network != MirrorNetwork::Public
            && (old.network == MirrorNetwork::Public || old.name != settings.name);
        if old.name != settings.name {
            self.stop_passing_on(by, folder.node.id).await?;
        }
        if ends_mark {
            self.files.view(by.clone()).mark(&folder, false).await?;
        }
        loop {
            let mut mirror = self.finish_plan(folder.node.id).await?;
            // The index goes too, since a receipt would show it to the new source. The resolution stays, so that
            // going back to the former name, or on to its key, accepts no older version.
            if mirror.settings.name != settings.name {
                (mirror.record, mirror.shown, mirror.stage, mirror.index, mirror.skipped) =
                    Default::default();
            }
            // The alert's age and the interval mend no problem.
            if (&old.name, &old.network, old.limit_bytes)
                != (&settings.name, &settings.network, settings.limit_bytes)
            {
                mirror.problem = None;
            }
            match self
                .save_mirror(folder.node.id, Mirror { settings: settings.clone(), ..mirror }, secret.clone())
                .await
            {
                Err(error) if error.kind() == Kind::Conflict && attempts.next().is_some() => {
                    self.local.catch_up().await?
                }
                saved => break saved?,
            }
        }
        self.conclude(by, "changed the mirror in", &folder, change).await
    }

    #[boxed]
    pub(super) async fn save_mirror(
        &self,
        id: EntryId,
        mirror: Mirror,
        secret: Option<String>,
    ) -> Result<()> {
        self.secrets
            .commit_secrets(
                Vec::from_iter(secret),
                command(vec![Op::Mirror(MirrorStep::PutMirror(id, Box::new(mirror)))]),
            )
            .await
    }

    #[boxed]
    async fn conclude(
        &self,
        by: &Principal,
        action: &str,
        folder: &NodePath,
        change: &MirrorChange,
    ) -> Result<MirrorStatus> {
        self.audit(by, action, folder).await;
        if change.public {
            self.files.view(by.clone()).mark(folder, true).await?;
        }
        self.mirror_status(folder.node.id)
    }

    /// Files that the cluster shared before the mirror came have no mark. Those that it no longer shares get one.
    #[boxed]
    async fn keep_private(&self, id: EntryId) -> Result<()> {
        let (local, mut batch) = (self.local.clone(), OpBatch::default());
        let marking = move |node: Node| -> Result<Option<Op>> {
            let pin = node.own_pin().map_or(Ok(None), |cid| local.find(&cid))?;
            let (Some(mut pin), tree) = (pin, local.tree()) else { return Ok(None) };
            if live_mark(&tree, &pin)?.is_some() || is_shared_already(&pin, &tree) {
                return Ok(None);
            }
            pin.set_mark(Some(false));
            Ok(Some(Op::Keep(pin.encode())))
        };
        let mut ops = runtime::unblocked(self.local.tree().walk(id).map(move |found| marking(found?.1)));
        while let Some(op) = ops.try_next().await? {
            batch.push(op);
            if batch.is_full() {
                self.commit(batch.take()).await?;
            }
        }
        let rest = batch.take();
        if rest.is_empty() {
            Ok(())
        } else {
            self.commit(rest).await
        }
    }

    /// Turns a mirror into an ordinary folder with the version that it shows.
    #[boxed]
    pub async fn detach(&self, by: &Principal, path: &TreePath) -> Result<()> {
        let folder = self.managed_folder(by, path).await?;
        let id = folder.node.id;
        self.finish_plan(id).await?;
        self.keep_private(id).await?;
        self.commit(
            [
                vec![Op::Mirror(MirrorStep::Detach(id)), Op::ExpectPrivate],
                self.local.tree().noting_shared([detachment_id(id)])?,
            ]
            .concat(),
        )
        .await?;
        self.audit(by, "detached the mirror in", &folder).await;
        Ok(())
    }
}

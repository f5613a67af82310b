//! Changing the file tree, and where an upload goes in it.

use super::files::stat;
use super::{answer, form, no_content, switch, Rest, RestCall};
use crate::http::access_control::RouteAccess;
use crate::http::memory;
use crate::http::Response;
use crate::serving::preview::picture_type;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::types::{FileStat, FolderAccess, PUBLIC_KEY};
use pinfold_cluster::AddOptions;
use pinfold_files::SMALL_PICTURE;
use pinfold_files::{Files, OnConflict, PlacedEntry, WriteTarget};
use pinfold_state::tree::{EntrySetting, Folder, FolderForm, ReplicationFactors};
use serde::{Deserialize, Deserializer};

/// The body of `POST /files/PATH`: the source of a move or copy.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Source {
    Move(String),
    Copy(String),
}

/// The body of `PATCH /files/PATH`. An absent field stays as it is; `null` resets it.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Patch {
    public: Option<bool>,
    #[serde(deserialize_with = "given")]
    copies: Option<Option<i32>>,
    #[serde(deserialize_with = "given")]
    min: Option<Option<u16>>,
    #[serde(deserialize_with = "given")]
    quota: Option<Option<u64>>,
    #[serde(deserialize_with = "given")]
    keep: Option<Option<u64>>,
    #[serde(deserialize_with = "given")]
    access: Option<Option<FolderAccess>>,
}

pub(super) fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

fn on_conflict(call: &RestCall, default: OnConflict) -> Result<OnConflict> {
    match call.query.get("taken") {
        None => Ok(default),
        Some("refuse") => Ok(OnConflict::Refuse),
        Some("keep") => Ok(OnConflict::KeepBoth),
        Some("replace") => Ok(OnConflict::Replace),
        Some(other) => Err(Error::invalid(format!("taken={other} must be refuse, keep or replace"))),
    }
}

/// The answer to a move or a restore.
pub(super) fn placement(placed: &PlacedEntry) -> serde_json::Value {
    let mut answer = serde_json::json!({ "path": placed.path });
    if let Some(id) = placed.remnant {
        answer["left_in_removed"] = format!("{id:016x}").into();
    }
    answer
}

impl Rest {
    /// The tree, ready for a write.
    pub(super) async fn editing(&self, call: &RestCall) -> Result<Files> {
        let files = self.files(call);
        files.prepare().await.map(|()| files)
    }

    pub(super) async fn create_file(&self, mut call: RestCall) -> Result<Response> {
        let source = if call.body.is_empty() {
            None
        } else {
            Some(form(&mut call, r#"{"move":"PATH"} or {"copy":"PATH"}"#).await?)
        };
        let (files, path) = (self.editing(&call).await?, call.tree_path()?);
        let target = || files.target(&path, on_conflict(&call, OnConflict::Refuse)?);
        let found = |path: &str| files.get(&TreePath::parse(path)?);
        let made = match source {
            Some(Source::Move(from)) => {
                return answer(&placement(&files.rename(found(&from)?, &target()?).await?))
            }
            Some(Source::Copy(from)) => {
                call.memory.reserve(memory::for_copy(found(&from)?.node.files())).await?;
                files.copy(&found(&from)?, &target()?, true).await?.path
            }
            None if switch(&call, "parents")? => {
                files.make_folders(&path, FolderForm::default()).await.map(|()| path.to_string())?
            }
            None => files.make_folder(&target()?, Folder::default()).await?.path,
        };
        answer(&serde_json::json!({ "path": made }))
    }

    pub(super) async fn change_file(&self, mut call: RestCall) -> Result<Response> {
        let Patch { public, copies, min, quota, keep, access } =
            form(&mut call, r#"{"copies":2,"quota":1000000,"access":{"users":{"ann":"read"}}}"#).await?;
        if quota.is_some() || access.is_some() {
            let allowed = self
                .middleware
                .access_control()
                .authorise(call.caller.as_deref(), RouteAccess::Person, &call.headers, call.remote)
                .await;
            allowed.map_err(|_| {
                Error::forbidden(
                    "changing quotas and permissions needs a user's password, or a command on the board",
                )
            })?;
        }
        let copies =
            copies.map(|count| EntrySetting::Copies(count.map(|count| ReplicationFactors(count, count))));
        let settings = [
            copies,
            min.map(EntrySetting::MinBoards),
            keep.map(EntrySetting::Keep),
            access.map(EntrySetting::Access),
        ];
        let (files, path) = (self.editing(&call).await?, call.tree_path()?);
        let mut notes = Vec::new();
        if let Some(public) = public {
            notes.extend(files.mark(&files.get(&path)?, public).await?);
        }
        if let Some(quota) = quota {
            files.set_quota(&path, quota).await?;
        }
        let settings: Vec<EntrySetting> = settings.into_iter().flatten().collect();
        if !settings.is_empty() || quota.is_none() {
            notes.extend(files.set(&files.get(&path)?, settings).await?);
        }
        // The caller may not be able to see the entry: an owner may just have given it away, and an admin can
        // set a quota without access.
        let Some(node_path) = files.find(&path)? else { return Ok(no_content()) };
        answer(&FileStat { notes, ..stat(&files, &node_path).await? })
    }

    pub(super) async fn remove_file(&self, call: &RestCall) -> Result<Response> {
        let files = self.editing(call).await?;
        let node_path = files.get(&call.tree_path()?)?;
        files.trash(&node_path).await?;
        let id = format!("{:016x}", node_path.node.id);
        answer(&serde_json::json!({ "id": id, "cid": node_path.node.cid().map(|cid| cid.to_string()) }))
    }

    pub(super) async fn put_preview(&self, mut call: RestCall) -> Result<Response> {
        let picture = std::mem::take(&mut call.body).collect(SMALL_PICTURE).await?;
        picture_type(&picture)
            .ok_or_else(|| Error::invalid("a preview must be a picture, such as a JPEG"))?;
        let files = self.editing(&call).await?;
        let file = files.get(&call.tree_path()?)?;
        let shown = call.query.get("of").map(crate::query::decode_cid).transpose()?;
        if shown.is_some() && shown != file.node.cid() {
            return Err(Error::invalid("the file has changed since this preview was made: make a new one"));
        }
        files.set_preview(&file, &picture).await.map(|()| no_content())
    }

    /// Decides where an upload goes. `into=FOLDER` requires the file tree. `tree=true` and `replace=NAME`
    /// prefer it, but fall back to a named pin if the name is not valid for a file or, for `tree=true`, if
    /// its folder does not exist.
    pub(super) async fn direct_upload(&self, call: &RestCall, options: &mut AddOptions) -> Result<()> {
        let (into, merge) = (call.query.get("into"), switch(call, "merge")?);
        self.files(call).check_upload(options)?;
        options.uploader = Some(call.principal.clone());
        let is_demanded = into.is_some() || merge || !call.principal.is_admin();
        let is_fit = !options.archive && !options.no_pin && options.pin.expire_at.is_none();
        if is_demanded && !is_fit {
            return Err(Error::invalid("CAR archives, and uploads that expire or are not pinned, cannot go into a folder: add them without naming one"));
        }
        if !(is_demanded
            || is_fit
                && self.cluster.local().has_tree()
                && (switch(call, "tree")? || options.replace.is_some()))
        {
            return Ok(());
        }
        let files = self.editing(call).await?;
        let (mut path, name) = (
            TreePath::parse(into.unwrap_or_default())?,
            options.replace.as_ref().unwrap_or(&options.pin.name),
        );
        let names =
            match name.split('/').filter(|_| !name.is_empty()).map(Name::new).collect::<Result<Vec<_>>>() {
                Err(_) if !is_demanded => return Ok(()),
                names => names?,
            };
        let (is_named, is_at_top) = (!names.is_empty(), path.0.is_empty());
        path.0.extend(names);
        let whole = path.clone();
        let mut current = files.find(&whole)?.map(|node_path| node_path.node.expected());
        let own = path.0.pop_if(|_| is_named);
        let takes_name = options.replace.is_some() && current.is_none();
        let mut replaces_private_pin = false;
        if is_demanded {
            files.make_folders(&path, FolderForm::default()).await?;
            let is_pins_name = takes_name && is_at_top && call.principal.is_admin();
            replaces_private_pin = is_pins_name && files.has_private_pin(name).await?;
        } else if let Some(own) = own.as_ref().filter(|_| takes_name && self.cluster.local().has_claims()) {
            files.make_folders(&path, FolderForm::default()).await?;
            files.target_in(&path, OnConflict::Refuse)?;
            replaces_private_pin = files.convert_name(name, &files.get(&path)?, own).await?;
            current = files.find(&whole)?.map(|node_path| node_path.node.expected());
        } else if !files.find(&path)?.is_some_and(|folder| folder.node.is_folder())
            || takes_name && files.pins()?.holder_of(name).await?.is_some()
        {
            return Ok(());
        }
        if replaces_private_pin {
            options.pin.metadata.entry(PUBLIC_KEY.to_owned()).or_insert_with(|| false.to_string());
        }
        let on_conflict = if options.replace.is_some() {
            OnConflict::Expect(current)
        } else {
            on_conflict(call, OnConflict::KeepBoth)?
        };
        options.into = Some((
            call.principal.clone(),
            WriteTarget { name: own, merge, ..files.target_in(&path, on_conflict)? },
        ));
        Ok(())
    }
}

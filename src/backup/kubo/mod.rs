//! `pin import --from-kubo`: copies all that a running Kubo keeps. See decision 63.
//!
//! | file | contents |
//! |---|---|
//! | `source`, `cluster` | what Kubo has; what the cluster has |
//! | `archive`, `copying` | the blocks of one pin; sending and checking pins |
//! | `files`, `keys`, `unfinished` | Kubo's files; its IPNS keys; what it has of the cluster's incomplete pins |
//! | `preview`, `report` | the output |

mod archive;
mod cluster;
mod copying;
mod files;
mod keys;
mod preview;
mod report;
mod source;
mod unfinished;

pub use source::{KuboContents, KuboPin};
pub use unfinished::unfinished_pins;

use crate::restore::sending::{PinSender, RestoreRules};
use cluster::Destination;
use copying::{take_doubtful, Copier, Origin};
use hyper::Method;
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::block_on;
use pinfold_base::Error;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Output;
use pinfold_client::progress::{Progress, Unit};
use pinfold_client::{older_boards, Client, Query};
use pinfold_cluster::backup::kubo::{CopyCheck, ImportConditions};
use pinfold_cluster::kubo_keys::peer_id_of;
use pinfold_ipfs::kubo::Kubo;
use pinfold_ipfs::Ipfs as _;
use pinfold_state::tree::FIRST_IMPORT_ID;
use report::Report;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

pub struct ImportOptions {
    pub repository: Option<PathBuf>,
    /// The path for the root of Kubo's files.
    pub into: TreePath,
    /// Whether the Kubo was the node of one of this cluster's boards.
    pub was_node: Option<bool>,
    /// As for `POST /pins`.
    pub pin_options: Query,
    /// The replication factors among those options; 0 is the default.
    pub copies: (i32, i32),
    pub public: bool,
    pub dry_run: bool,
    /// How long the boards may take to pin what they have been sent.
    pub timeout: Option<Duration>,
}

pub fn import(client: &Client, kubo: &Kubo, options: &ImportOptions, out: &mut Output) -> Outcome {
    older_boards::require(client, older_boards::KUBO_IMPORT)?;
    let is_proxy = || {
        Error::invalid(
            "that address is a cluster's proxy, not Kubo: use the one that `ipfs config Addresses.API` shows",
        )
    };
    let source = block_on(kubo.id_unless_proxy())?.ok_or_else(is_proxy)?.id.to_string();
    let conditions = conditions_for(client, kubo, &source)?;
    let presumes_ended = options.was_node == Some(true) && conditions.lacks_record;
    let destination = Destination { client, source: &source, presumes_ended };
    // This fails while a board still uses that Kubo.
    destination.survey(Some(CopyCheck::Pinned), &[])?;
    let repository =
        options.repository.as_ref().map(|folder| keys::Repository::open(folder, &source)).transpose()?;
    // Kubo's authorization may not extend to its configuration, which is needed only for advice.
    let (contents, settings, mut report) = (
        KuboContents::read(kubo)?,
        block_on(kubo.settings()).ok(),
        Report::new(out, options.into.to_string()),
    );
    if options.was_node == Some(true) && !conditions.is_on_board {
        return Err(Failure::Usage(
            "--former-node=yes needs a command on a board, which alone may copy private files".into(),
        ));
    }
    if options.was_node.is_none() {
        check_unambiguous(
            Destination { presumes_ended: conditions.has_unrecorded, ..destination },
            &contents,
        )?;
    }
    let has_filestore = settings.as_ref().is_none_or(|settings| settings.has_filestore);
    if options.dry_run {
        let unfinished =
            if options.was_node == Some(false) { Vec::new() } else { unfinished_pins(client, kubo)? };
        return preview::estimate(kubo, destination, &contents, &unfinished, has_filestore)?.show(
            &conditions.free_bytes,
            &contents,
            options,
            report,
        );
    }
    for key in &contents.keys {
        keys::move_key(kubo, destination, repository.as_ref(), key, &mut report)?;
    }

    let id = crate::list::fingerprint(&source) | FIRST_IMPORT_ID;
    let mut begun = client.open_with(&Method::POST, &format!("/restore/begin?restore={id}"), &json!({}))?;
    while begun.next_line()?.is_some() {}
    let total = if has_filestore || !Progress::wanted() {
        0
    } else {
        block_on(kubo.repo_stat()).map_or(0, |stat| stat.repo_size)
    };
    let mut sender = PinSender::new(client, Progress::start("copying", Unit::Bytes, total));
    (sender.options, sender.is_quiet) = (options.pin_options.clone(), true);
    sender.options.switch("plain", true);
    let (walked, fresh, broken) = Default::default();
    let copier = Copier {
        rules: RestoreRules { partial: true, restore: Some(id), ..RestoreRules::default() },
        marks_private: conditions.shares_everything && !options.public,
        reads_back: report.is_complete(),
        kubo,
        destination,
        options,
        sender,
        walked,
        fresh,
        broken,
        ended: 0,
    };
    copy(copier, &contents, &mut report).map_err(|failure| match failure {
        Failure::Transport(why) => {
            Failure::Transport(format!("{why}; keep Kubo, and run this again to continue"))
        }
        other => other,
    })?;
    let mut finished = client.open(&Method::POST, &format!("/restore/finish?restore={id}"))?;
    while finished.next_piece()?.is_some() {}

    report.has_changed = KuboContents::read(kubo)?.digest != contents.digest;
    report.was_public = settings.is_some_and(|settings| settings.is_public);
    report.conclude(&contents, options)
}

/// A Kubo that boards have used may have a new peer id by now. `ipfs key rotate` leaves the former one among its keys.
fn conditions_for(client: &Client, kubo: &Kubo, source: &str) -> Outcome<ImportConditions> {
    let ask = |id: &str| -> Outcome<ImportConditions> {
        Ok(client.ask(&Method::GET, &format!("/kubo?source={id}"))?.0)
    };
    let mut conditions = ask(source)?;
    if conditions.used_kubos.is_empty() || conditions.used_kubos.contains(source) {
        return Ok(conditions);
    }
    let ids = block_on(kubo.keys())?.into_iter().filter_map(|key| peer_id_of(&key.id));
    for id in Vec::from_iter(ids.filter(|id| conditions.used_kubos.contains(id))) {
        let former = ask(&id)?;
        if former.has_unrecorded {
            return Ok(former);
        }
        conditions.lacks_record &= former.lacks_record;
    }
    Ok(conditions)
}

fn copy(mut copier: Copier<'_>, contents: &KuboContents, report: &mut Report<'_>) -> Outcome {
    for page in contents.pages()? {
        copier.send(&page?, Origin::Pin, false)?;
    }
    copier.sender.flush()?;
    if let Some(root) = contents.files {
        copier.move_files(root, report)?;
    }
    copier.sender.progress.set_label("checking".to_owned());
    for page in contents.pages()? {
        let mut page = page?;
        let mut left = take_doubtful(copier.destination, &mut page)?;
        left.extend(copier.settle(page, Origin::Pin)?);
        for (pin, why) in left {
            copier
                .sender
                .progress
                .print(|| report.left_behind("pin", &pin.cid.0.to_string(), &pin.name, &why))?;
        }
    }
    if copier.options.was_node != Some(false) {
        copier.move_unfinished(report)?;
    }
    report.ended = if copier.destination.presumes_ended { 0 } else { copier.ended };
    report.short = copier.sender.sent.total.short;
    Ok(())
}

/// A plain pin would expose a private file, and outlive it. But without one, the owner's own pin would end with
/// that file.
fn check_unambiguous(destination: Destination<'_>, contents: &KuboContents) -> Outcome {
    for page in contents.pages()? {
        let page = page?;
        if let Some((pin, _)) = page
            .iter()
            .zip(destination.survey(None, &page)?)
            .find(|(pin, finding)| pin.may_be_a_peers(finding))
        {
            return Err(Failure::Usage(format!(
                "Kubo pins {}, which this cluster keeps, or may have kept, as a file or for a limited time: add \
                 --former-node=yes if one of its boards has used this Kubo, or else --former-node=no",
                pin.cid.0
            )));
        }
    }
    Ok(())
}

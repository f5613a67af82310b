//! `mirror`: sources and mirrors.

use super::ctl::Ctl;
use super::{commands, questions, secrets};
use hyper::Method;
use pinfold_backup::mirror_disk::{self, route, SourceOnDisk};
use pinfold_base::humanize;
use pinfold_base::input::{raw, value};
use pinfold_base::log::plain;
use pinfold_base::sorting::SharedSort as _;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_cluster::mirrors::{
    MirrorChange, MirrorList, MirrorStatus, SourceStatus, UpdateOutcome, UpdateReport,
};
use serde::de::DeserializeOwned;
use serde_json::{json, Value};
use std::io::{stderr, Write as _};

const MAX_TOKEN: usize = 4_096;

fn send<T: DeserializeOwned>(
    ctl: &Ctl<'_>,
    method: &Method,
    route: &str,
    body: &Value,
) -> Outcome<(T, Value)> {
    let answer = ctl.client.call_with(method, route, body)?.unwrap_or_default();
    let typed = serde_json::from_value(answer.clone())
        .map_err(|error| Failure::Transport(format!("unexpected answer to {method} {route}: {error}")))?;
    Ok((typed, answer))
}

fn confirm(is_confirmed: bool, question: &str) -> Outcome {
    (is_confirmed || questions::yes(&format!("{question} [y/n]"))?)
        .then_some(())
        .ok_or_else(|| Failure::Usage("nothing was done: answer with y, or add --yes".into()))
}

fn size(flag: &str, text: Option<&str>) -> Outcome<Option<u64>> {
    text.map(value::unambiguous_size).transpose().map_err(|why| Failure::Usage(format!("{flag}: {why}")))
}

pub(super) fn list(ctl: &mut Ctl<'_>) -> Outcome {
    let (all, answer): (MirrorList, _) = ctl.client.ask(&Method::GET, "/mirrors")?;
    let text =
        String::from_iter(all.sources.iter().map(source_text).chain(all.mirrors.iter().map(mirror_text)));
    ctl.print(&answer, if text.is_empty() { "There are no sources and no mirrors.\n" } else { &text })
}

fn indented(lines: &[String]) -> String {
    Vec::from_iter(lines.iter().map(|line| plain(line))).join("\n    ") + "\n"
}

fn source_text(source: &SourceStatus) -> String {
    let mut lines = vec![
        format!("{}: source /ipns/{}", raw::shown(&source.path), source.name),
        match source.version {
            _ if !source.offered => {
                "not offered any more; `mirror offer` offers it under the same name".to_owned()
            }
            _ if source.paused => {
                "paused, because it may be older than its mirrors; `mirror offer --resume` continues"
                    .to_owned()
            }
            Some(number) => format!("version {number}{}", if source.public { ", marked public" } else { "" }),
            None => "no version yet: it needs a disk, a poll, or `pinfold public` with its path".to_owned(),
        },
    ];
    lines.extend(source.disks.iter().map(|disk| format!("assigned to the disk {disk}")));
    indented(&lines)
}

fn mirror_text(mirror: &MirrorStatus) -> String {
    let version = |number: Option<u64>| {
        number.map_or_else(|| "a version".to_owned(), |number| format!("version {number}"))
    };
    let mut lines = vec![format!("{}: mirror of /ipns/{}", raw::shown(&mirror.path), mirror.name)];
    if mirror.version.is_some() || mirror.state == "current" {
        lines.push(format!(
            "{}, last confirmed {} ago",
            version(mirror.version),
            pinfold_cluster::roughly(mirror.age)
        ));
    }
    lines.extend(match &*mirror.state {
        "waiting" => Some("waiting for a version".to_owned()),
        "receiving" => Some(format!(
            "receiving {}: {} of {}",
            version(mirror.newest),
            humanize::bytes(mirror.received_bytes),
            humanize::bytes(mirror.needed_bytes)
        )),
        "updating" => Some(format!("updating to {}", version(mirror.newest))),
        _ => None,
    });
    lines.push(format!(
        "{} of files, with a limit of {}",
        humanize::bytes(mirror.size),
        humanize::bytes(mirror.limit)
    ));
    lines.extend(
        mirror
            .url
            .as_deref()
            .or(mirror.public.then_some("the public network"))
            .map(|network| format!("polls {network} every {}", humanize::span(mirror.interval))),
    );
    lines.extend(mirror.marked.then(|| "marked public".to_owned()));
    lines.extend(mirror.trusts_dns.then(|| "trusts DNS to name its content".to_owned()));
    lines.extend(
        mirror.max_age.map(|age| format!("raises an alert after {} without news", humanize::span(age))),
    );
    lines.extend(
        mirror
            .skipped
            .first
            .iter()
            .map(|(path, reason)| format!("not updated: {:?}, because {reason}", raw::shown(path))),
    );
    lines.extend(
        mirror
            .skipped
            .count
            .checked_sub(mirror.skipped.first.len() as u64)
            .filter(|more| *more > 0)
            .map(|more| format!("not updated: {more} more")),
    );
    lines.extend(mirror.problem.iter().map(|problem| format!("the last update failed: {problem}")));
    indented(&lines)
}

pub(super) fn offer(ctl: &mut Ctl<'_>, args: &commands::MirrorOffer) -> Outcome {
    let route = route("/sources", &args.folder)?;
    let (mut source, mut answer): (SourceStatus, _) = ctl.client.ask(&Method::PUT, &route)?;
    if source.paused && args.resume {
        confirm(args.yes, "The mirrors will become like the folder as it is here, and their newer files go to their Removed. Resume?")?;
        (source, answer) = send(ctl, &Method::PATCH, &route, &json!({ "resume": true }))?;
    } else if source.paused {
        write!(stderr(), "{}", source_text(&source))?;
    }
    ctl.print(&answer, &format!("/ipns/{}\n", plain(&source.name)))
}

pub(super) fn withdraw(ctl: &mut Ctl<'_>, args: &commands::MirrorWithdraw) -> Outcome {
    let route = route("/sources", &args.folder)?;
    if let Some(disk) = &args.disk {
        let (source, answer) = send(ctl, &Method::PATCH, &route, &json!({ "unassign": disk }))?;
        return ctl.print(&answer, &source_text(&source));
    }
    confirm(
        args.yes,
        "Its key is deleted, so its mirrors get no further version under this name. Withdraw it?",
    )?;
    ctl.client.call(&Method::DELETE, &route)?;
    ctl.print(
        &json!({ "path": args.folder }),
        "The offer has ended. Mirrors and disks keep what they have.\n",
    )
}

/// Whoever has had the disk could have put a source on it, so a person has to compare the name.
fn name_on(disk: &str, folder: &str) -> Outcome<String> {
    let mut sources = mirror_disk::sources_on(disk.as_ref())?;
    sources.shared_sort_by_key(|source| source.title != folder);
    for SourceOnDisk { name, title } in sources {
        writeln!(stderr(), "The disk has {title:?} under the name /ipns/{name}")?;
        if questions::yes("Is this the name that its owner has given you? [y/n]")? {
            return Ok(name);
        }
    }
    Err(Failure::Usage("no name was confirmed: give the right one with --name".into()))
}

pub(super) fn add(ctl: &mut Ctl<'_>, args: commands::MirrorAdd) -> Outcome {
    let commands::MirrorAdd { name, from_disk, limit, max_age, url, fingerprint, public, every, folder } =
        args;
    if limit.is_none() || name.is_some() == from_disk.is_some() {
        return Err(Failure::Usage("a mirror needs --limit, and either --name or --from-disk".into()));
    }
    let name = from_disk.map(|disk| name_on(&disk, &folder)).transpose()?.or(name);
    save(
        ctl,
        &Method::PUT,
        &commands::MirrorSet {
            name,
            limit,
            max_age,
            url,
            fingerprint,
            public,
            every,
            offline: false,
            folder,
        },
    )
}

pub(super) fn set(ctl: &mut Ctl<'_>, args: &commands::MirrorSet) -> Outcome {
    save(ctl, &Method::PATCH, args)
}

fn save(ctl: &mut Ctl<'_>, method: &Method, args: &commands::MirrorSet) -> Outcome {
    if args.fingerprint.is_some() && args.url.is_none() {
        return Err(Failure::Usage("--fingerprint needs --url".into()));
    }
    let seconds = |text: &Option<String>| {
        text.as_deref().map(|text| value::duration(text).map(|time| time.as_secs())).transpose()
    };
    let change = MirrorChange {
        name: args.name.clone(),
        limit: size("--limit", args.limit.as_deref())?,
        max_age: seconds(&args.max_age)?,
        interval: seconds(&args.every)?,
        url: args.url.clone(),
        token: args.url.as_ref().map(|_| secrets::line("Token", MAX_TOKEN)).transpose()?.unwrap_or_default(),
        fingerprint: args.fingerprint.clone(),
        public: args.public,
        offline: args.offline,
    };
    let (mirror, answer) = send(ctl, method, &route("/mirrors", &args.folder)?, &json!(change))?;
    ctl.print(&answer, &mirror_text(&mirror))
}

pub(super) fn sync(ctl: &mut Ctl<'_>, args: &commands::MirrorSync) -> Outcome {
    let report = mirror_disk::sync(
        ctl.client,
        args.disk.as_ref(),
        &args.assign,
        size("--max-size", args.max_size.as_deref())?.unwrap_or(u64::MAX),
    )?;
    let mut lines = Vec::from_iter(
        report.folders.iter().map(|folder| format!("{}: {}", raw::shown(&folder.path), folder.message)),
    );
    lines.extend(
        report.others.iter().map(|other| {
            format!("on the disk, and not mirrored here: {:?}, /ipns/{}", other.title, other.name)
        }),
    );
    lines.extend(
        lines
            .is_empty()
            .then(|| "The disk has nothing for this cluster, and no folder is assigned to it.".to_owned()),
    );
    lines.extend(report.absent.iter().map(|path| {
        format!("{}: not changed, because its source has not written to this disk", raw::shown(path))
    }));
    lines.extend(
        args.assign
            .first()
            .map(|_| "The disk is not encrypted: whoever has it can read these files.".to_owned()),
    );
    ctl.print(&json!(report), &String::from_iter(lines.iter().map(|line| format!("{}\n", plain(line)))))?;
    report.folders.iter().all(|folder| folder.outcome != "failed").then_some(()).ok_or(Failure::Found)
}

pub(super) fn update(ctl: &mut Ctl<'_>, args: &commands::MirrorUpdate) -> Outcome {
    let (report, answer): (UpdateReport, _) =
        ctl.client.ask(&Method::POST, &route("/mirrors", &args.folder)?)?;
    ctl.print(&answer, &format!("{}: {}\n", plain(&report.mirror.path), mirror_disk::describe(&report).1))?;
    matches!(report.outcome, UpdateOutcome::Updated | UpdateOutcome::Current)
        .then_some(())
        .ok_or(Failure::Found)
}

pub(super) fn detach(ctl: &mut Ctl<'_>, args: &commands::MirrorDetach) -> Outcome {
    confirm(args.yes, "The folder keeps its files, but cannot become a mirror again. Detach it?")?;
    ctl.client.call(&Method::DELETE, &route("/mirrors", &args.folder)?)?;
    ctl.print(&json!({ "path": args.folder }), "It is an ordinary folder now.\n")
}

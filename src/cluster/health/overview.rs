//! The whole cluster on one screen: boards, content, and what needs attention, each with the command that
//! helps.

use super::explanations::Explanation;
use super::HealthService;
use crate::backup_jobs::BackupStatus;
use crate::recovery::{SeparatedBoard, Separation};
use crate::{BoardLeftovers, BoardVitals, ContentHealth, Principal, UnfetchedPins};
use pinfold_base::advice::{own, quoted};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::text::counted;
use pinfold_base::types::{has_local_majority, ConsensusHealth, MemberHealth};
use pinfold_files::RESTORE_KEPT_FOR;
use pinfold_peer::placement::repin::StrandedPart;
use pinfold_state::tree::{RestoreLookup as _, UnfinishedRestore};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;

/// What kind of thing needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProblemKind {
    /// No leader: nothing can be added.
    Leaderless,
    Silent,
    /// Content without a copy in reach.
    Lost,
    /// Content with fewer copies than it wants.
    Short,
    /// Content that no board can fetch.
    Failed,
    /// Content that no board has ever had.
    Unfetched,
    /// A store is nearly full.
    Full,
    /// A board keeps finding damaged blocks, or has found a damaged block file or index.
    Disk,
    /// A board's store is out of service. Clients know it as a disk problem, but it has an alert of its own.
    #[serde(rename(serialize = "disk"))]
    Outage,
    /// A board's voltage has been too low.
    Power,
    /// A certificate expires soon, or has expired.
    Certificate,
    /// Many logins failed in a row.
    Logins,
    /// Content was removed because it expired.
    Expired,
    /// A board cannot deliver its notices.
    Undelivered,
    /// A board's clock disagrees with the others.
    Clock,
    /// Too few boards.
    Few,
    /// Copies of the same content on one machine.
    Colocated,
    /// Boards of different versions.
    Versions,
    /// The page is open on one board only.
    Page,
    /// Another device answers the cluster's name.
    Name,
    /// A recovery has separated a running board from this one.
    Separated,
    /// Content that is not in all zones yet.
    Backlog,
    /// Content in fewer groups than its boards' tags allow.
    Ungrouped,
    /// No zone has a majority of its own.
    Votes,
    /// A board holds content of an earlier membership, about which an admin has to decide.
    Leftovers,
    /// A board is still opening its block store.
    Opening,
    /// The scheduled backup has failed or is overdue; with a peer, it has found damage on its disk.
    Backup,
    /// A restore keeps content that it has not put in place.
    Restore,
    /// Another cluster has the same secret.
    Split,
    /// This peer runs without the peers that it was told about.
    Isolated,
    /// A mirror is older than its owner allows.
    Stale,
    /// A mirror lacks files, or a source is paused.
    Mirror,
    /// One that a later release has added.
    #[serde(other)]
    Other,
}

/// Something that needs attention, and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub concern: ProblemKind,
    /// The peer id of the affected board; empty if the problem concerns the whole cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub peer: String,
    /// What is wrong, and why it matters.
    pub what: String,
    /// The command that helps, or shows more.
    pub command: String,
    #[serde(flatten)]
    pub explanation: Explanation,
}

impl Problem {
    pub(crate) fn new(concern: ProblemKind, peer: String, what: String, command: String) -> Problem {
        Problem { concern, peer, what, command, explanation: Explanation::default() }
    }
}

/// `GET /overview` (pinfold's own).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Overview {
    /// Peer id of the leader; `null` when there is none.
    pub leader: Option<String>,
    /// All members, sorted by peer id.
    pub boards: Vec<MemberHealth>,
    /// What each of them measures about itself.
    #[serde(default)]
    pub vitals: Vec<BoardVitals>,
    pub content: ContentHealth,
    /// Left out without a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// Most urgent first.
    pub attention: Vec<Problem>,
    /// Whether the caller has read-only access; omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

impl Overview {
    /// Builds the overview, deriving its problems from the two reports.
    #[must_use]
    pub fn of(health: ConsensusHealth, content: ContentHealth) -> Overview {
        let attention = attention(&health, &content);
        Overview {
            leader: health.leader,
            boards: health.members,
            vitals: Vec::new(),
            content,
            backup: None,
            attention,
            read_only: false,
        }
    }

    pub(crate) fn with_vitals(mut self, vitals: Vec<BoardVitals>) -> Overview {
        let is_graver = |problem: &Problem| {
            matches!(problem.concern, ProblemKind::Leaderless | ProblemKind::Silent | ProblemKind::Lost)
        };
        let at = self.attention.iter().rposition(is_graver).map_or(0, |last| last + 1);
        let problem = |board: &MemberHealth| {
            vitals.iter().find(|of| of.peer == board.peer)?.power_problem(board.label())
        };
        self.attention.splice(at..at, self.boards.iter().filter_map(problem));
        Overview { vitals, ..self }
    }

    pub fn vitals_of(&self, peer: &str) -> Option<&BoardVitals> {
        self.vitals.iter().find(|vitals| vitals.peer == peer)
    }

    pub(crate) fn with_backup(mut self, backup: Option<BackupStatus>) -> Overview {
        let advice = self.attention.iter().position(|problem| problem.concern == ProblemKind::Few);
        let at = advice.unwrap_or(self.attention.len());
        self.attention.splice(at..at, backup.iter().flat_map(BackupStatus::problems));
        Overview { backup, ..self }
    }
}

impl HealthService {
    /// `GET /overview`, without history.
    #[boxed]
    pub async fn overview(&self, by: &Principal) -> Result<Overview> {
        self.overview_with(by, false).await
    }

    /// The overview, optionally with the history for the boards' graphs.
    #[boxed]
    pub async fn overview_with(&self, by: &Principal, history: bool) -> Result<Overview> {
        let (content, wrong_clocks, health, separated, leftovers, backup, vitals) = futures::join!(
            self.content_health_for(by),
            self.local.wrong_clocks(),
            self.probed_health(),
            self.recovery.separated(),
            self.placement.boards_with_leftovers(0),
            Box::pin(self.backup_jobs.status()),
            self.vitals(history)
        );
        let mut content = content?;
        match &mut content.zone_backlog {
            Some(backlog) => backlog.seconds_left = self.seconds_for(backlog.bytes).await,
            None => *self.store_sample.lock() = None,
        }
        let mut overview = Overview::of(health, content).with_backup(backup?).with_vitals(vitals);
        overview.attention.splice(..0, separated?.into_iter().map(separation));
        let isolation = Some(self.isolation.lock().join("; also, ")).filter(|what| !what.is_empty());
        overview.attention.splice(
            ..0,
            isolation.map(|what| Problem::new(ProblemKind::Isolated, String::new(), what, own("doctor"))),
        );
        overview.attention.extend(leftovers.into_iter().map(undecided));
        overview.attention.extend(crate::mirrors::problems(&self.local)?);
        overview
            .attention
            .extend(self.local.tree().restores()?.into_iter().map(|(_, restore)| unfinished(restore)));
        for (peer, its, others) in wrong_clocks {
            let Some(board) = overview.boards.iter().find(|board| board.peer == peer) else { continue };
            let what = format!(
                "the clock of {} says {} UTC, the other boards' {}: run `timedatectl set-ntp true` on it",
                board.label(),
                its.plain(),
                others.plain()
            );
            overview.attention.push(Problem::new(ProblemKind::Clock, peer, what, own("doctor")));
        }
        overview.attention.extend(self.address_concerns(&overview.boards));
        Ok(overview.explained())
    }

    /// Without a leader, a board counts as up only if it answers now.
    async fn probed_health(&self) -> ConsensusHealth {
        let mut health = self.consensus_health();
        if health.leader.is_none() {
            let answering = self.recovery.answering().await.into_iter().map(|member| member.peer_id);
            let up = Vec::from_iter(answering.chain([self.local.me]).map(|peer| peer.to_string()));
            health.members.iter_mut().for_each(|member| member.connected = up.contains(&member.peer));
        }
        health
    }

    /// What would keep people from finding the cluster when a board fails.
    fn address_concerns(&self, boards: &[MemberHealth]) -> Vec<Problem> {
        let mut all = Vec::new();
        let mut add =
            |concern, what, command| all.push(Problem::new(concern, String::new(), what, own(command)));
        let holders = self.local.holder_ids();
        let open: Vec<String> = holders
            .iter()
            .filter(|peer| self.naming.page_of(peer).is_some())
            .map(ToString::to_string)
            .collect();
        // Older boards do not report their pages, and silent ones may not have.
        let is_known = self.local.has_roles() && boards.iter().all(|board| board.connected);
        if let ([open], true) = (open.as_slice(), is_known && holders.len() > 1) {
            let name =
                boards.iter().find(|board| board.peer == *open).map_or(open.as_str(), MemberHealth::label);
            let what = format!("only {name} has its page open, so the page, the drive and links stop when it is off: open it on another board too");
            add(ProblemKind::Page, what, "open");
        }
        if let Some(name) = self.naming.conflict() {
            let what =
                format!("another device on the network answers as {name}: give the cluster another name");
            add(ProblemKind::Name, what, "open --name NAME");
        }
        all
    }
}

fn unfinished(restore: UnfinishedRestore) -> Problem {
    let (size, end) = (
        // The import of a list brings no content, and so knows no sizes.
        match restore.bytes {
            0 => counted(restore.pins, "pin"),
            bytes => pinfold_base::humanize::bytes(bytes),
        },
        Timestamp::from_unix_nanos(restore.renewed).plus(RESTORE_KEPT_FOR).plain(),
    );
    let what = format!(
        "an unfinished restore keeps {size} until {end} UTC: if it has stopped, run it again or discard it"
    );
    Problem::new(ProblemKind::Restore, String::new(), what, own("restore --discard"))
}

fn undecided(BoardLeftovers { peer, peername, count, .. }: BoardLeftovers) -> Problem {
    let what = format!(
        "{peername} still has {} from before it joined or ran `state import`, which this cluster does not list: keep what you need, and delete the rest",
        counted(count, "pin")
    );
    Problem::new(ProblemKind::Leftovers, peer, what, own("leftovers"))
}

fn separation(SeparatedBoard { peer, peername, state, .. }: SeparatedBoard) -> Problem {
    let what = match state {
        Separation::Waiting => format!("{peername} is back, and has stopped: its page offers to join again"),
        Separation::Continued => format!("{peername} has continued without this board, which has stopped: its page offers to join again"),
        Separation::Diverged => format!("{peername} and this board have continued separately: save what only one of them has, then let it join the other"),
    };
    Problem::new(ProblemKind::Separated, peer, what, own("state cleanup --help"))
}

/// A duration in the largest unit that fits at least twice, and no less than a minute: "3 hours".
#[must_use]
pub fn roughly(seconds: u64) -> String {
    const DAY: u64 = 86_400;
    let units = [(365 * DAY, "year"), (30 * DAY, "month"), (DAY, "day"), (3_600, "hour")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((60, "minute"));
    counted((seconds.saturating_add(size / 2) / size).max(1), unit)
}

/// Some names, and how many more there are.
#[must_use]
pub fn names<'a>(some: impl IntoIterator<Item = &'a String>, count: u64) -> String {
    /// Names are truncated to this many characters.
    const LONGEST: usize = 60;
    let some: Vec<String> = some
        .into_iter()
        .map(|name| match name.char_indices().nth(LONGEST) {
            Some((end, _)) => format!("{}…", &name[..end]),
            None => name.clone(),
        })
        .collect();
    match count.saturating_sub(some.len() as u64) {
        0 => some.join(", "),
        more => format!("{} and {more} more", some.join(", ")),
    }
}

/// The remedy and command for a partial copy that fills a store.
fn stranded_remedy(part: &StrandedPart, health: &ConsensusHealth) -> (String, String) {
    // Any silent board may have the rest, since failover takes a silent board out of the allocations.
    let silent = health.members.iter().filter(|member| !member.connected && member.role != "witness");
    let silent = Vec::from_iter(silent.map(|member| member.label()));
    if !silent.is_empty() {
        return (format!("start {}, which may have the rest", silent.join(" and ")), "ls --lost".into());
    }
    if let Some(old) = &part.replaces {
        return (
            "give it a larger disk, or give up the old version that is kept until this one is complete"
                .into(),
            format!("pin rm {old}"),
        );
    }
    let remedy = "give it a larger disk, or save what you need of";
    if !part.files_only {
        return (format!("{remedy} that pin and remove it"), format!("pin rm {}", part.cid));
    }
    let has_path = part.name != part.cid;
    let command = if has_path {
        format!("rm {}", quoted(&Path::new("/").join(&part.name)))
    } else {
        "ls --lost".into()
    };
    (format!("{remedy} it, remove it and empty Removed"), command)
}

fn attention(health: &ConsensusHealth, content: &ContentHealth) -> Vec<Problem> {
    let mut all = Vec::new();
    let mut add = |concern, peer: &str, what: String, command: &str| {
        all.push(Problem::new(concern, peer.to_owned(), what, own(command)));
    };
    if health.leader.is_none() {
        let what = "no leader, so the cluster is read-only until more than half of its boards are running";
        add(ProblemKind::Leaderless, "", what.into(), "doctor");
    }
    for split in &health.splits {
        add(ProblemKind::Split, &split.peer, format!("{}: {}", split.what, split.remedy), "doctor");
    }
    for silent in health.members.iter().filter(|member| !member.connected) {
        let name = silent.label();
        // Commands reject an ambiguous name, so use the peer id for a duplicate.
        let (called, named) = match health.members.iter().filter(|other| other.label() == name).count() {
            1 => (name.to_owned(), quoted(Path::new(name))),
            _ => (format!("{name} ({})", silent.peer), silent.peer.clone()),
        };
        // Removing a board takes a majority too.
        let (remedy, command) = match health.leader {
            Some(_) => ("if it is gone for good, remove it", format!("peers rm {named}")),
            None => (
                "if the silent boards are gone for good, continue without them",
                "state recover --help".to_owned(),
            ),
        };
        add(
            ProblemKind::Silent,
            &silent.peer,
            format!("{called} is silent: check its power and network; {remedy}"),
            &command,
        );
    }
    for store in content.stores.iter().filter(|store| store.opening) {
        let what =
            format!("{} serves no files yet, because {}: leave it switched on", store.peername, store.error);
        add(ProblemKind::Opening, &store.peer, what, "overview");
    }
    let are_all_up = health.members.iter().all(|member| member.connected)
        && content.stores.iter().all(|store| store.error.is_empty());
    let waiting = content.stranded.iter().filter(|part| part.replaces.is_some()).map(|part| &part.cid);
    let lost = if are_all_up
        && waiting.collect::<std::collections::HashSet<_>>().len() as u64 == content.lost.count
    {
        "no complete copy yet: make room, because the old version stays until the new one fits"
    } else if are_all_up {
        "no reachable copy: add it again, restore it from a backup, or delete it for good"
    } else {
        "no reachable copy: bring back the boards that may have it, or add it again"
    };
    for (concern, group, what, command) in [
        (ProblemKind::Lost, &content.lost, lost, "ls --lost"),
        (
            ProblemKind::Short,
            &content.short,
            "too few copies: a board is off or full, or its copy is damaged",
            "ls --at-risk",
        ),
    ] {
        if group.count > 0 {
            let what = format!("{} with {what}", counted(group.count, "pin"));
            add(concern, "", what, command);
        }
    }
    // One problem for all reasons, because an alert is identified by its kind.
    if let Some(most) = content.never_fetched.iter().max_by_key(|pins| pins.group.count) {
        let sentences = content.never_fetched.iter().map(|UnfetchedPins { reason, group }| {
            let verb = if group.count == 1 { "was" } else { "were" };
            format!(
                "{} {verb} never fetched: {}; {}",
                counted(group.count, "pin"),
                reason.cause(),
                reason.remedy()
            )
        });
        add(
            ProblemKind::Unfetched,
            "",
            Vec::from_iter(sentences).join(". "),
            &most.reason.command(&most.group.example),
        );
    }
    let failed = &content.failed;
    if failed.group.count > 0 {
        let what = format!(
            "{} that no board can fetch: start a node that has it, or remove it ({})",
            counted(failed.group.count, "pin"),
            names(&failed.names, failed.group.count)
        );
        add(ProblemKind::Failed, "", what, &format!("status {}", failed.group.example));
    }
    let is_connected =
        |peer: &str| health.members.iter().any(|member| member.peer == peer && member.connected);
    for store in content.stores.iter().filter(|store| store.is_down && is_connected(&store.peer)) {
        add(
            ProblemKind::Outage,
            &store.peer,
            format!("{} takes no content: {}", store.peername, store.error),
            "doctor",
        );
    }
    for board in content.scrubs.iter().filter(|board| board.status.failing) {
        let what = format!(
            "{} keeps finding damaged blocks, {} so far: replace its card or disk, unless a cable was loose",
            board.peername, board.status.damaged
        );
        add(ProblemKind::Disk, &board.peer, what, "doctor");
    }
    for board in content.scrubs.iter().filter(|board| !board.status.failing && !board.incident.is_empty()) {
        let what = format!(
            "{} has found damage on its card or disk ({}): the intact blocks are kept and the others fetched again; \
             verify the rest",
            board.peername, board.incident
        );
        add(ProblemKind::Disk, &board.peer, what, "scrub --wait");
    }
    for store in content.stores.iter().filter(|store| store.is_nearly_full()) {
        if let Some(part) = content.stranded.iter().find(|part| part.peer == store.peer) {
            let (remedy, command) = stranded_remedy(part, health);
            let what = format!(
                "the store of {} is nearly full, and keeps its part of {:?} because no board in reach has all of it: \
                 {remedy}",
                store.peername, part.name
            );
            add(ProblemKind::Full, &store.peer, what, &command);
            continue;
        }
        let what =
            format!(
            "the store of {} is nearly full: give it a larger disk or storage_max, remove files and empty Removed, or keep large \
             folders on fewer boards than there are and rebalance",
            store.peername
        );
        add(ProblemKind::Full, &store.peer, what, "ls");
    }
    if content.squeezed {
        let what =
            "space ran low, so the oldest removed files were deleted early: add a board or a larger disk";
        add(ProblemKind::Full, "", what.into(), "removed");
    }
    for member in health.members.iter().filter(|member| !member.undelivered.is_empty()) {
        let what = format!("{} cannot deliver alerts: {}", member.label(), member.undelivered);
        add(ProblemKind::Undelivered, &member.peer, what, "notify");
    }
    for member in &health.members {
        let Some(ends) = member.certificate_ends else { continue };
        let name = member.label();
        let day = ends.plain();
        let what = if ends < Timestamp::now() {
            format!(
                "the certificate of {name} expired on {day} UTC, so browsers and programs reject it: \
                renew it"
            )
        } else {
            format!("the certificate of {name} expires on {day} UTC: renew it before then")
        };
        add(ProblemKind::Certificate, &member.peer, what, "doctor");
    }
    for member in &health.members {
        let Some(failed) = &member.failed_logins else { continue };
        let what = format!(
            "{} saw {failed}: someone is guessing, or a device has outdated credentials",
            member.label()
        );
        add(ProblemKind::Logins, &member.peer, what, "doctor");
    }
    if let Some(backlog) = &content.zone_backlog {
        let holders = health.members.iter().filter(|member| member.role != "witness");
        add(
            ProblemKind::Backlog,
            "",
            backlog.sentence(BTreeSet::from_iter(holders.map(|member| &member.zone)).len()),
            "peers limit",
        );
    }
    if let Some(count @ 1..) = content.ungrouped {
        add(
            ProblemKind::Ungrouped,
            "",
            format!(
                "{} with several copies in one group of boards, and none in another",
                counted(count, "pin")
            ),
            "rebalance",
        );
    }
    let voters = Vec::from_iter(
        health.members.iter().filter(|member| member.votes).map(|member| member.zone.as_str()),
    );
    if !has_local_majority(&voters) {
        let what = "no zone has more than half of the votes, so changes depend on the connection between \
            zones and stop while it is down: take the vote from a far board, or add a board at home";
        add(ProblemKind::Votes, "", what.into(), "peers vote BOARD off");
    }
    match health.members.len() {
        1 => add(
            ProblemKind::Few,
            "",
            "only one board holds everything: a second one would keep a copy".into(),
            "invite",
        ),
        _ if health.members.iter().filter(|member| !member.no_vote).count() == 2 => {
            let what = "with two boards, nothing can be added while one is off: add a third, even one that only votes";
            add(ProblemKind::Few, "", what.into(), "invite --witness");
        }
        _ => {}
    }
    if content.colocated.count > 0 {
        let what = format!(
            "{} with several copies on one machine, which can fail as a whole: add a board on another machine",
            counted(content.colocated.count, "pin")
        );
        add(ProblemKind::Colocated, "", what, "invite");
    }
    let versions = health.members.iter().map(|member| member.version.as_str());
    let versions: BTreeSet<&str> = versions.filter(|version| !version.is_empty()).collect();
    if versions.len() > 1 {
        let versions = versions.into_iter().collect::<Vec<_>>().join(", ");
        add(
            ProblemKind::Versions,
            "",
            format!("the boards run different versions ({versions}): upgrade the older ones"),
            "peers ls",
        );
    }
    all
}

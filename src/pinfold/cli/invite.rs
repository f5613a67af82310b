//! `pinfold invite`: creates, lists and revokes invitations.

use super::commands;
use super::users::author;
use crate::daemon::{self, InviteOptions};
use pinfold_base::log::plain;
use pinfold_base::types::InvitationInfo;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_config::PeerFolder;
use serde_json::json;
use std::io::Write;

pub(super) fn run(folder: &PeerFolder, args: &commands::Invite, encoding: Encoding) -> Outcome {
    let mut out = encoding.text_out();
    match args.what.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        [] => {
            let wanted = InviteOptions {
                boards: args.boards,
                life: args.life.clone(),
                witness: args.witness,
                closed: args.closed,
                zone: args.zone.clone(),
                no_vote: args.no_vote,
            };
            let invited = daemon::invite(folder, &wanted)?;
            writeln!(out, "{}", invited.token)?;
            // On standard error, so that scripts capture only the token.
            writeln!(std::io::stderr(), "{}", invited.notice)?;
            encoding.print_json(&json!({ "token": invited.token }))?;
        }
        ["ls"] => {
            let all = daemon::invitations(folder)?;
            all.iter().try_for_each(|known| write!(out, "{}", text(known)))?;
            encoding.print_json(&json!(all))?;
        }
        ["rm", id] => daemon::withdraw(folder, id)?,
        ["rm"] => {
            return Err(Failure::Usage(
                "`invite rm` needs the ID of an invitation; `invite ls` lists them".into(),
            ))
        }
        _ => return Err(Failure::Usage("`invite` takes no argument, `ls`, or `rm` and an ID".into())),
    }
    Ok(out.flush()?)
}

fn text(known: &InvitationInfo) -> String {
    let (free, until) =
        (known.boards as usize - known.guests.len().min(known.boards as usize), known.until.plain());
    let kind = if known.witness { "witness(es)" } else { "board(s)" };
    let zone = if known.zone.is_empty() { String::new() } else { format!(" in {}", plain(&known.zone)) };
    let vote = if known.no_vote { " without a vote" } else { "" };
    let by = author(known.by.as_deref());
    let mut words = match known.open {
        true => format!("{} | open for {free} {kind}{zone}{vote} until {until}{by}\n", plain(&known.id)),
        false => format!("{} | ended{by}\n", plain(&known.id)),
    };
    for guest in &known.guests {
        let (name, peer, at) = (plain(&guest.peername), plain(&guest.peer), guest.at.plain());
        words.push_str(&format!("  > {name} ({peer}) joined {at}\n"));
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::clock::Timestamp;
    use pinfold_base::types::InvitedPeer;

    #[test]
    fn an_invitation_is_shown_with_who_came() {
        let at = Timestamp::from_secs(1_800_000_000);
        let guest = InvitedPeer { peer: "12D3x".into(), peername: "attic\n".into(), at };
        let open = InvitationInfo {
            id: "07".into(),
            cluster: "09".into(),
            made: at,
            until: at,
            boards: 2,
            open: true,
            witness: false,
            guests: vec![guest],
            by: None,
            zone: String::new(),
            no_vote: false,
            warning: None,
            check: String::new(),
        };
        let words = text(&open);
        assert!(
            words.starts_with("07 | open for 1 board(s) until 2027-01-15 08:00:00\n  > attic"),
            "{words}"
        );
        assert_eq!(words.lines().count(), 2, "what a board calls itself breaks no line");
        assert!(text(&InvitationInfo { open: false, ..open }).starts_with("07 | ended\n"));
    }
}

//! `drain`, `rebalance` and `peers rm`: the peer does the work and streams its progress, which is printed
//! here.
//!
//! In text, a line appears when the numbers have changed, so that a log of the output reads well; in JSON
//! every line that the peer sends.

use super::commands;
use super::ctl::Ctl;
use hyper::Method;
use pinfold_base::advice::answered;
use pinfold_base::input::percent;
use pinfold_base::log::plain;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_client::{Client, Query};
use pinfold_cluster::MoveProgress;
use std::io::Write as _;

pub fn drain(ctl: &mut Ctl<'_>, args: &commands::Drain) -> Outcome {
    let id = ctl.board(&args.peer)?;
    let mut query = Query::default();
    query.switch("undo", args.undo);
    follow(ctl, &query.on(&format!("/peers/{}/drain", percent::encode(id.to_string().as_bytes()))))
}

pub fn rebalance(ctl: &mut Ctl<'_>, args: &commands::Rebalance) -> Outcome {
    let mut query = Query::default();
    query.switch("dry-run", args.dry_run);
    follow(ctl, &query.on("/rebalance"))
}

/// Makes the call of `peers rm`. Its progress, and what is lost, go to standard error: the command has no
/// output.
pub fn remove(client: &Client, path: &str) -> Outcome {
    let mut answer = client.open(&Method::DELETE, path)?;
    let mut last = String::new();
    while let Some(line) = answer.next_line()? {
        // Other servers do not report progress, and may send anything.
        let Ok(progress) = serde_json::from_slice::<MoveProgress>(&line) else { continue };
        if !progress.message.is_empty() && progress.message != last {
            write!(std::io::stderr(), "{}", text(&progress))?;
            last = progress.message;
        }
    }
    Ok(())
}

fn follow(ctl: &mut Ctl<'_>, path: &str) -> Outcome {
    let mut answer = ctl.client.open(&Method::POST, path)?;
    let mut last = String::new();
    while let Some(line) = answer.next_line()? {
        let odd = |e| Failure::Transport(format!("unexpected answer to POST {path}: {e}"));
        match ctl.out.encoding {
            Encoding::Json => ctl.out.json(&serde_json::from_slice(&line).map_err(odd)?)?,
            Encoding::Text => {
                let progress: MoveProgress = serde_json::from_slice(&line).map_err(odd)?;
                let words = text(&progress);
                if words != last {
                    ctl.out.text(&words)?;
                    last = words;
                }
            }
        }
        ctl.out.flush()?;
    }
    Ok(())
}

fn text(progress: &MoveProgress) -> String {
    let mut words = String::new();
    for share in &progress.peers {
        let (name, peer) = (plain(&share.peername), plain(&share.peer));
        let (before, after) = (share.before, share.after);
        words.push_str(&format!("{peer} | {name}: {before} copies -> {after}\n"));
    }
    words.push_str(&format!("{}\n", plain(&answered(&progress.message))));
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_cluster::PeerShare;

    #[test]
    fn the_last_line_of_a_rebalance_tells_the_shares() {
        let share = PeerShare { peer: "12D3x".into(), peername: "attic\n".into(), before: 9, after: 3 };
        let progress =
            MoveProgress { message: "6 pins would move".into(), peers: vec![share], ..Default::default() };
        let words = text(&progress);
        assert!(words.starts_with("12D3x | attic"), "{words}");
        assert!(words.ends_with(": 9 copies -> 3\n6 pins would move\n"), "{words}");
        assert_eq!(words.lines().count(), 2, "what a peer calls itself breaks no line");
    }
}

//! `pin ls --unfetched` and `pin rm --unfetched`.

use super::ctl::Ctl;
use super::{commands, text};
use hyper::Method;
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::older_boards;
use pinfold_cluster::UnfetchedRemoval;
use std::io::{self, Write as _};

const ROUTE: &str = "/pins/unfetched";
const WHY_KEPT: &str =
    "a pin stays if a board may have had any of it, if it replaces another or follows a name, \
                        or if its first search is not over";

pub fn list(ctl: &mut Ctl<'_>, args: &commands::PinLs) -> Outcome {
    check(ctl, args.what.as_deref())?;
    ctl.each(&Method::GET, ROUTE, text::pin)
}

pub fn remove(ctl: &mut Ctl<'_>, args: &commands::PinRm) -> Outcome {
    check(ctl, args.what.as_deref())?;
    let mut answer = ctl.client.open(&Method::DELETE, ROUTE)?;
    let odd = |error| Failure::Transport(format!("unexpected answer to DELETE {ROUTE}: {error}"));
    while let Some(line) = answer.next_line()? {
        match serde_json::from_slice(&line).map_err(odd)? {
            UnfetchedRemoval::Removed(pin) => {
                ctl.item(&*pin, &serde_json::json!(pin), text::pin)?;
                ctl.out.flush()?;
            }
            // Standard output stays a list that `pin import` reads.
            UnfetchedRemoval::Sum { removed, kept } => {
                let rest = (kept > 0).then(|| format!("; kept {}: {WHY_KEPT}", counted(kept, "failed pin")));
                writeln!(io::stderr(), "removed {}{}", counted(removed, "pin"), rest.unwrap_or_default())?;
            }
        }
    }
    Ok(())
}

fn check(ctl: &Ctl<'_>, cid: Option<&str>) -> Outcome {
    if cid.is_some() {
        return Err(Failure::argument(
            "parsing flags",
            "--unfetched stands for all such pins: leave out the CID, or the flag",
        ));
    }
    older_boards::require(ctl.client, older_boards::UNFETCHED)
}

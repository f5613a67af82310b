//! `leftovers`: content that a board has from a former cluster.

use super::commands;
use super::ctl::Ctl;
use super::pinning::parse_cid;
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::humanize::bytes;
use pinfold_base::log::plain;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::Query;
use pinfold_cluster::{BoardLeftovers, Leftover};

pub fn run(ctl: &mut Ctl<'_>, args: &commands::Leftovers) -> Outcome {
    let mut query = Query::default();
    match (&args.forget, args.empty) {
        (None, false) => return list(ctl),
        (Some(_), true) => return Err(Failure::Usage("--forget and --empty cannot be combined".into())),
        (Some(cid), false) => query.add("cid", &parse_cid(cid)?.to_string()),
        (None, true) => {}
    }
    ctl.client.call(&Method::DELETE, &query.on("/leftovers")).map(drop)
}

fn list(ctl: &mut Ctl<'_>) -> Outcome {
    let (boards, value) = ctl.client.ask::<Vec<BoardLeftovers>>(&Method::GET, "/leftovers")?;
    let mut text = String::new();
    for board in &boards {
        text += &format!("{}:\n", plain(&board.peername));
        text.extend(board.pins.iter().map(line));
        if let more @ 1.. = board.count.saturating_sub(board.pins.len() as u64) {
            text += &format!("  and {more} more\n");
        }
    }
    text += &here(if boards.is_empty() {
        "No board in reach has leftovers.\n"
    } else {
        "\n`pinfold get CID` saves one, `pinfold pin add CID` keeps it, and `pinfold leftovers --empty` deletes the rest.\n"
    });
    ctl.print(&value, &text)
}

fn line(pin: &Leftover) -> String {
    let cid = if pin.cid.is_empty() { "(may be private: run this command on a board)" } else { &pin.cid };
    let line = format!("  {}  {:>7}  {}", plain(cid), pin.size.map_or("?".into(), bytes), plain(&pin.name));
    format!("{}\n", line.trim_end())
}

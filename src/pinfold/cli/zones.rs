//! `peers zone`, `peers vote` and `peers limit`.

use super::ctl::Ctl;
use super::{commands, local_time};
use hyper::Method;
use pinfold_base::clock::Timestamp;
use pinfold_base::humanize;
use pinfold_base::input::value::unambiguous_size;
use pinfold_base::log::plain;
use pinfold_base::types::ZoneLimit;
use pinfold_client::failure::{Failure, Outcome};
use serde_json::{json, Value};
use std::io::Write as _;

const LIMIT: &str = "/zones/limit";

pub(super) fn zone(ctl: &mut Ctl<'_>, words: &[String]) -> Outcome {
    let [board, zone] = words else { return Err(Failure::Usage("name a board and a zone".into())) };
    place(ctl, board, &json!({ "zone": zone }), &format!("is in the zone {}", plain(zone)))
}

pub(super) fn vote(ctl: &mut Ctl<'_>, words: &[String]) -> Outcome {
    match words {
        [board, word] if word == "on" => {
            place(ctl, board, &json!({ "vote": true }), "gets a vote once it has caught up")
        }
        [board, word] if word == "off" => place(
            ctl,
            board,
            &json!({ "vote": false }),
            "gives up its vote once the others can do without it",
        ),
        _ => Err(Failure::Usage("name a board, and `on` or `off`".into())),
    }
}

fn place(ctl: &mut Ctl<'_>, board: &str, change: &Value, result: &str) -> Outcome {
    let path = format!("/peers/{}/zone", ctl.board(board)?);
    let answer = ctl.client.call_with(&Method::POST, &path, change)?.unwrap_or_default();
    if let Some(warning) = answer["warning"].as_str() {
        writeln!(std::io::stderr(), "{}", plain(warning))?;
    }
    ctl.print(&answer, &format!("{} {result}\n", plain(board)))
}

pub(super) fn limit(ctl: &mut Ctl<'_>, args: &commands::PeersLimit) -> Outcome {
    let offset = local_time::offset(Timestamp::now().secs) / 60;
    let new = match (args.rate.as_deref(), args.except.as_deref()) {
        (None, None) => None,
        (Some("off"), None) => Some(ZoneLimit::default()),
        (None | Some("off"), Some(_)) => return Err(Failure::Usage("--except needs a rate".into())),
        (Some(text), except) => {
            let no_hours = || Failure::Usage("write --except like 22:00-06:00".into());
            let except = except.map(|text| hours(text, offset).ok_or_else(no_hours)).transpose()?;
            Some(ZoneLimit { bytes_per_second: Some(rate(text)?), except })
        }
    };
    if let Some(new) = new {
        ctl.client.call_with(&Method::PUT, LIMIT, &json!(new))?;
    }
    let (limit, value) = ctl.client.ask(&Method::GET, LIMIT)?;
    ctl.print(&value, &text(limit, offset))
}

/// Bytes per second.
fn rate(text: &str) -> Outcome<u64> {
    let amount = text.strip_suffix("/s").unwrap_or(text);
    let bytes = match amount.to_lowercase().strip_suffix("bit").or(amount.strip_suffix("bps")) {
        Some(bits) => unambiguous_size(&format!("{bits}B")).ok().map(|bits| bits / 8),
        // `Mb` means bits to some and bytes to others.
        None => unambiguous_size(amount).ok().filter(|_| amount.ends_with('B')),
    };
    bytes.ok_or_else(|| Failure::Usage(format!("{text:?} is not a rate: write it like 2Mbit or 250kB")))
}

/// Minutes after midnight UTC, for a time zone that is `offset` minutes ahead.
fn hours(text: &str, offset: i64) -> Option<(u16, u16)> {
    let minute = |time| local_time::utc_minute(time, offset);
    let (from, until) = text.split_once(['-', '–'])?;
    minute(from).zip(minute(until))
}

fn text(limit: ZoneLimit, offset: i64) -> String {
    let Some(rate) = limit.bytes_per_second else { return "no limit between zones\n".into() };
    let time = |minute| local_time::time_of_day(minute, offset);
    let except = limit.except.map(|(from, until)| format!(", except from {} to {}", time(from), time(until)));
    format!("at most {} per second between zones{}\n", humanize::bytes(rate), except.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_and_hours_are_read_as_people_write_them() {
        for text in ["2Mbit", "2 Mbit/s", "2mbps", "250kB", "0.25MB/s"] {
            assert_eq!(rate(text), Ok(250_000), "{text}");
        }
        assert!(["2", "2M", "2Mb", "fast"].iter().all(|text| rate(text).is_err()));
        assert_eq!(
            ["22-6", "0:30 – 24:00", "22", "25-6", "1:60-2"].map(|text| hours(text, 60)),
            [Some((1_260, 300)), Some((1_410, 1_380)), None, None, None]
        );
        assert!(text(ZoneLimit { bytes_per_second: Some(1), except: hours("22-6", -480) }, -480)
            .ends_with("from 22:00 to 06:00\n"));
    }
}

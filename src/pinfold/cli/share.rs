//! `share`: links that show something to whoever has them, until they end or are taken back.

use super::client::{Client, Query};
use super::commands;
use super::ctl::Ctl;
use super::failure::{Failure, Outcome};
use super::output::Encoding;
use super::text::plain;
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::types::Link;
use std::io::Write;

/// Runs `share`.
pub fn run(ctl: &mut Ctl<'_>, args: &commands::Share) -> Outcome {
    let words: Vec<&str> = args.what.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["ls"] => {
            let client = ctl.client;
            ctl.list::<Link>("/links", |link| {
                let (until, address) = (link.until.plain(), url(client, link));
                format!("{} | {} until {until}\n  > {}\n", plain(&link.id), shown(link), plain(&address))
            })
        }
        ["rm", id] => ctl.client.call(&Method::DELETE, &format!("/links/{}", plain(id))).map(drop),
        ["rm"] => Err(Failure::Usage("`share rm` needs the ID of a link; `share ls` lists them".into())),
        [word] => give(ctl, args, word),
        _ => Err(Failure::Usage("`share` takes a name or CID, `ls`, or `rm` and an ID".into())),
    }
}

/// From another machine, the address that reached the board is one that works there.
fn url(client: &Client, link: &Link) -> String {
    link.url.clone().filter(|_| client.is_this_machine()).unwrap_or_else(|| client.address(&link.path))
}

fn shown(link: &Link) -> String {
    let of = if link.name.is_empty() { &link.cid } else { &link.name };
    match link.inside.as_str() {
        "" => plain(of).into_owned(),
        inside => format!("{}/{}", plain(of), plain(inside)),
    }
}

fn give(ctl: &mut Ctl<'_>, args: &commands::Share, word: &str) -> Outcome {
    let mut query = Query::default();
    if args.follow || ctl.file(word).is_some() {
        query.add("file", word);
        query.switch("follow", args.follow);
    } else {
        let path = ctl.content(word)?;
        query.add("path", &path);
        // What was found by its name is shown under it.
        query.option("name", word.split('/').next().filter(|_| path != word));
    }
    query.option("for", args.life.as_deref());
    let (link, value) = ctl.client.ask::<Link>(&Method::POST, &query.on("/links"))?;
    if ctl.out.encoding == Encoding::Json {
        return ctl.out.json(&value);
    }
    ctl.out.text(&format!("{}\n", plain(&url(ctl.client, &link))))?;
    ctl.out.flush()?;
    let closed = match link.url.is_none() && ctl.client.is_this_machine() {
        true => here(" So far it works only on this machine: run `pinfold open`, then `share ls` shows its address for others."),
        false => String::new(),
    };
    writeln!(
        std::io::stderr(),
        "Anyone with this link can see {} until {}; `share rm {}` revokes it.{closed}",
        shown(&link),
        link.until.plain(),
        plain(&link.id)
    )?;
    Ok(())
}

//! `share`: links that give anyone access to a file or folder, until they expire or are revoked.

use super::ctl::Ctl;
use super::secrets::new_password;
use super::users::author;
use super::{commands, local_time};
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::humanize;
use pinfold_base::input::value::{self, ParsedDate};
use pinfold_base::log::plain;
use pinfold_base::types::LinkInfo;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_client::{Client, Query};
use serde_json::{json, Value};
use std::io::Write;

pub fn run(ctl: &mut Ctl<'_>, args: &commands::Share) -> Outcome {
    let words: Vec<&str> = args.what.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["ls"] => {
            let client = ctl.client;
            let time = if ctl.out.is_terminal() { local_time::with_zone } else { Timestamp::plain };
            ctl.list::<LinkInfo>("/links", |link| {
                let (until, address) = (time(link.until), url(client, link));
                let upload = link
                    .upload
                    .map(|left| format!(" | for uploads, {} left", humanize::bytes(left)))
                    .unwrap_or_default();
                let (password, by) =
                    (if link.password { " | password" } else { "" }, author(link.by.as_deref()));
                if link.path.is_empty() {
                    return format!(
                        "{} | something private until {until}{upload}{password}{by}\n",
                        plain(&link.id)
                    );
                }
                format!(
                    "{} | {} until {until}{upload}{password}{by}\n  > {}\n",
                    plain(&link.id),
                    shown(link),
                    plain(&address)
                )
            })
        }
        ["rm", id] => ctl.client.call(&Method::DELETE, &format!("/links/{}", plain(id))).map(drop),
        ["rm"] => Err(Failure::Usage("`share rm` needs the ID of a link; `share ls` lists them".into())),
        [word] => give(ctl, args, word),
        _ => Err(Failure::Usage("`share` takes a name or CID, `ls`, or `rm` and an ID".into())),
    }
}

/// A link's URL. On another machine it uses the address that reached the board, which is known to work from
/// there.
fn url(client: &Client, link: &LinkInfo) -> String {
    link.url.clone().filter(|_| client.is_this_machine()).unwrap_or_else(|| client.address(&link.path))
}

fn shown(link: &LinkInfo) -> String {
    let of = if link.name.is_empty() { &link.cid } else { &link.name };
    match link.inside.as_str() {
        "" => plain(of).into_owned(),
        inside => format!("{}/{}", plain(of), plain(inside)),
    }
}

impl commands::Share {
    /// Whether it has options that only a JSON request can carry.
    pub(crate) fn is_restricted(&self) -> bool {
        self.until.is_some() || self.password || self.password_stdin || self.upload.is_some()
    }
}

fn create(ctl: &Ctl<'_>, args: &commands::Share, word: &str) -> Outcome<Value> {
    let mut fields = Vec::from_iter(args.life.clone().map(|life| ("for", life)));
    if args.follow || args.upload.is_some() || ctl.file(word).is_some() {
        fields.push(("file", word.to_owned()));
    } else {
        let path = ctl.content(word)?;
        // Content that was found by name is shared under that name.
        fields.extend(word.split('/').next().filter(|_| path != word).map(|name| ("name", name.to_owned())));
        fields.push(("path", path.into_owned()));
    }
    if !args.is_restricted() {
        let mut query = Query::default();
        fields.iter().for_each(|(key, value)| query.add(key, value));
        query.switch("follow", args.follow);
        return Ok(ctl.client.call(&Method::POST, &query.on("/links"))?.unwrap_or_default());
    }
    let mut body = Value::from_iter(fields);
    body["follow"] = json!(args.follow);
    if let Some(text) = &args.until {
        let odd = || {
            Failure::argument("parsing --until", "write it like 2027-08-01, or \"2027-08-01 18:30\" (UTC)")
        };
        body["until"] = json!(match value::date(text).ok_or_else(odd)? {
            ParsedDate::Day(day) => local_time::end_of_day(day),
            ParsedDate::Moment(moment) => moment,
        });
    }
    if let Some(size) = &args.upload {
        body["upload"] =
            json!(value::unambiguous_size(size).map_err(|why| Failure::argument("parsing --upload", why))?);
    }
    if args.password || args.password_stdin {
        body["password"] = json!(new_password(args.password_stdin)?);
    }
    Ok(ctl.client.call_with(&Method::POST, "/links", &body)?.unwrap_or_default())
}

fn give(ctl: &mut Ctl<'_>, args: &commands::Share, word: &str) -> Outcome {
    let value = create(ctl, args, word)?;
    let link: LinkInfo = serde_json::from_value(value.clone())
        .map_err(|e| Failure::Transport(format!("unexpected answer to POST /links: {e}")))?;
    if ctl.out.encoding == Encoding::Json {
        return ctl.out.json(&value);
    }
    ctl.out.text(&format!("{}\n", plain(&url(ctl.client, &link))))?;
    ctl.out.flush()?;
    let closed = match link.url.is_none() && ctl.client.is_this_machine() {
        true => here(" So far it works only on this machine: run `pinfold open`, then `share ls` shows its address for others."),
        false => String::new(),
    };
    let password = if link.password { " and its password" } else { "" };
    let can = link
        .upload
        .map_or_else(|| "see".to_owned(), |left| format!("add up to {} to", humanize::bytes(left)));
    writeln!(
        std::io::stderr(),
        "Anyone with this link{password} can {can} {} until {}; `share rm {}` revokes it.{closed}",
        shown(&link),
        local_time::with_zone(link.until),
        plain(&link.id)
    )?;
    Ok(())
}

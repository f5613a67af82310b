//! `versions`: lists, restores and deletes the versions of a name.

use super::commands;
use super::ctl::Ctl;
use hyper::Method;
use pinfold_base::humanize;
use pinfold_base::input::{percent, raw};
use pinfold_base::log::plain;
use pinfold_base::types::ContentVersion;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::Query;

pub fn run(ctl: &mut Ctl<'_>, args: &commands::Versions) -> Outcome {
    let parts: Vec<String> = args.name.split('/').map(|part| percent::encode(&raw::bytes(part))).collect();
    let path = format!("/versions/{}", parts.join("/"));
    let (method, cid) = match (&args.back_to, &args.forget) {
        (Some(_), Some(_)) => return Err(Failure::Usage("--back-to and --forget cannot be combined".into())),
        (Some(cid), None) => (Method::POST, cid),
        (None, Some(cid)) => (Method::DELETE, cid),
        (None, None) => return ctl.list::<ContentVersion>(&path, line),
    };
    let mut query = Query::default();
    query.add("cid", cid);
    ctl.client.call(&method, &query.on(&path)).map(drop)
}

/// Creation time, size, actual and wanted copies, CID, and whether this is the current version.
fn line(one: &ContentVersion) -> String {
    let size = one.size.map_or_else(|| "?".to_owned(), humanize::bytes);
    let state = one
        .replaced
        .map_or_else(|| "has the name".to_owned(), |replaced| format!("had it until {}", replaced.plain()));
    let (created, cid) = (one.created.plain(), plain(&one.cid));
    format!("{created}  {size:>8}  {}/{}  {cid}  {state}\n", one.copies, one.wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::clock::Timestamp;

    #[test]
    fn a_line_says_which_one_has_the_name() {
        let at = Timestamp::from_secs(1_700_000_000);
        let (cid, size) = ("bafkqaaa".to_owned(), Some(1_234_567));
        let present = ContentVersion { cid, created: at, replaced: None, size, copies: 1, wanted: 2 };
        assert_eq!(line(&present), "2023-11-14 22:13:20    1.2 MB  1/2  bafkqaaa  has the name\n");
        let older = ContentVersion { replaced: Some(at), size: None, ..present };
        assert!(line(&older).ends_with("?  1/2  bafkqaaa  had it until 2023-11-14 22:13:20\n"));
    }
}

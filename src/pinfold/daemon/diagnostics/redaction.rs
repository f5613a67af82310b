//! Takes secrets and private names out of messages. It relies on messages putting what users have named in
//! double quotes.

use pinfold_base::input::login::fold;
use pinfold_cluster::accounts::authority::is_nearby;
use pinfold_state::Member;
use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};

const HIDDEN: &str = "…";
/// A run of this many letters and digits is a CID, a key or a token. Cluster and Raft ids are shorter.
const OPAQUE: usize = 20;

pub(super) struct Redactor {
    /// The folded words of the names of users, tokens and zones.
    names: HashSet<String>,
    /// Names by peer id.
    boards: HashMap<String, String>,
}

fn runs(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|run| !run.is_empty())
}

impl Redactor {
    pub(super) fn new<'n>(names: impl Iterator<Item = &'n String>, members: &[Member]) -> Redactor {
        Redactor {
            names: names.flat_map(|name| runs(name)).map(fold).collect(),
            boards: members.iter().map(|member| (member.peer_id.to_string(), member.name.clone())).collect(),
        }
    }

    pub(super) fn line(&self, line: &str) -> String {
        // From the first quote to the last, because a name may contain quotes itself.
        let unquoted = match line.split_once('"') {
            Some((before, rest)) => {
                format!("{before}\"{HIDDEN}\"{}", rest.rsplit_once('"').map_or("", |(_, after)| after))
            }
            None => line.to_owned(),
        };
        let redact = |piece: &str| {
            let word = piece.trim_matches(|c: char| c.is_whitespace() || "(),.:;`'".contains(c));
            match self.boards.get(word) {
                Some(name) if !self.is_private(name) => piece.replace(word, name),
                _ if self.is_private(word) => piece.replace(word, HIDDEN),
                _ => piece.to_owned(),
            }
        };
        unquoted.split_inclusive(char::is_whitespace).map(redact).collect()
    }

    fn is_private(&self, word: &str) -> bool {
        let host =
            word.strip_prefix("/ip4/").or(word.strip_prefix("/ip6/")).and_then(|rest| rest.split('/').next());
        let ip = host.unwrap_or(word).parse::<IpAddr>().or(word.parse::<SocketAddr>().map(|at| at.ip()));
        if let Ok(ip) = ip {
            return !(ip.is_unspecified() || ip.is_loopback() || ip.is_ipv4() && is_nearby(ip));
        }
        let is_host_or_file =
            word.rsplit_once('.').is_some_and(|(_, end)| end.starts_with(char::is_alphabetic));
        let is_setting = word == "service.json"
            || ["cluster.", "api.restapi.", "consensus.", "ipfs_connector.", "notifications."]
                .iter()
                .any(|section| word.starts_with(section));
        word.contains(['/', '@'])
            || is_host_or_file && !is_setting
            || runs(word).any(|run| run.len() >= OPAQUE || self.names.contains(&fold(run)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_secrets_go_and_the_rest_stays() {
        let redactor = Redactor::new(["Ann".to_owned()].iter(), &[]);
        for (line, left) in [
            (r#"cannot move "my "best" plan" to "x": it is locked"#, r#"cannot move "…": it is locked"#),
            (r#"cut off "my pl"#, r#"cut off "…""#),
            ("ann's password cannot be read", "… password cannot be read"),
            ("QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o: attempt 2 failed", "…: attempt 2 failed"),
            ("https://ntfy.sh/topic, bob@example.org and home.example.org:9096", "…, … and …"),
            ("/ip4/203.0.113.9/tcp/9096 (203.0.113.9:1) or 2001:db8::1", "… (…) or …"),
        ] {
            assert_eq!(redactor.line(line), left);
        }
        let harmless =
            "2026-12-29T10:00:00.123Z\tWARN\t10.0.0.2:9096 runs 0.17.0; set cluster.secret in service.json";
        assert_eq!(redactor.line(harmless), harmless);
    }
}

//! Random callers make random calls to all APIs while permissions change. A model of the rules decides what
//! each caller may see and change.

use crate::support;

use serde_json::{json, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use support::cluster::{Cluster, Peer};
use support::dice::Dice;
use support::http::send;
use support::logins::{opened, Login};

/// The default for `$PINFOLD_STEPS`.
const STEPS: usize = 60;
const USERS: [&str; 4] = ["ann", "bob", "kim", "max"];
const ROLES: [&str; 4] = ["admin", "member", "guest", "read-only"];
const COMMON: [&str; 3] = ["one", "two", "three"];
const RIGHTS: [&str; 3] = ["none", "read", "write"];
const READ: usize = 1;
const WRITE: usize = 2;

struct Caller {
    login: Login,
    user: Option<&'static str>,
    role: &'static str,
    /// The folder that a token is restricted to.
    scope: Option<String>,
    /// The names, CIDs and contents that this caller has ever been allowed to see.
    known: BTreeSet<String>,
}

#[derive(Clone)]
struct File {
    folder: String,
    name: String,
    content: String,
    cid: String,
}

#[derive(Default)]
struct Permissions {
    owner: Option<&'static str>,
    users: BTreeMap<&'static str, usize>,
    others: usize,
}

struct AccessModel<'c> {
    peer: &'c Peer,
    dice: Dice,
    /// Keyed by top-level folder.
    permissions: BTreeMap<&'static str, Permissions>,
    folders: Vec<String>,
    files: Vec<File>,
    /// Every name, CID and content that has ever existed.
    secrets: BTreeSet<String>,
}

impl Caller {
    fn is_limited(&self) -> bool {
        self.scope.is_some() || ["member", "guest"].contains(&self.role)
    }
}

impl File {
    fn path(&self) -> String {
        format!("{}/{}", self.folder, self.name)
    }

    fn secrets(&self) -> [String; 3] {
        [&self.name, &self.content, &self.cid].map(String::clone)
    }
}

impl<'c> AccessModel<'c> {
    fn new(cluster: &'c Cluster, dice: Dice) -> (AccessModel<'c>, Vec<Caller>) {
        let peer = &cluster.peers[0];
        let (permissions, folders, files, secrets) = Default::default();
        let mut world = AccessModel { peer, dice, permissions, folders, files, secrets };
        let mut callers = Vec::new();
        let mut roles = ROLES;
        world.dice.shuffle(&mut roles);
        for (user, role) in USERS.into_iter().zip(roles) {
            let login = peer.add_user(user, &["--role", role]);
            callers.push(Caller { login, user: Some(user), role, scope: None, known: BTreeSet::new() });
            world.permissions.insert(user, Permissions { owner: Some(user), ..Permissions::default() });
        }
        for top in COMMON {
            peer.does(&["mkdir", top]);
            world.permissions.insert(top, Permissions { others: WRITE, ..Permissions::default() });
        }
        // The files of an uploaded folder share one pin.
        for top in USERS.into_iter().chain(COMMON) {
            let made = [world.word(), world.word(), world.word(), world.word()];
            let local = cluster.local(&format!("{top}/sub"), &[(&made[0], &made[1]), (&made[2], &made[3])]);
            peer.does(&["add", &local, "--into", top]);
            world.folders.extend([top.to_owned(), format!("{top}/sub")]);
            for pair in made.chunks(2) {
                world.created(format!("{top}/sub"), pair[0].clone(), pair[1].clone());
            }
        }
        for n in 0..4 {
            let (user, role) = (USERS[n], roles[n]);
            let top = if world.dice.one_in(2) { user } else { *world.dice.pick(&COMMON) };
            let scope = (n > 0).then(|| if n == 1 { top.to_owned() } else { format!("{top}/sub") });
            let name = format!("token{n}");
            let mut words = vec![&name[..], "--user", user];
            words.extend(
                scope
                    .iter()
                    .flat_map(|folder| ["--folder", folder])
                    .chain((n == 3).then_some("--append-only")),
            );
            callers.push(Caller {
                login: Login::named(peer, &words),
                user: Some(user),
                role,
                scope,
                known: BTreeSet::new(),
            });
        }
        let login = Login::named(peer, &["script"]);
        callers.push(Caller { login, user: None, role: "admin", scope: None, known: BTreeSet::new() });
        (world, callers)
    }

    fn word(&mut self) -> String {
        format!("w{:016x}", self.dice.number())
    }

    fn created(&mut self, folder: String, name: String, content: String) {
        let cid = self.peer.json("GET", &format!("/files/{folder}/{name}?format=stat"))["cid"]
            .as_str()
            .expect("a CID")
            .to_owned();
        let file = File { folder, name, content, cid };
        self.secrets.extend(file.secrets());
        self.files.push(file);
    }

    fn right(&self, caller: &Caller, folder: &str) -> usize {
        let permissions = &self.permissions[folder.split('/').next().expect("a name")];
        let granted = match caller.user {
            _ if caller
                .scope
                .as_ref()
                .is_some_and(|scope| !format!("{folder}/").starts_with(&format!("{scope}/"))) =>
            {
                0
            }
            Some(user) if permissions.owner == Some(user) => WRITE,
            user => user.and_then(|user| permissions.users.get(user)).copied().unwrap_or(permissions.others),
        };
        granted.min(if ["admin", "member"].contains(&caller.role) { WRITE } else { READ })
    }

    fn change_permissions(&mut self) {
        let top = *self.dice.pick(&[&USERS[..], &COMMON].concat());
        let users = BTreeMap::from([(*self.dice.pick(&USERS), self.dice.below(3))]);
        let others = if self.dice.one_in(2) { 0 } else { self.dice.below(3) };
        let named: BTreeMap<_, _> = users.iter().map(|(user, right)| (user, RIGHTS[*right])).collect();
        let patch = json!({ "access": { "users": named, "others": RIGHTS[others] } });
        Login::default().json(self.peer, &format!("PATCH /files/{top}"), &patch.to_string());
        self.permissions.entry(top).and_modify(|known| (known.users, known.others) = (users, others));
    }

    /// Makes a call and asserts that the response leaks nothing to the caller. Returns whether it succeeded,
    /// and the response text.
    fn call(&self, caller: &Caller, api: SocketAddr, request: &str, body: &str) -> (bool, String) {
        let (method, path) = request.split_once(' ').expect("a method");
        let login =
            if method == "PROPFIND" { caller.login.clone().with("Depth", "1") } else { caller.login.clone() };
        let answer = send(api, method, path, &login.0, Some(body.as_bytes())).expect("an answer");
        let text = format!("{}{:?}", answer.text(), answer.headers);
        let is_leaked = |secret: &&String| {
            text.contains(*secret) && !request.contains(*secret) && !body.contains(*secret)
        };
        let leaked = self.secrets.difference(&caller.known).find(is_leaked);
        assert_eq!(
            leaked, None,
            "{} {:?} in {:?}: {request}: {text}",
            caller.role, caller.user, caller.scope
        );
        (answer.status < 300, text)
    }

    fn browse(&mut self, caller: &Caller) {
        let (folder, file) = (self.dice.pick(&self.folders).clone(), self.dice.pick(&self.files).path());
        let peer = self.peer;
        for path in [
            "files/?search=w",
            "files/?format=tar",
            "names?search=w",
            "removed",
            "links",
            "pins",
            "allocations",
            "allocations?tree=true",
            "backup",
            &format!("files/{folder}"),
            &format!("versions/{file}"),
            &format!("names/{file}"),
        ] {
            self.call(caller, peer.rest(), &format!("GET /{path}"), "");
        }
        self.call(caller, peer.rest(), &format!("PROPFIND /dav/{folder}"), "");
        self.call(caller, peer.pinning(), "GET /pins?limit=1000", "");
        for call in [
            "pin/ls?names=true",
            &format!("files/ls?long=true&arg=/{folder}"),
            &format!("files/stat?arg=/{file}"),
        ] {
            self.call(caller, peer.proxy(), &format!("POST /api/v0/{call}"), "");
        }
        // The pin of an uploaded folder would give access to all its files.
        let (_, pins) = self.call(caller, peer.rest(), "GET /allocations", "");
        for pin in pins
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .filter(|pin| pin["name"] == "")
        {
            self.call(caller, peer.rest(), &format!("GET /ipfs/{}", pin["cid"].as_str().expect("a CID")), "");
        }
    }

    fn read(&mut self, caller: &Caller) {
        let (file, peer) = (self.dice.pick(&self.files).clone(), self.peer);
        let (path, cid, may) = (file.path(), &file.cid, self.right(caller, &file.folder) >= READ);
        let gets = |api, request: String| self.call(caller, api, &request, "").1.contains(&file.content);
        assert_eq!(
            [gets(peer.rest(), format!("GET /files/{path}")), gets(peer.rest(), format!("GET /dav/{path}"))],
            [may; 2],
            "{path}"
        );
        assert_eq!(
            gets(peer.proxy(), format!("POST /api/v0/files/read?arg=/{path}")),
            may && !caller.is_limited(),
            "{path}"
        );
        let by_cid = [
            gets(peer.rest(), format!("GET /ipfs/{cid}")),
            gets(peer.gateway(), format!("GET /ipfs/{cid}")),
            gets(peer.proxy(), format!("POST /api/v0/cat?arg={cid}")),
        ];
        if may || caller.is_limited() {
            assert_eq!(by_cid, [!caller.is_limited(); 3], "{path}");
        }
        if caller.is_limited() || caller.role != "admin" || !caller.known.contains(cid) {
            for (api, request, body) in [
                (peer.rest(), format!("POST /pins/{cid}"), String::new()),
                (peer.rest(), format!("DELETE /pins/{cid}"), String::new()),
                (peer.rest(), format!("POST /public/{cid}"), String::new()),
                (peer.rest(), format!("POST /links?path={cid}"), String::new()),
                (peer.pinning(), "POST /pins".into(), json!({ "cid": cid }).to_string()),
                (peer.proxy(), format!("POST /api/v0/pin/add?arg={cid}"), String::new()),
                (peer.proxy(), format!("POST /api/v0/files/cp?arg=/ipfs/{cid}&arg=/stolen"), String::new()),
            ] {
                assert!(!self.call(caller, api, &request, &body).0, "{request}");
            }
        }
    }

    fn write(&mut self, caller: &Caller) {
        let (at, to) = (self.dice.below(self.files.len()), self.dice.pick(&self.folders).clone());
        let (file, name, content, peer) = (self.files[at].clone(), self.word(), self.word(), self.peer);
        let (from, target) = (file.path(), format!("{to}/{name}"));
        let (source, destination) = (self.right(caller, &file.folder), self.right(caller, &to));
        let (verb, by_proxy) =
            (*self.dice.pick(&["put", "add", "move", "copy", "remove"]), self.dice.one_in(4));
        let (request, body, mut may) = match verb {
            "put" | "add" => (format!("PUT /dav/{target}"), content.clone(), destination == WRITE),
            "remove" if self.files.len() < 10 => return,
            "remove" => (format!("DELETE /files/{from}"), String::new(), source == WRITE),
            _ => (
                format!("POST /files/{target}"),
                json!({ verb: from }).to_string(),
                destination == WRITE && source >= if verb == "move" { WRITE } else { READ },
            ),
        };
        let call = [("move", "mv"), ("copy", "cp"), ("remove", "rm")]
            .into_iter()
            .find(|(known, _)| by_proxy && *known == verb);
        let is_done = if let Some((_, call)) = call {
            may &= !caller.is_limited();
            let second = if verb == "remove" { String::new() } else { format!("&arg=/{target}") };
            self.call(caller, peer.proxy(), &format!("POST /api/v0/files/{call}?arg=/{from}{second}"), "").0
        } else if verb == "add" {
            caller.login.add(peer, &format!("into={to}"), &name, &content).0 == 200
        } else {
            self.call(caller, peer.rest(), &request, &body).0
        };
        assert_eq!(
            is_done, may,
            "{} {:?} in {:?}: {verb} {from} {target}",
            caller.role, caller.user, caller.scope
        );
        if is_done && ["move", "remove"].contains(&verb) {
            self.files.swap_remove(at);
        }
        if is_done && verb != "remove" {
            self.created(to, name, if ["put", "add"].contains(&verb) { content } else { file.content });
        }

        let all = peer.json("GET", "/files/?search=w");
        let files =
            all["entries"].as_array().expect("entries").iter().filter(|entry| entry["kind"] == "file");
        let found: BTreeSet<String> =
            files.map(|entry| format!("{} {}", entry["name"], entry["cid"]).replace('"', "")).collect();
        assert_eq!(found, self.files.iter().map(|file| format!("{} {}", file.path(), file.cid)).collect());
    }
}

#[test]
fn nobody_learns_or_changes_what_the_rules_deny() {
    let cluster = opened();
    let (mut world, mut callers) = AccessModel::new(&cluster, Dice::new("access::model"));
    let mut ever: Vec<File> = Vec::new();
    let steps =
        std::env::var("PINFOLD_STEPS").map_or(STEPS, |text| text.parse().expect("PINFOLD_STEPS is a number"));
    for _ in 0..steps {
        ever.extend(
            world
                .files
                .iter()
                .filter(|file| ever.iter().all(|known| known.name != file.name))
                .cloned()
                .collect::<Vec<_>>(),
        );
        // A folder's permissions also apply to files that were removed from it or moved out of it.
        for caller in &mut callers {
            let seen: Vec<&File> =
                ever.iter().filter(|file| world.right(caller, &file.folder) >= READ).collect();
            caller.known.extend(seen.into_iter().flat_map(File::secrets));
        }
        let caller = world.dice.pick(&callers);
        match world.dice.below(20) {
            0 => world.change_permissions(),
            1..=4 => world.browse(caller),
            5..=9 => world.read(caller),
            _ => world.write(caller),
        }
    }
    assert!(ever.len() > steps / 20, "hardly any write was allowed");
}

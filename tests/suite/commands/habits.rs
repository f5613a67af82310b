//! Command-line conventions: errors on standard error, suggestions, local time, and tables on a terminal.

use crate::support::cluster::{ok, pinfold, run, under_test, Cluster};
use crate::support::{executable::executable, has};

#[test]
fn errors_have_one_style_and_keep_their_exit_codes() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let cid = peer.does(&["add", "-Q", &cluster.local("in", &[("f", "")])]);
    for (args, code, words) in [
        (&["cat", "in"][..], 1, "is a folder"),
        (&["cat", &cid], 1, "is a folder"),
        (&["rm", "nothing"], 2, "no file or folder"),
        (&["quota", "in", "1.000GB"], 1, "ambiguous"),
        (&["share", "in", "--upload", "1.000GB"], 1, "ambiguous"),
        (&["get", "--resum", "in"], 2, "did you mean --resume?"),
        (&["upload"], 3, "did you mean `pinfold add`?"),
        (&["user", "list"], 3, "did you mean `pinfold user ls`?"),
    ] {
        let output = peer.ctl(args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            error.starts_with("pinfold: ") && error.contains(words) && error.lines().count() == 1,
            "{error}"
        );
        assert_eq!((output.status.code(), output.stdout.len()), (Some(code), 0), "{args:?}");
    }
    assert_eq!(peer.report(&["rm", "nothing"]).1["code"], 404);
}

#[test]
fn help_begins_with_everyday_things() {
    assert!(ok(run(["--help"])).contains("FILES:\n   add "));
    let add = ok(run(["add", "--help"]));
    assert!(add.contains("EXAMPLES:\n   pinfold add ") && add.contains("\nOPTIONS:\n   --into "), "{add}");
}

#[test]
fn a_link_ends_with_the_day_where_its_author_is() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.put("f", "");
    let mut share = pinfold();
    share.env("TZ", "PST8PDT,M3.2.0,M11.1.0").args([
        "-c",
        peer.path(),
        "share",
        "--until",
        "2037-08-01",
        "f",
    ]);
    let output = share.output().expect("it starts");
    assert!(String::from_utf8_lossy(&output.stderr).contains("2037-08-01 23:59:59 UTC-07:00"), "{output:?}");
    assert_eq!(peer.json("GET", "/links")[0]["until"], "2037-08-02T06:59:59Z");
}

#[test]
fn a_terminal_gets_a_table_and_a_short_diagnosis() {
    if !has("script") {
        return;
    }
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.dav("MKCOL 2024", &[("X-OC-Mtime", "0")], "");
    let typed = |words: &str| {
        let line = format!("TZ=CET-1 '{}' -c '{}' {words}", executable().display(), peer.path());
        ok(under_test("script".as_ref()).args(["-qc", &line, "/dev/null"]).output().expect("it starts"))
    };
    assert_eq!(typed("ls /"), "   SIZE  MODIFIED          NAME\r\n    0 B  1970-01-01 01:00  2024/\r\n");
    assert_eq!(peer.does(&["ls", "/"]), "- - 2024/");
    assert_eq!(typed("doctor").matches("\nOK ").count(), 1);
    let leader = format!("led by {}", peer.config()["cluster"]["peername"].as_str().expect("a name"));
    assert!(typed("doctor --all").contains(&leader));
}

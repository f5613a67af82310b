//! A board's page in a real browser: escaping of names, adding and removing files and boards, and previews.

mod boards;
mod losses;

use crate::support;

use std::os::unix::process::CommandExt;
use std::process::Command;
use support::browser::Browser;
use support::cluster::{is_root, ok, Cluster, Peer, PATIENCE};
use support::wait_for;

/// A PNG of one red pixel.
const PICTURE: &str =
    "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAIAAACQd1PeAAAADElEQVR4nGP4z8AAAAMBAQDJ/pLvAAAAAElFTkSuQmCC";

#[test]
fn a_person_adds_finds_sees_and_removes_files() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(2);
    let peer = &cluster.peers[0];
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str, content: &[u8]| {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        std::fs::write(&path, content).expect("a file");
        path.to_str().expect("UTF-8").to_owned()
    };
    let hostile = "<img src=x onerror=\"document.title='owned'\">.txt";
    ok(peer.ctl(&["add", &file(hostile, b"<script>document.title='owned'</script>")]));
    file("holiday/2024/beach.txt", b"sand between the toes\n");
    ok(peer.ctl(&["add", "--metadata", "who=ann", folder.path().join("holiday").to_str().expect("UTF-8")]));

    browser.visit(&format!("{}/", peer.url()));
    browser.wait("document.getElementById('summary').textContent.includes('2 of 2 boards up')");
    browser.wait(&format!("document.body.innerText.includes({})", serde_json::json!(hostile)));

    let picture = data_encoding::BASE64.decode(PICTURE.as_bytes()).expect("a picture");
    browser.choose("#files", &file("ein Bild \u{1f33b} 100%.png", &picture));
    browser.click("ein Bild \u{1f33b} 100%.png");
    browser.wait("document.querySelector('#shown img')?.naturalWidth === 1");
    browser.click("Close");

    browser.click("holiday");
    browser.click("2024");
    browser.click("beach.txt");
    browser.wait("document.querySelector('#shown pre')?.textContent === 'sand between the toes\\n'");
    browser.click("Close");
    browser.click("Files");
    browser.click(hostile);
    browser.wait("document.querySelector('#shown pre')?.textContent.startsWith('<script>')");
    browser.click("Close");
    assert_eq!(browser.run("return document.title"), "pinfold", "nothing of it has run");

    // The picture's preview is uploaded after the picture itself.
    browser.wait("!document.querySelector('#uploads li')");
    let before = peer.pinned_cids();
    browser.run("document.getElementById('search').value = 'HOLI'; document.getElementById('search').dispatchEvent(new Event('input'))");
    browser.wait("document.querySelectorAll('#names li').length === 1");
    browser.click("What to do with holiday");
    browser.click("Remove");
    browser.wait("document.body.innerText.includes('holiday was removed')");
    browser.wait("!document.querySelector('#names li')");
    browser.click("Undo");
    browser.wait("document.querySelector('#names .name')?.textContent === 'holiday'");
    assert_eq!(peer.pinned_cids(), before);

    peer.json("POST", &format!("/pins/{}?name=label&meta-who=bob", support::cluster::cid_of(1)));
    browser.visit(&format!("{}/?again", peer.url()));
    ["Pins", "What to do with label", "Remove", "Unpin"].iter().for_each(|label| browser.click(label));
    browser.wait("document.body.innerText.includes('label was removed')");
    assert_eq!(peer.pinned_cids(), before);
    browser.click("Undo");
    browser.wait("document.querySelector('#pins button.name')?.textContent === 'label'");
    let pins = peer.lines("/allocations");
    assert!(pins.iter().any(|pin| pin["metadata"]["who"] == "bob"));
    let holiday = pins.iter().find(|pin| pin["name"] == "holiday").expect("it is back");
    assert_eq!(holiday["metadata"]["who"], "ann", "with all that it had");
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_guest_sees_and_hears_what_a_link_shows() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let folder = cluster.path("party");
    std::fs::create_dir_all(&folder).expect("a folder");
    // A second of silence.
    let mut song =
        b"RIFF\x64\x1f\0\0WAVEfmt \x10\0\0\0\x01\0\x01\0\x40\x1f\0\0\x40\x1f\0\0\x01\0\x08\0data\x40\x1f\0\0"
            .to_vec();
    song.resize(song.len() + 8_000, 128);
    std::fs::write(folder.join("song.wav"), song).expect("a song");
    std::fs::write(
        folder.join("point.png"),
        data_encoding::BASE64.decode(PICTURE.as_bytes()).expect("a picture"),
    )
    .expect("a file");
    ok(peer.ctl(&["add", folder.to_str().expect("UTF-8")]));
    let link = ok(peer.ctl(&["--enc", "json", "share", "party"]));
    let link: serde_json::Value = serde_json::from_str(&link).expect("JSON");
    let address = format!("{}{}", peer.url(), link["path"].as_str().expect("a path"));

    browser.visit(&address);
    browser.wait("[...document.links].some((one) => one.textContent === 'song.wav')");
    browser.click("point.png");
    browser.click("Next");
    browser.wait("document.querySelector('#shown audio')?.duration === 1");
    browser.visit(&format!("{address}/song.wav"));
    browser.wait("document.querySelector('video, audio')?.duration === 1");
    browser.visit(&format!("{address}/point.png"));
    browser.wait("document.querySelector('img')?.naturalWidth === 1");
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_name_cannot_look_like_another_one() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::with(1, |_, config| config["cluster"]["peername"] = "at\u{202e}tic".into());
    let peer = &cluster.peers[0];
    let folder = tempfile::tempdir().expect("a folder");
    for (name, shown) in [
        ("bill\u{202e}fdp.exe", "billU+202Efdp.exe"),
        ("holi\u{200b}day", "holiU+200Bday"),
        ("two\nlines", "twoU+000Alines"),
        ("red\u{1b}[31m", "redU+001B[31m"),
        ("blank ", "blankU+0020"),
        ("family \u{1f469}\u{200d}\u{1f467}", "family \u{1f469}\u{200d}\u{1f467}"),
        (
            "\u{645}\u{6cc}\u{200c}\u{62e}\u{648}\u{627}\u{647}\u{645}",
            "\u{645}\u{6cc}\u{200c}\u{62e}\u{648}\u{627}\u{647}\u{645}",
        ),
    ] {
        let path = folder.path().join(name);
        std::fs::write(&path, name).expect("a file");
        ok(peer.ctl(&["add", path.to_str().expect("UTF-8")]));
        browser.visit(&peer.url());
        browser.wait(&format!(
            "[...document.querySelectorAll('#names .name bdi')].some((one) => one.textContent === {})",
            serde_json::json!(shown)
        ));
    }
    browser.wait("document.querySelector('#boards .name bdi')?.textContent === 'atU+202Etic'");
}

#[test]
#[ignore = "slow: drives a browser"]
fn a_person_invites_empties_and_removes_boards() {
    let Some(browser) = Browser::open() else { return };
    let mut cluster = Cluster::of(2);
    let file = cluster.path("letter.txt");
    std::fs::write(&file, "dear all").expect("a file");
    let (file, second) = (file.to_str().expect("UTF-8"), cluster.peers[1].id());
    ok(cluster.peers[0].ctl(&["add", "--rmin", "1", "--rmax", "1", "--allocations", &second, file]));
    let boards = |n: usize| format!("document.querySelectorAll('.board-card').length === {n}");
    browser.visit(&cluster.peers[0].url());
    browser.click("Boards");
    browser.wait(&boards(2));

    browser.click("Invite a board");
    browser.click("Make an invitation");
    browser.wait("document.querySelector('#invited .qr')?.naturalWidth > 0");
    let command = browser.run("return document.querySelector('#invited code').textContent");
    let command = command.as_str().expect("a command");
    let token = command.strip_prefix("echo ").and_then(|rest| rest.strip_suffix(" | sudo pinfold join"));
    let mut attic = Peer::fresh(cluster.path("attic"));
    attic.start(&["join", token.expect(command)]);
    browser.wait("document.querySelector('#invited .joined') && !document.querySelector('#invited code')");
    browser.inspect("joined");
    browser.click("Close");
    browser.wait("!document.getElementById('invited').textContent");
    browser.wait(&boards(3));
    assert_eq!(browser.run("return document.getElementById('invited').textContent"), "", "the token is gone");
    cluster.peers[0].wait_voters(3);

    browser.click("Invite a board");
    browser.run("document.querySelector('[name=boards]').value = 5");
    browser.click("Make an invitation");
    browser.wait("document.getElementById('invitations').innerText.includes('For 5 boards')");
    browser.run(
        "document.getElementById('inviting').close(); document.querySelector('#invitations button').click()",
    );
    browser.wait("document.getElementById('invitations').hidden");
    let all = cluster.peers[0].json("GET", "/invitations");
    assert!(all.as_array().expect("a list").iter().all(|one| one["open"] == false), "{all}");

    let kept_by = |peer: &Peer| {
        let pins = cluster.peers[0].lines("/allocations");
        pins.iter().filter(|pin| pin["allocations"].to_string().contains(&peer.id())).count()
    };
    let second = &cluster.peers[1];
    assert_eq!(kept_by(second), 1);
    browser.click("What to do with p1");
    browser.click("Empty it \u{2026}");
    browser.click("Empty it");
    browser.wait("document.getElementById('boards').innerText.includes('takes no new files')");
    wait_for("an empty board", PATIENCE, || match kept_by(second) {
        0 => Ok(()),
        n => Err(n.to_string()),
    });
    browser.wait("!document.querySelector('.job progress')");
    browser.click("What to do with p1");
    browser.click("Let it take files again");
    browser.wait("!document.getElementById('boards').innerText.includes('takes no new files')");

    browser.click("What to do with p1");
    browser.click("Remove it \u{2026}");
    browser.click("Cancel");
    browser.wait("!document.getElementById('question').open");
    assert_eq!(browser.run(&format!("return {}", boards(3))), true, "who cancels removes nothing");
    browser.click("What to do with p1");
    browser.click("Remove it \u{2026}");
    browser.click("Remove it");
    browser.wait(&boards(2));
    cluster.peers[0].wait_members(2);
    cluster.peers.clear();
}

#[test]
fn a_token_is_shown_to_who_may_read_the_secret() {
    let cluster = Cluster::of(2);
    let (host, made) = (&cluster.peers[0], "/invitations?token=true");
    assert!(host.json("POST", "/invitations").get("token").is_none(), "nobody asked for it");
    assert!(host.json("POST", made)["token"].as_str().expect("a token").starts_with("pinfold1:"));
    if !is_root() {
        return support::skip("only root can be somebody else");
    }
    if !support::has("curl") {
        return;
    }
    let mut other = Command::new("curl");
    let answer = other.args(["-s", "-X", "POST", &format!("{}{made}", host.url())]).uid(65_534).output();
    let answer = String::from_utf8_lossy(&answer.expect("curl").stdout).into_owned();
    assert!(answer.contains("\"code\":403") && answer.contains("invite` on this board"), "{answer}");
    let all = host.json("GET", "/invitations");
    assert_eq!(all.as_array().map(Vec::len), Some(2), "an invitation that nobody can use was not made");
}

#[test]
fn a_board_that_nobody_reaches_invites_nobody() {
    let cluster = Cluster::of(1);
    let (status, message) = cluster.peers[0].request("POST", "/invitations?token=true").expect("an answer");
    assert!(status == 500 && message.contains("only listens on its own machine"), "{status} {message}");
}

#[test]
#[ignore = "slow: drives a browser"]
fn who_may_only_look_is_offered_nothing_else() {
    let Some(browser) = Browser::open() else { return };
    let cluster = Cluster::of(1);
    let file = cluster.path("letter.txt");
    std::fs::write(&file, "dear all").expect("a file");
    ok(cluster.peers[0].ctl(&["add", file.to_str().expect("UTF-8")]));
    browser.visit(&cluster.peers[0].url());
    let offered = "[...document.querySelectorAll('main button, main .button')].filter((one) => one.checkVisibility()).map((one) => one.ariaLabel ?? one.textContent).filter((label) => !label.startsWith('Sort by'))";
    browser.wait(&format!("{offered}.includes('New folder') && {offered}.includes('letter.txt')"));
    browser.run(
        "const ask = fetch; window.fetch = async (path, how) => { const answer = await ask(path, how); \
         return path.startsWith('overview') ? Response.json({ ...await answer.json(), read_only: true }) : answer; }; \
         document.dispatchEvent(new Event('visibilitychange'))",
    );
    browser.wait("document.querySelector('header').innerText.includes('You may look')");
    browser.click("What to do with letter.txt");
    let reading = [
        "Sort and view",
        "What to do with this folder",
        "letter.txt",
        "What to do with letter.txt",
        "Download",
        "Copy CID",
        "Versions",
    ];
    assert_eq!(browser.run(&format!("return {offered}")), serde_json::json!(reading));
    browser.click("Boards");
    browser.wait(&format!("{offered}.length === 0"));
}

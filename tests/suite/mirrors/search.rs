//! Three sites with clocks years apart, and two sticks to which everything happens.

use crate::support::clock::Clock;
use crate::support::cluster::{Cluster, Peer};
use crate::support::damage::files_below;
use crate::support::recovery::noise;
use std::collections::BTreeMap;
use testkit::dice::Dice;

const STEPS: usize = 120;
/// Site `n` offers folder `n`, and mirrors the others.
const FOLDERS: [&str; 3] = ["Harbour", "Boat", "School"];

fn is_assigned(folder: usize, stick: usize) -> bool {
    stick == 0 || folder != 2
}

fn change(board: &Peer, folder: &str, dice: &mut Dice) {
    let [path, other] =
        [(); 2].map(|()| format!("{folder}/{}", dice.pick(&["a", "b", "c", "d", "d/a", "d/b", "a/a"])));
    // A refusal, as for a file in a missing folder, is one more case.
    match dice.below(7) {
        0 => board.dav(&format!("DELETE {path}"), &[], ""),
        1 => board.dav(&format!("MKCOL {path}"), &[], ""),
        2 => board.dav(
            &format!("{} {path}", dice.pick(&["MOVE", "COPY"])),
            &[("Destination", &format!("/dav/{other}"))],
            "",
        ),
        _ => board.dav(
            &format!("PUT {path}"),
            &[("X-OC-Mtime", &(1 + dice.below(1 << 30)).to_string())],
            [folder.as_bytes(), &noise(dice.below(9) as u64, *dice.pick(&[0, 50, 300_000, 900_000]))]
                .concat(),
        ),
    };
}

/// Writes over the notice, or puts another file in its place. Its first line tells which file it is.
fn change_notice(board: &Peer, folder: &str, dice: &mut Dice) {
    let (path, new) = (format!("{folder}/notice"), dice.below(1 << 30));
    let old = board.dav(&format!("GET {path}"), &[], "");
    if old.status == 200 && dice.below(2) == 0 {
        board.put(&path, format!("{}\n{new}", old.text()));
    } else {
        board.put("draft", new.to_string());
        board.dav(&format!("DELETE {path}"), &[], "");
        board.does(&["mv", "draft", &path]);
    }
}

/// Shares a mirror's notice, and checks that of all its links, exactly the one to the present file works.
fn check_links(board: &Peer, folder: &str, links: &mut BTreeMap<String, String>) {
    let notice = board.dav(&format!("GET {folder}/notice"), &[], "");
    if notice.status == 404 {
        return;
    }
    let present = notice.text().lines().next().expect("a line").to_owned();
    let share = || board.json("POST", &format!("/links?file={folder}/notice&follow=true"));
    links.entry(present.clone()).or_insert_with(|| share()["path"].as_str().expect("a path").to_owned());
    for (file, link) in links {
        assert_eq!(
            board.request("GET", link).expect("an answer").0 == 200,
            *file == present,
            "{folder}: {file}"
        );
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn every_mirror_is_a_version_of_its_source_and_catches_up() {
    let (mut dice, mut sites) = (Dice::new("mirrors"), FOLDERS.map(|_| Cluster::of(1)));
    let Some(clocks) =
        Option::<Vec<Clock>>::from_iter(sites.iter().map(|site| Clock::new(site.folder.path())))
    else {
        return;
    };
    for ((site, clock), years) in sites.iter_mut().zip(&clocks).zip([4, 0, 9]) {
        site.peers[0].stop();
        clock.set(years * 365 * 86_400);
        clock.start(&mut site.peers[0]);
    }
    let sticks = ["first", "second"]
        .map(|name| sites[0].local(name, &[("pinfold-mirrors/000001.car.txt", "not ours")]));
    for (owner, folder) in FOLDERS.into_iter().enumerate() {
        sites[owner].peers[0].does(&["mkdir", folder]);
        let name = sites[owner].peers[0].does(&["mirror", "offer", folder]);
        for other in [1, 2] {
            sites[(owner + other) % 3].peers[0].does(&[
                "mirror",
                "add",
                folder,
                "--limit=1GB",
                "--name",
                &name,
            ]);
        }
    }
    let (mut versions, mut shown, mut links) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    let mut visit = |board: &Peer, site: usize, stick: usize, size: &str| {
        let assign = format!("--assign={}", FOLDERS[site]);
        let outcome =
            board.sync_with(&[size, &sticks[stick], &assign][..2 + usize::from(is_assigned(site, stick))]);
        eprintln!("{} with stick {stick}, {size}: {outcome}", FOLDERS[site]);
        let status = board.json("GET", "/mirrors");
        if is_assigned(site, stick) {
            let now = board.tree_of(FOLDERS[site]);
            assert_eq!(
                *versions
                    .entry((FOLDERS[site].to_owned(), status["sources"][0]["version"].as_u64()))
                    .or_insert(now.clone()),
                now
            );
        }
        for mirror in status["mirrors"].as_array().unwrap() {
            let (path, number) = (mirror["path"].as_str().unwrap().to_owned(), mirror["version"].as_u64());
            assert!(shown.insert((site, path.clone()), number).flatten() <= number, "{mirror}");
            match number {
                Some(_) => assert_eq!(board.tree_of(&path), versions[&(path.clone(), number)], "{mirror}"),
                None => assert!(board.names(&path).is_empty()),
            }
            check_links(board, &path, links.entry((site, path.clone())).or_default());
        }
        for file in files_below(sticks[1].as_ref()) {
            assert_eq!(memchr::memmem::find(&std::fs::read(&file).unwrap(), b"School"), None, "{file:?}");
        }
        outcome
    };
    for _ in 0..STEPS {
        let (site, stick) = (dice.below(3), dice.below(2));
        let (board, mut files) = (&mut sites[site].peers[0], files_below(sticks[stick].as_ref()));
        files.retain(|file| file.extension().is_some_and(|ending| ending != "txt"));
        match dice.below(20) {
            0 => files.iter().for_each(|file| std::fs::remove_file(file).unwrap()),
            1 | 2 if !files.is_empty() => {
                let file = dice.pick(&files);
                let content = std::fs::read(file).unwrap();
                std::fs::write(file, &content[..dice.below(content.len() + 1)]).unwrap();
            }
            3 => {
                std::thread::scope(|scope| {
                    scope.spawn(|| board.ctl(&["mirror", "sync", &sticks[stick]]));
                    std::thread::sleep(dice.millis(10, 300));
                    board.signal("KILL");
                });
                board.wait_end();
                clocks[site].start(board);
                board.wait_candidates(1);
                // The interrupted run may have made a version.
                visit(board, site, 0, "--max-size=1GB");
            }
            4 => {
                board.does(&["removed", "--empty"]);
                board.does(&["ipfs", "gc"]);
            }
            5..=10 => {
                (0..3).for_each(|_| change(board, FOLDERS[site], &mut dice));
                change_notice(board, FOLDERS[site], &mut dice);
            }
            _ => drop(visit(board, site, stick, dice.pick::<&str>(&["--max-size=700kB", "--max-size=1GB"]))),
        }
    }
    for (stop, site) in (0..3).cycle().take(9).enumerate() {
        let outcome = visit(&sites[site].peers[0], site, 0, "--max-size=1GB");
        assert!(stop < 3 || !outcome.contains("failed"), "{outcome}");
    }
    for (owner, folder) in FOLDERS.into_iter().enumerate() {
        for site in &sites {
            assert_eq!(site.peers[0].tree_of(folder), sites[owner].peers[0].tree_of(folder));
        }
    }
    assert!(sticks
        .iter()
        .all(|stick| std::fs::exists(format!("{stick}/pinfold-mirrors/000001.car.txt")).unwrap()));
}

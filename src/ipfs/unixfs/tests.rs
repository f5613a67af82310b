//! Every CID of the recorded import answers of Kubo, round trips around the boundaries, and damage.

use super::hash::{cid_of, verify, DAG_PB};
use super::*;
use crate::{DirEntry, NodeKind};
use futures::StreamExt;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind};
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime::block_on;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;

fn at(path: &str) -> ContentPath {
    ContentPath::parse(path).unwrap()
}

/// Blocks in memory, every one checked on its way in.
#[derive(Clone, Default)]
struct Memory(Arc<Mutex<HashMap<Cid, Bytes>>>);

#[async_trait]
impl BlockSink for Memory {
    async fn put(&mut self, block: Block) -> Result<()> {
        verify(&block.cid, &block.data)?;
        for link in links_of(&block.cid, &block.data)? {
            assert!(self.0.lock().contains_key(&link), "children come before parents");
        }
        self.0.lock().insert(block.cid, block.data);
        Ok(())
    }
}

#[async_trait]
impl BlockGetter for Memory {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        let block = self.0.lock().get(cid).cloned();
        block.ok_or_else(|| Error::not_found(format!("block {cid} is not here")))
    }
}

/// The recorded cases' content.
fn content(size: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(size + 32);
    let mut seed = *b"pinfold........";
    for n in 0..size.div_ceil(32) as u64 {
        seed[7..].copy_from_slice(&n.to_be_bytes());
        // Not the crate sha2: its generic code would be compiled here, without optimisation.
        out.extend_from_slice(ring::digest::digest(&ring::digest::SHA256, &seed).as_ref());
    }
    out.truncate(size);
    out
}

async fn import_to(memory: &mut Memory, data: &[u8], options: &ImportOptions, piece: usize) -> ImportedDag {
    let mut importer = FileImporter::new(options.clone(), Attributes::default());
    for part in data.chunks(piece.max(1)) {
        importer.push(part, memory).await.unwrap();
    }
    importer.finish(memory).await.unwrap()
}

fn golden() -> Value {
    serde_json::from_str(include_str!("../../../tests/golden/import.json")).unwrap()
}

fn options_of(flags: &[&str]) -> ImportOptions {
    let mut settings = ImportSettings::default();
    for flag in flags {
        match flag.split_once('=').unwrap_or((flag, "")) {
            ("--cid-version", version) => settings.cid_version = version.parse().ok(),
            ("--raw-leaves", message) => settings.raw_leaves = Some(message != "false"),
            ("--chunker", chunker) => settings.chunker = Some(Chunker::parse(chunker).unwrap()),
            ("--trickle", _) => settings.layout = Some(Layout::Trickle),
            ("--hash", name) => settings.hash = Some(hash::function(name).unwrap()),
            ("--inline", _) => settings.inline = Some(32),
            ("--max-file-links", links) => settings.links = links.parse().ok(),
            ("-w" | "--hidden", _) => {}
            other => panic!("a flag that the test does not know: {other:?}"),
        }
    }
    settings.settle().unwrap()
}

fn flags_of(case: &Value) -> Vec<&str> {
    case["flags"].as_array().unwrap().iter().map(|f| f.as_str().unwrap()).collect()
}

#[test]
#[ignore = "slow: CPU time"]
fn files_have_the_cids_that_kubo_gives_them() {
    let golden = golden();
    let mut tested = 0;
    let mut made: (usize, Vec<u8>) = (0, Vec::new());
    for case in golden["files"].as_array().unwrap() {
        let size = case["size"].as_u64().unwrap() as usize;
        let options = options_of(&flags_of(case));
        if made.0 != size {
            made = (size, content(size));
        }
        let mut sink = Counter::default();
        let imported = block_on(async {
            let mut importer = FileImporter::new(options, Attributes::default());
            for part in made.1.chunks(1_000_003) {
                importer.push(part, &mut sink).await.unwrap();
            }
            importer.finish(&mut sink).await.unwrap()
        });
        assert_eq!(imported.cid.to_string(), case["cid"].as_str().unwrap(), "{case}");
        assert_eq!(imported.file_size, size as u64);
        assert!(imported.dag_size >= sink.0.min(imported.dag_size) && imported.dag_size >= size as u64);
        tested += 1;
    }
    assert!(tested >= 140, "only {tested} cases were tested");
}

/// Counts bytes, keeps nothing.
#[derive(Default)]
struct Counter(u64);

#[async_trait]
impl BlockSink for Counter {
    async fn put(&mut self, block: Block) -> Result<()> {
        self.0 += block.data.len() as u64;
        Ok(())
    }
}

enum Tree {
    File(Vec<u8>),
    Link(&'static str),
    Folder(Vec<(String, Tree)>),
}

fn file(name: &str, data: impl Into<Vec<u8>>) -> (String, Tree) {
    (name.to_owned(), Tree::File(data.into()))
}

fn tree_of(words: &str, hidden: bool) -> Tree {
    Tree::Folder(match words {
        "an empty folder" => vec![],
        "a.txt holds 'a\\n', b.txt 'b\\n'" => vec![file("b.txt", "b\n"), file("a.txt", "a\n")],
        "sub/c.txt holds 'c\\n', empty/ is an empty folder, z is an empty file" => vec![
            ("sub".into(), Tree::Folder(vec![file("c.txt", "c\n")])),
            ("empty".into(), Tree::Folder(vec![])),
            file("z", ""),
        ],
        "ä ö.txt, 日本.txt, 'with space', each holding its own name in UTF-8" => {
            ["ä ö.txt", "日本.txt", "with space"].iter().map(|n| file(n, *n)).collect()
        }
        ".hidden holds 'h\\n', seen holds 's\\n'" => {
            let mut all = vec![file("seen", "s\n")];
            all.extend(hidden.then(|| file(".hidden", "h\n")));
            all
        }
        "link is a symlink to seen, seen holds 's\\n'" => {
            vec![("link".into(), Tree::Link("seen")), file("seen", "s\n")]
        }
        w if w.starts_with("3000 files") => {
            (0..3000).map(|n| format!("{n:04}")).map(|n| file(&n, n.clone())).collect()
        }
        w if w.starts_with("6000 files") => {
            (0..6000).map(|n| format!("file-{n:05}.jpg")).map(|n| file(&n, n.clone())).collect()
        }
        other => panic!("a tree the test does not know: {other}"),
    })
}

fn import_tree<'a>(
    memory: &'a mut Memory,
    tree: &'a Tree,
    options: &'a ImportOptions,
) -> futures::future::BoxFuture<'a, ImportedDag> {
    Box::pin(async move {
        match tree {
            Tree::File(data) => import_to(memory, data, options, 7).await,
            Tree::Link(target) => build_symlink(options, target.as_bytes(), None, memory).await.unwrap(),
            Tree::Folder(inside) => {
                let mut entries = Entries::default();
                for (name, tree) in inside {
                    entries.add(name.as_str().into(), &import_tree(memory, tree, options).await).unwrap();
                }
                build_directory(options, &entries, Attributes::default(), memory).await.unwrap()
            }
        }
    })
}

async fn read_all(memory: &Memory, cid: Cid) -> Vec<u8> {
    read_range(memory, cid, None).await.unwrap()
}

async fn read_range(memory: &Memory, cid: Cid, range: Option<std::ops::Range<u64>>) -> Result<Vec<u8>> {
    let mut stream = cat(Arc::new(memory.clone()), cid, range).await?;
    let mut out = Vec::new();
    while let Some(part) = stream.next().await {
        out.extend_from_slice(&part?);
    }
    Ok(out)
}

async fn list(memory: &Memory, cid: Cid) -> Result<Vec<DirEntry>> {
    let (_, entries) = ls(Arc::new(memory.clone()), cid).await?;
    entries.collect::<Vec<_>>().await.into_iter().collect()
}

/// Compares what is stored with what was imported.
fn check_tree<'a>(
    memory: &'a Memory,
    tree: &'a Tree,
    root: Cid,
    path: String,
) -> futures::future::BoxFuture<'a, ()> {
    Box::pin(async move {
        match tree {
            Tree::File(data) => assert_eq!(&read_all(memory, root).await, data, "{path}"),
            Tree::Link(_) => {}
            Tree::Folder(entries) => {
                let listed = list(memory, root).await.unwrap();
                assert_eq!(listed.len(), entries.len());
                for (name, tree) in entries {
                    let entry = listed.iter().find(|e| e.name == name.as_str()).unwrap();
                    let found = resolve(memory, &at(&format!("{path}/{name}"))).await.unwrap();
                    assert_eq!(found, entry.cid);
                    match tree {
                        Tree::File(data) => {
                            assert_eq!((entry.kind, entry.size), (NodeKind::File, data.len() as u64));
                        }
                        Tree::Link(target) => {
                            assert_eq!(entry.kind, NodeKind::Symlink);
                            assert_eq!(entry.target.as_ref().unwrap(), target);
                        }
                        Tree::Folder(_) => assert_eq!(entry.kind, NodeKind::Directory),
                    }
                    check_tree(memory, tree, entry.cid, format!("{path}/{name}")).await;
                }
            }
        }
    })
}

#[test]
#[ignore = "slow: CPU time"]
fn folders_have_the_cids_that_kubo_gives_them_and_read_back() {
    let golden = golden();
    for case in golden["folders"].as_array().unwrap() {
        let flags = flags_of(case);
        let options = options_of(&flags);
        let words = case["tree"].as_str().unwrap();
        let tree = tree_of(words, flags.contains(&"--hidden"));
        let mut memory = Memory::default();
        let root = block_on(async {
            let mut root = import_tree(&mut memory, &tree, &options).await;
            check_tree(&memory, &tree, root.cid, format!("/ipfs/{}", root.cid)).await;
            if flags.contains(&"-w") {
                let mut wrapped = Entries::default();
                wrapped.add(WRAPPED.into(), &root).unwrap();
                root = build_directory(&options, &wrapped, Attributes::default(), &mut memory).await.unwrap();
            }
            root
        });
        assert_eq!(root.cid.to_string(), case["cid"].as_str().unwrap(), "{case}");
    }
}

/// The name of the recorded folders inside of `-w`'s wrapper.
const WRAPPED: &str = "d";

#[test]
fn a_folder_is_sharded_exactly_where_kubo_shards_it() {
    // Kubo 0.42: 4,096 names of 28 bytes with CIDs of 36 are 262,144 bytes and one block; one byte more is a
    // tree.
    let cases = [
        ("", "bafybeiemyrfu35hzbgu6fpkcfqkxvyo3ih55mg3ulcwosgolpmo7vcxhdq"),
        ("x", "bafybeihd3uto23kum52ik22psvixugr3ob4fbjf6fvddlllqcrpdieckte"),
    ];
    for (extra, cid) in cases {
        let name = |n: usize| format!("{n:028}{}", if n == 0 { extra } else { "" });
        let tree = Tree::Folder((0..4096).map(|n| file(&name(n), "a")).collect());
        let mut memory = Memory::default();
        let root = block_on(import_tree(&mut memory, &tree, &ImportOptions::v1()));
        assert_eq!(root.cid.to_string(), cid);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn what_was_imported_is_read_back_at_every_boundary() {
    for raw_leaves in [false, true] {
        // 3 bytes per leaf: 174 leaves are 522 bytes, 174 * 174 are 90,828.
        let options = ImportOptions { raw_leaves, chunker: Chunker::Size(3), ..ImportOptions::default() };
        for size in [0, 1, 2, 3, 4, 521, 522, 523, 525, 1044, 90_827, 90_828, 90_829, 90_832] {
            let data = content(size);
            let mut memory = Memory::default();
            block_on(async {
                let root = import_to(&mut memory, &data, &options, 1_000).await;
                assert_eq!(read_all(&memory, root.cid).await, data, "{size}");
                let (entry, _) = ls(Arc::new(memory.clone()), root.cid).await.unwrap();
                assert_eq!((entry.size, entry.kind), (size as u64, NodeKind::File));
                for (from, to) in [(0, 1), (2, 4), (520, 524), (0, 90_000), (1_000, 1_000), (80_000, 100_000)]
                {
                    let (from, to) = (from.min(size + 5), to.min(size + 5));
                    let part = read_range(&memory, root.cid, Some(from as u64..to as u64)).await.unwrap();
                    assert_eq!(part, data[from.min(size)..to.min(size)], "{size} {from}..{to}");
                }
            });
        }
    }
}

#[test]
fn a_range_fetches_only_the_blocks_that_it_needs() {
    let options = ImportOptions { chunker: Chunker::Size(100), ..ImportOptions::v1() };
    let mut memory = Memory::default();
    let data = content(100_000);
    let root = block_on(import_to(&mut memory, &data, &options, 4_096));
    let leaf = cid_of(1, hash::RAW, &data[50_000..50_100]);
    memory.0.lock().retain(|cid, _| cid.codec() == DAG_PB || *cid == leaf);
    assert_eq!(block_on(read_range(&memory, root.cid, Some(50_010..50_020))).unwrap(), data[50_010..50_020]);
    let missing = block_on(read_range(&memory, root.cid, Some(50_010..50_120))).unwrap_err();
    assert_eq!(missing.kind(), Kind::NotFound);
}

#[test]
fn the_size_of_the_pushes_makes_no_difference() {
    let data = content(10_000);
    let options = ImportOptions { chunker: Chunker::Size(1_000), ..ImportOptions::default() };
    let roots: Vec<_> = [1, 7, 999, 1_000, 1_001, 10_000]
        .iter()
        .map(|piece| block_on(import_to(&mut Memory::default(), &data, &options, *piece)))
        .collect();
    assert!(roots.windows(2).all(|w| w[0] == w[1]));
}

#[test]
fn impossible_names_and_options_are_refused() {
    let mut memory = Memory::default();
    let target = block_on(import_to(&mut memory, b"x", &ImportOptions::default(), 1));
    let long = "x".repeat(2_000);
    for names in [vec![""], vec!["."], vec![".."], vec!["a/b"], vec!["a\0"], vec!["a", "a"], vec![&long]] {
        let mut entries = Entries::default();
        let error = names.iter().find_map(|n| entries.add((*n).into(), &target).err()).unwrap();
        assert_eq!(error.kind(), Kind::Invalid, "{names:?}");
    }
    let zero = ImportOptions { chunker: Chunker::Size(0), ..ImportOptions::default() };
    assert!(block_on(FileImporter::new(zero, Attributes::default()).push(b"x", &mut memory)).is_err());
}

#[test]
fn paths_that_lead_nowhere_say_so() {
    let mut memory = Memory::default();
    let tree = tree_of("sub/c.txt holds 'c\\n', empty/ is an empty folder, z is an empty file", false);
    let root = block_on(import_tree(&mut memory, &tree, &ImportOptions::v1())).cid;
    let kind = |path: String| block_on(resolve(&memory, &at(&path))).unwrap_err().kind();
    assert_eq!(kind(format!("{root}/none")), Kind::NotFound);
    assert_eq!(kind(format!("/ipfs/{root}/z/below")), Kind::NotFound);
    assert_eq!(kind("/ipns/example.org".into()), Kind::Invalid);
    assert!(block_on(resolve(&memory, &at(&format!("/ipfs/{root}//sub/c.txt/")))).is_ok());
    assert_eq!(block_on(read_range(&memory, root, None)).unwrap_err().kind(), Kind::Invalid);
}

#[test]
fn no_damage_makes_the_reader_panic_or_run_for_ever() {
    let mut seed = 11u64;
    let mut random = move |n: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % n
    };
    let options = ImportOptions { chunker: Chunker::Size(50), ..ImportOptions::default() };
    let big = Tree::Folder((0..300).map(|n| file(&format!("{n:0>1000}"), "x")).collect());
    let small = Tree::Folder(vec![file("f", content(5_000)), ("l".into(), Tree::Link("f"))]);
    for tree in [big, small] {
        let mut memory = Memory::default();
        let root = block_on(import_tree(&mut memory, &tree, &options)).cid;
        let good: Vec<(Cid, Bytes)> = memory.0.lock().iter().map(|(c, b)| (*c, b.clone())).collect();
        for _ in 0..60 {
            // The reader must survive even a getter that lies about hashes.
            let damaged = Memory::default();
            for (cid, block) in &good {
                let mut bytes = block.to_vec();
                if random(3) == 0 {
                    for _ in 0..=random(3) {
                        let at = random(bytes.len());
                        bytes[at] = random(256) as u8;
                    }
                }
                damaged.0.lock().insert(*cid, bytes.into());
            }
            block_on(async {
                let _ = list(&damaged, root).await;
                let _ = resolve(&damaged, &at(&format!("{root}/f"))).await;
                let _ = resolve(&damaged, &at(&format!("{root}/{:0>1000}", 17))).await;
                for (cid, _) in good.iter().take(8) {
                    let _ = read_range(&damaged, *cid, None).await;
                }
            });
        }
    }
}

#[test]
fn a_file_whose_pieces_lie_about_their_length_is_damage() {
    use super::node::{DataType, PbLink, PbNode, UnixFs};
    let mut memory = Memory::default();
    let leaf = block_on(import_to(&mut memory, b"four", &ImportOptions::v1(), 4));
    for (says, sizes) in
        [(5, vec![5]), (4, vec![]), (9, vec![4]), (3, vec![3]), (u64::MAX, vec![u64::MAX, 4])]
    {
        let mut unixfs = UnixFs::new(DataType::File);
        unixfs.file_size = Some(says);
        unixfs.block_sizes = sizes.clone();
        let link = PbLink { cid: leaf.cid, name: Default::default(), size: 4 };
        let links = vec![link; sizes.len().max(1)];
        let block = Bytes::from(PbNode { links, data: Some(unixfs.encode().into()) }.encode());
        let cid = cid_of(1, DAG_PB, &block);
        memory.0.lock().insert(cid, block);
        assert_eq!(block_on(read_range(&memory, cid, None)).unwrap_err().kind(), Kind::Corrupt, "{says}");
    }
}

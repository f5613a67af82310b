//! What a share link to the CID of an added folder keeps public.

use super::ended_marks::{assert_withheld, public_board};
use crate::support::files::becomes;

#[test]
#[ignore = "slow: CPU time"]
fn a_link_to_one_file_below_a_cid_does_not_keep_the_others_public() {
    let (cluster, stranger) = public_board("--all");
    let board = &cluster.peers[0];
    let files = [("letter", "hi"), ("will", "all that I have goes to my cat")];
    let papers = board.does(&["add", "-rQ", &cluster.local("papers", &files)]);
    let will = board.does(&["ls", "--cid", "papers/will"]);
    board.does(&["share", &format!("{papers}/letter")]);
    becomes(true, || stranger.gets(&will));
    for change in ["mv papers/will ann", "rm ann/will; removed --empty", "rm papers; removed --empty"] {
        board.runs(change);
        board.wait_rounds("tree-update", 3);
        assert_withheld(board, &stranger, &will, change);
    }
}

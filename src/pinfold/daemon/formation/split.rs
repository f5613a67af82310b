//! Describes two clusters with one secret, and how to make them one.

use pinfold_base::advice::elsewhere;
use pinfold_base::text::counted;
use pinfold_base::types::ClusterSplit;
use pinfold_raft::formation::{ClusterView, Contact};
use pinfold_state::codec::cut;
use pinfold_state::Member;

/// Why the two do not merge by themselves.
pub(super) fn obstacle(ours: &ClusterView, theirs: &ClusterView) -> Option<String> {
    let (staying, joining) = if ours.rank() > theirs.rank() { (ours, theirs) } else { (theirs, ours) };
    if !staying.can_admit {
        return Some(format!("{:016x} has no leader, and needs one first", staying.id));
    }
    if !joining.is_empty {
        return Some("both have been in use".to_owned());
    }
    let refusal = staying.admission.admits_all(&joining.admission).err().map(|refusal| refusal.to_string());
    refusal.or_else(|| (!joining.can_admit).then(|| format!("{:016x} has no leader", joining.id)))
}

/// Describes a split. Both sides agree on which cluster should be given up.
pub(super) fn describe(
    me: &str,
    ours: &ClusterView,
    other: Contact<'_>,
    addresses_of: impl Fn(&str) -> Vec<String>,
) -> ClusterSplit {
    let (theirs, name) = (other.cluster, cut(&other.report.name, Member::MAX_NAME));
    let why = obstacle(ours, theirs).map_or_else(
        || "the empty one joins by itself, unless it has several to choose from".to_owned(),
        |obstacle| format!("they stay split because {obstacle}"),
    );
    let (joining, contact) =
        if ours.rank() > theirs.rank() { ("the other", me) } else { ("this", other.peer) };
    let addresses = addresses_of(contact);
    // The other peer supplies its addresses, and somebody will paste this into a shell.
    let is_plain =
        |address: &&String| address.chars().all(|c| c.is_ascii_alphanumeric() || "/.:_-".contains(c));
    let address = addresses.iter().find(is_plain).map_or("ADDRESS", String::as_str);
    ClusterSplit {
        cluster_id: format!("{:016x}", theirs.id),
        peer: other.peer.to_owned(),
        what: format!(
            "{name:?} has the same secret but belongs to another cluster ({}; this is {}), and {why}",
            summary(theirs),
            summary(ours)
        ),
        remedy: elsewhere(format!(
            "to merge them with all pins and files kept (accounts need a backup), stop the clients and then the \
             peers of {joining} cluster, run `pinfold state export -f pins.json` \
             on the last one and `pinfold state cleanup -f` on each, start each with `pinfold daemon --bootstrap {address}`, \
             and run `pinfold pin import pins.json`; to keep them apart, run `pinfold change-secret` in one"
        )),
    }
}

fn summary(cluster: &ClusterView) -> String {
    let pins = cluster.pins.map(|pins| format!(" and {}", counted(pins, "pin"))).unwrap_or_default();
    format!("{:016x} with {}{pins}", cluster.id, counted(cluster.admission.member_count(), "peer"))
}

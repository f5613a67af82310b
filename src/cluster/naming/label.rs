//! Which name a cluster gets beside the others on its network.

use pinfold_net::shared_name::{Advert, DEFAULT_LABEL};

/// The `since` of a cluster that has not stored a name yet, so that it yields to all that have.
pub(super) const UNSETTLED: i64 = i64::MAX;

/// Whether another cluster has had the name for longer.
pub(super) fn is_outranked(own: &Advert, heard: &[Advert]) -> bool {
    heard
        .iter()
        .any(|other| other.cluster != own.cluster && other.label == own.label && other.since < own.since)
}

/// The first of `pinfold`, `pinfold-2`, … that neither another cluster nor a board has.
pub(super) fn free_label(own: &Advert, heard: &[Advert], is_board_name: impl Fn(&str) -> bool) -> String {
    let is_taken = |label: &str| {
        heard
            .iter()
            .any(|other| other.cluster != own.cluster && other.label == label && other.since != UNSETTLED)
    };
    let (mut label, mut number) = (DEFAULT_LABEL.to_owned(), 1);
    while is_taken(&label) || is_board_name(&label) {
        number += 1;
        label = format!("{DEFAULT_LABEL}-{number}");
    }
    label
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::PeerId;

    fn advert(cluster: u64, label: &str, since: i64) -> Advert {
        Advert { peer: PeerId::random(), cluster, label: label.into(), since, is_ready: None }
    }

    #[test]
    fn the_cluster_that_came_later_takes_the_next_free_name() {
        let heard = [advert(1, "pinfold", 10), advert(2, "pinfold", 20), advert(3, "pinfold-2", 5)];
        assert_eq!(heard.each_ref().map(|own| is_outranked(own, &heard)), [false, true, false]);
        assert_eq!(free_label(&heard[1], &heard, |_| false), "pinfold-3");
        assert_eq!(free_label(&heard[1], &heard, |label| label == "pinfold-3"), "pinfold-4");
    }

    #[test]
    fn a_recovered_cluster_keeps_its_name_beside_its_old_boards() {
        assert!(!is_outranked(&advert(2, "pinfold", 10), &[advert(1, "pinfold", 10)]));
    }
}

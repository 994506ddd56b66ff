//! Founding a cluster, and reading damaged segments.

use std::collections::BTreeMap;

use ringlog_metadata::MetadataPosition;
use ringlog_metadata::batches::{BatchStamp, data_batch};
use ringlog_wire::api::found_quorum::FoundQuorumResponse;
use ringlog_wire::records::{MetadataRecord, NoOpRecord};

use super::node::address;
use crate::quorum::founding::{FoundingVerdict, PeerStatus, decide};
use crate::quorum::recovery::{RecoveryScan, may_be_torn, parse_flushed, render_flushed};
use crate::tests::id;

fn empty(node_id: i32) -> FoundQuorumResponse {
    FoundQuorumResponse {
        node_id,
        directory_id: id(node_id as u128),
        voters: "list".into(),
        cluster_id: None,
    }
}

fn verdict(own: i32, peers: Vec<(i32, PeerStatus)>) -> FoundingVerdict {
    let voters: BTreeMap<_, _> = (1..=3).map(|id| (id, address(id))).collect();
    decide(
        &empty(own),
        "CONTROLLER",
        &voters,
        &peers.into_iter().map(|(id, it)| (address(id), it)).collect(),
    )
}

fn assert_waits(verdict: FoundingVerdict, text: &str) {
    assert!(matches!(&verdict, FoundingVerdict::Wait(why) if why.contains(text)), "{verdict:?}");
}

#[test]
fn only_the_lowest_of_all_voters_founds_a_cluster() {
    let peer = |id| (id, PeerStatus::Empty(empty(id)));
    let lowest = verdict(1, vec![peer(2), peer(3)]);
    assert!(matches!(lowest, FoundingVerdict::Found(voters, None) if voters.len() == 3));
    assert_waits(verdict(2, vec![peer(1), peer(3)]), "voter 1 has not founded");
    assert_waits(verdict(1, vec![peer(2)]), "voter 3 at node:3 cannot be reached");
    let member = (3, PeerStatus::Member(Some("old".into())));
    assert_eq!(verdict(1, vec![peer(2), member]), FoundingVerdict::Join("old".into()));
}

#[test]
fn voters_that_disagree_found_nothing() {
    let with_third =
        |third| verdict(1, vec![(2, PeerStatus::Empty(empty(2))), (3, PeerStatus::Empty(third))]);
    assert_waits(with_third(empty(2)), "has node id 2");
    assert_waits(
        with_third(FoundQuorumResponse { voters: "other".into(), ..empty(3) }),
        "same list",
    );
}

fn segment(epochs: &[i32]) -> Vec<u8> {
    let record = [MetadataRecord::NoOp(NoOpRecord::default())];
    let batch = |(base_offset, &epoch)| {
        data_batch(BatchStamp { base_offset, epoch, timestamp_ms: 0 }, &record)
    };
    (0..).zip(epochs).flat_map(batch).collect()
}

#[test]
fn every_flipped_bit_and_every_cut_ends_the_log_before_the_damage() {
    let whole = segment(&[2, 2, 2]);
    let size = whole.len() / 3;
    for at in size..2 * size {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        for (bytes, is_cut) in [(&flipped[..], false), (&whole[..at], true)] {
            let mut scan = RecoveryScan::new(MetadataPosition::START, Some(2), None);
            assert_eq!((scan.segment(0, bytes), scan.log.end_offset()), (size, 1), "byte {at}");
            assert_eq!(may_be_torn(&bytes[size..]), is_cut, "byte {at}");
        }
    }
}

#[test]
fn an_epoch_that_is_too_high_for_the_mark_ends_the_log() {
    for (flipped, intact) in [([4, 4, 5], 2), ([4, 5, 4], 1)] {
        let mut scan = RecoveryScan::new(
            MetadataPosition::START,
            Some(5),
            Some(MetadataPosition { offset: 2, epoch: 4 }),
        );
        scan.segment(0, &segment(&flipped));
        assert_eq!(scan.log.end_offset(), intact);
    }
}

#[test]
fn a_log_continues_a_snapshot_only_if_it_has_the_snapshots_last_record() {
    let read = |offset, epoch| {
        let mut scan = RecoveryScan::new(MetadataPosition { offset, epoch }, None, None);
        scan.segment(0, &segment(&[1, 1, 3]));
        (scan.reaches_snapshot(), scan.log.end_offset())
    };
    assert_eq!([read(1, 1), read(1, 2), read(7, 3)], [(true, 3), (false, 2), (false, 8)]);
}

#[test]
fn a_damaged_mark_is_not_believed() {
    let last = MetadataPosition { offset: 41, epoch: 7 };
    let mut bytes = render_flushed(last, Default::default());
    assert_eq!(parse_flushed(&bytes), Some(last));
    bytes[19] ^= 1;
    assert_eq!(parse_flushed(&bytes), None);
}

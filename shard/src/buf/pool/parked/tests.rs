use super::*;
use crate::buf::AppendChunk;

const MIB: usize = CHUNK_BYTES_MAX;

fn filled(pool: &mut BufferPool, bytes: usize, byte: u8) -> Option<AppendChunk> {
    let mut chunk = pool.take(bytes)?;
    chunk.append(&vec![byte; bytes]);
    Some(chunk)
}

/// Parks a whole huge page, in two pieces with the bytes 1 and 2.
fn park_page(pool: &mut BufferPool) -> [ParkedSlice; 2] {
    let chunks = [1, 2].map(|byte| filled(pool, MIB, byte).unwrap());
    let parked = chunks.map(|chunk| pool.park(&chunk.slice(0..MIB)));
    assert_eq!(pool.used_bytes(), 0);
    parked
}

/// Has Linux reclaim a range of the pool, as it does when the host is short of memory.
#[cfg(not(miri))]
fn reclaim(pool: &BufferPool, range: Range<usize>) {
    let start = pool.shared.region.at(range.start).as_ptr().cast();
    // SAFETY: this advice changes only the pages that the pool has declared to be discardable.
    assert_eq!(unsafe { libc::madvise(start, range.len(), libc::MADV_PAGEOUT) }, 0);
}

/// Does to one page what Linux may do to it while it is discardable.
fn discard(pool: &BufferPool, offset: usize) {
    assert!(pool.supers[offset / MIB].is_discardable);
    // SAFETY: nothing refers to the bytes of a discardable page.
    unsafe { pool.shared.region.at(offset).write_bytes(0, BLOCK_BYTES) };
}

#[test]
#[cfg_attr(miri, ignore = "it fills megabytes")]
fn a_page_leaves_the_budget_only_while_all_its_pieces_are_dormant() {
    let mut pool = BufferPool::new("test", 8 * MIB).unwrap();
    pool.set_budget(2 * MIB);
    let [first, second] = park_page(&mut pool);
    assert_eq!((pool.discardable_bytes(), pool.resident_bytes()), (2 * MIB, 0));
    assert!(pool.has_capacity(2 * MIB));

    let slice = pool.restore(&second).unwrap();
    assert!(slice.len() == MIB && slice.iter().all(|byte| *byte == 2));
    assert_eq!((pool.stranded_bytes(), pool.reading_bytes(), pool.free_bytes()), (MIB, MIB, 0));
    assert!(!pool.has_capacity(1));
    assert_eq!(pool.stranded_page(), Some(first.page()));

    drop(slice);
    assert!(pool.has_capacity(2 * MIB));
    pool.unpark(first);
    assert_eq!((pool.parked_bytes(), pool.discardable_bytes()), (2 * MIB, 2 * MIB));
    pool.unpark(second);
    assert_eq!((pool.parked_bytes(), pool.resident_bytes()), (0, 2 * MIB));
}

#[test]
#[cfg_attr(miri, ignore = "it fills megabytes")]
fn unparking_returns_a_page_to_the_system_if_the_budget_is_full() {
    for is_spliced in [false, true] {
        let mut pool = BufferPool::new("test", 8 * MIB).unwrap();
        pool.set_budget(2 * MIB);
        let parked = park_page(&mut pool);
        if is_spliced {
            pool.restore(&parked[0]).unwrap().mark_spliced();
        }
        let _others = [3, 4].map(|byte| filled(&mut pool, MIB, byte).unwrap());
        parked.into_iter().for_each(|slice| pool.unpark(slice));
        assert_eq!((pool.parked_bytes(), pool.resident_bytes()), (0, 2 * MIB));
        assert_eq!(pool.shared.region.resident_bytes(0).unwrap(), 0);
        assert!(!pool.shared.marks.is_spliced(0));
    }
}

#[test]
#[cfg_attr(miri, ignore = "it fills megabytes")]
fn the_loss_of_any_block_is_noticed_unless_it_had_only_zeros() {
    for (block, is_noticed) in [(0, true), (1, false), (2, true), (3, true), (4, false)] {
        let mut pool = BufferPool::new("test", 2 * MIB).unwrap();
        // The slice has one byte of the first block, and one of the fourth.
        let range = BLOCK_BYTES - 1..3 * BLOCK_BYTES + 1;
        let mut bytes = vec![9; MIB];
        bytes[BLOCK_BYTES..3 * BLOCK_BYTES - 1].fill(0);
        let mut chunk = pool.take(MIB).unwrap();
        chunk.append(&bytes);
        let neighbour = filled(&mut pool, MIB, 1).unwrap();
        let parked = [chunk.slice(range.clone()), neighbour.slice(0..1)].map(|it| pool.park(&it));
        drop((chunk, neighbour));
        assert_eq!(pool.used_bytes(), 0);

        discard(&pool, block * BLOCK_BYTES);
        let restored = pool.restore(&parked[0]).map(|slice| slice.to_vec());
        assert_eq!(restored, (!is_noticed).then(|| bytes[range].to_vec()), "block {block}");
    }
}

#[test]
#[cfg_attr(miri, ignore = "it fills megabytes")]
fn a_spliced_page_is_parked_only_below_the_limit_of_spliced_pages() {
    let mut pool = BufferPool::new("test", 4 * MIB).unwrap();
    let slices = [1, 2, 3].map(|byte| filled(&mut pool, MIB, byte).unwrap().slice(0..MIB));
    slices[0].mark_spliced();
    for (spliced_max, expected) in [(4 * MIB, [true; 3]), (2 * MIB, [false, false, true])] {
        pool.shared.marks.allow(Some(spliced_max));
        assert_eq!(slices.each_ref().map(|slice| pool.is_worth_parking(slice)), expected);
    }
}

#[test]
#[ignore = "needs huge pages, which Linux reclaims at once"]
#[cfg(not(miri))]
fn linux_takes_parked_pages_but_not_restored_ones() {
    let mut pool = BufferPool::new("test", 2 * MIB).unwrap();
    let parked = park_page(&mut pool);
    let slice = pool.restore(&parked[0]).unwrap();
    reclaim(&pool, 0..2 * MIB);
    assert!(slice.iter().all(|byte| *byte == 1));
    assert!(pool.restore(&parked[1]).unwrap().iter().all(|byte| *byte == 2));

    drop(slice);
    assert_eq!(pool.used_bytes(), 0);
    reclaim(&pool, 0..2 * MIB);
    assert_eq!(pool.shared.region.resident_bytes(0).unwrap(), 0);
    assert!(parked.iter().all(|slice| pool.restore(slice).is_none()));
}

/// Takes, parks, restores, splices and loses pieces at random.
#[test]
#[cfg(not(miri))]
fn restored_bytes_are_the_parked_ones_and_no_megabyte_is_lost() {
    const MEGABYTES: usize = 24;
    let (mut restored, mut lost) = (0, 0);
    for seed in 0..4 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut pool = BufferPool::new("test", MEGABYTES * MIB).unwrap();
        pool.set_budget(8 * MIB);
        let mut in_use: Vec<(Slice, u8)> = Vec::new();
        let mut parked: Vec<(ParkedSlice, u8)> = Vec::new();
        for _ in 0..3000 {
            let byte = random.u8(1..);
            if let Some(mut chunk) = pool.take(random.choice(&CHUNK_SIZES[2..]).copied().unwrap()) {
                chunk.append(&[byte; 64]);
                in_use.push((chunk.slice(0..64), byte));
            }
            while in_use.len() > random.usize(..4) {
                let (slice, byte) = in_use.swap_remove(random.usize(..in_use.len()));
                assert_eq!(*slice, [byte; 64]);
                if random.u8(..8) == 0 {
                    slice.mark_spliced();
                }
                if random.u8(..16) > 0 {
                    parked.push((pool.park(&slice), byte));
                }
            }
            while parked.len() > 10 + random.usize(..20) {
                pool.unpark(parked.remove(random.usize(..4)).0);
            }
            pool.reclaim();
            assert_eq!(pool.stranded_page().is_some(), pool.stranded_bytes() > 0);
            let Some((slice, byte)) = random.choice(&parked) else { continue };
            if pool.supers[slice.piece / MIB].is_discardable && random.bool() {
                discard(&pool, slice.piece);
            }
            match pool.restore(slice) {
                Some(slice) => {
                    restored += 1;
                    in_use.push((slice, *byte));
                }
                None => lost += 1,
            }
        }
        in_use.clear();
        parked.into_iter().for_each(|(slice, _)| pool.unpark(slice));
        // One megabyte may wait for the half of its page that has never been used.
        assert!(pool.free_bytes() >= 7 * MIB && pool.parked_bytes() == 0);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| pool.take(MIB))).len(), MEGABYTES);
    }
    assert!(restored > 1000 && lost > 20, "{restored} restored and {lost} lost");
}

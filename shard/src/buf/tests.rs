use std::time::{Duration, Instant};

use super::*;
use crate::fs::{File, FileOpenMode};

#[test]
fn appended_bytes_are_frozen_and_outlive_chunk_and_pool() {
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    let mut chunk = pool.take(16 << 10).unwrap();
    chunk.append(b"hello ");
    let early = chunk.slice(0..6);
    chunk.append(b"world");
    let late = chunk.slice(6..11);
    let both = chunk.slice(0..11).slice(4..8);
    drop(chunk);
    drop(pool);
    let thread = std::thread::spawn(move || late.to_vec());
    assert_eq!(&*early, b"hello ");
    assert_eq!(&*both, b"o wo");
    assert_eq!(thread.join().unwrap(), b"world");
}

/// Takes and returns chunks of all sizes at random, and marks some as spliced.
#[test]
#[cfg(not(miri))]
fn spliced_bytes_are_never_handed_out_again_and_no_megabyte_is_lost() {
    const MEGABYTES: usize = 12;
    const SPLICED: u8 = 0xff;
    for seed in 0..4 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut pool = BufferPool::new("test", MEGABYTES << 20).unwrap();
        let mut held = Vec::new();
        for _ in 0..2000 {
            if let Some(mut chunk) = pool.take(random.choice(CHUNK_SIZES).unwrap()) {
                // SAFETY: the byte is within the chunk, and has a value because mappings begin
                // zeroed. A spliced one that is still there shows that its page was not replaced.
                assert_ne!(unsafe { chunk.bytes().as_ptr().read_volatile() }, SPLICED);
                let is_spliced = random.u8(..4) == 0;
                chunk.append(&[if is_spliced { SPLICED } else { 1 }]);
                if is_spliced {
                    chunk.slice(0..1).mark_spliced();
                }
                held.push(chunk);
            }
            while held.len() > random.usize(..40) {
                held.swap_remove(random.usize(..held.len()));
            }
            if random.u8(..50) == 0 {
                pool.release(2 << 20);
            }
        }
        held.clear();
        assert_eq!(pool.free_bytes(), MEGABYTES << 20);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| pool.take(1 << 20))).len(), MEGABYTES);
    }
}

#[test]
fn appending_beside_a_reader_is_sound() {
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    let mut chunk = pool.take(16 << 10).unwrap();
    chunk.append(&[1; 100]);
    let slice = chunk.slice(0..100);
    let reader = std::thread::spawn(move || slice.iter().map(|b| u32::from(*b)).sum::<u32>());
    chunk.append(&[2; 100]);
    assert_eq!(reader.join().unwrap(), 100);
    assert_eq!(chunk.bytes()[100..], [2; 100]);
}

#[test]
#[cfg_attr(miri, ignore = "it writes files")]
fn a_range_is_written_whole_or_the_error_is_told() {
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    let mut chunk = pool.take(16 << 10).unwrap();
    chunk.append(&[7; 5000]);
    let range = chunk.write(0..8192);
    let path = std::env::temp_dir().join(format!("ringlog-buf-{}-range", std::process::id()));
    let file = File::open_buffered(&path, FileOpenMode::Create).unwrap();
    WriteRange::write_all(std::slice::from_ref(&range), &file, 4096).unwrap();
    let written = std::fs::read(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert_eq!((written.len(), &written[4096..9096]), (4096 + 8192, &[7; 5000][..]));
    assert!(written[..4096].iter().chain(&written[9096..]).all(|byte| *byte == 0));

    let full = File::open_buffered(std::path::Path::new("/dev/full"), FileOpenMode::Write).unwrap();
    let error = WriteRange::write_all(&[range], &full, 0).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
}

#[test]
fn the_budget_is_a_limit_and_comes_back() {
    let mut pool = BufferPool::new("test", 2 << 20).unwrap();
    let all: Vec<_> = std::iter::from_fn(|| pool.take(1 << 20)).collect();
    assert_eq!(all.len(), 2);
    assert!(pool.take(16 << 10).is_none());
    assert_eq!(pool.used_bytes(), 2 << 20);
    drop(all);
    assert_eq!(pool.used_bytes(), 0);
    let small: Vec<_> = std::iter::from_fn(|| pool.take(16 << 10)).collect();
    assert_eq!(small.len(), 128);
    assert!(pool.take(1 << 20).is_none());
}

#[test]
fn memory_counts_as_touched_room_only_after_its_first_use() {
    let mut pool = BufferPool::new("test", 64 << 20).unwrap();
    pool.touch_ahead(|| ()).unwrap();
    assert!(pool.has_capacity(1 << 20) && !pool.has_touched_capacity(1));
    drop(pool.take(1 << 20));
    assert!(pool.has_touched_capacity(1 << 20) && !pool.has_touched_capacity(32 << 20));
}

#[test]
fn gaps_between_small_chunks_are_no_touched_room() {
    let mut pool = BufferPool::new("test", 2 << 20).unwrap();
    pool.touch_ahead(|| ()).unwrap();
    let mut small: Vec<_> = std::iter::from_fn(|| pool.take(16 << 10)).collect();
    small.drain(1..small.len() - 1);
    assert!(!pool.has_touched_capacity(1 << 20));
    small.pop();
    assert!(pool.has_touched_capacity(1 << 20));
}

#[test]
fn the_thread_touches_memory_that_nobody_has_taken() {
    let mut pool = BufferPool::new("test", 2 << 20).unwrap();
    pool.touch_ahead(|| ()).unwrap();
    pool.touch_all();
    let deadline = Instant::now() + Duration::from_secs(120);
    while !pool.has_touched_capacity(2 << 20) {
        assert!(Instant::now() < deadline, "the thread does not work");
        std::thread::sleep(Duration::from_millis(10));
    }
    pool.take(1 << 20).unwrap().append(b"handed over");
}

#[test]
fn memory_that_is_touched_ahead_is_all_there() {
    let megabytes = 40;
    let mut pool = BufferPool::new("test", megabytes << 20).unwrap();
    pool.touch_ahead(|| ()).unwrap();
    pool.touch_all();
    let mut held: Vec<_> = std::iter::from_fn(|| pool.take(1 << 20)).collect();
    assert_eq!(held.len(), megabytes);
    for (at, chunk) in held.iter_mut().enumerate() {
        chunk.append(&[at as u8; 5000]);
    }
    for (at, chunk) in held.iter().enumerate() {
        assert_eq!(chunk.bytes(), [at as u8; 5000], "each is somebody's own");
    }
    drop(held);
    assert_eq!(pool.used_bytes(), 0);
}

#[test]
fn memory_of_every_size_comes_back_together() {
    let mut pool = BufferPool::new("test", 4 << 20).unwrap();
    let rounds = if cfg!(miri) { 3 } else { 200 };
    let mut seed = 7_u64;
    for _ in 0..rounds {
        let mut held = Vec::new();
        loop {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let size = CHUNK_SIZES[(seed >> 60) as usize % 4];
            match pool.take(size) {
                Some(chunk) => held.push(chunk),
                None => break,
            }
            if seed >> 33 & 3 == 0 {
                held.swap_remove((seed >> 40) as usize % held.len());
            }
        }
        drop(held);
        assert_eq!(pool.used_bytes(), 0);
        let whole: Vec<_> = std::iter::from_fn(|| pool.take(1 << 20)).collect();
        assert_eq!(whole.len(), 4);
    }
}

#[test]
fn pieces_dropped_elsewhere_return() {
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    for _ in 0..if cfg!(miri) { 3 } else { 100 } {
        let held: Vec<_> = std::iter::from_fn(|| pool.take(64 << 10)).collect();
        assert_eq!(held.len(), 16);
        let mut threads = Vec::new();
        for mut chunk in held {
            chunk.append(b"x");
            let slice = chunk.slice(0..1);
            threads.push(std::thread::spawn(move || drop(slice)));
            drop(chunk);
        }
        for thread in threads {
            thread.join().unwrap();
        }
        assert_eq!(pool.used_bytes(), 0);
    }
}

#[test]
fn a_write_is_padded_and_later_appends_do_not_change_it() {
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    let mut stale = pool.take(16 << 10).unwrap();
    stale.append(&[9; 16 << 10]);
    drop(stale);
    let mut chunk = pool.take(16 << 10).unwrap();
    chunk.append(&[1; 5000]);
    let mut write = chunk.write(0..8192);
    chunk.append(&[2; 100]);
    assert_eq!(write.parts().concat(), [&[1; 5000][..], &[0; 3192]].concat());
    write.advance(4096);
    assert_eq!(write.parts().concat(), [&[1; 904][..], &[0; 3192]].concat());
    drop(chunk);
    assert_eq!(pool.used_bytes(), 16 << 10);
    drop(write);
    assert_eq!(pool.used_bytes(), 0);
}

#[test]
#[should_panic(expected = "an append fits the chunk")]
fn an_append_past_the_capacity_is_a_bug() {
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    let mut chunk = pool.take(16 << 10).unwrap();
    chunk.append(&vec![0; (16 << 10) + 1]);
}

#[test]
fn a_read_buffer_freezes_without_a_copy() {
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    let mut read = pool.read_buf(10_000).unwrap();
    assert_eq!(read.capacity(), 16 << 10);
    let to = read.address_at(0);
    // SAFETY: the buffer is ours and has room for five bytes, which are then all written.
    unsafe {
        std::ptr::copy_nonoverlapping(b"bytes".as_ptr(), to, 5);
        read.set_len(5);
    }
    let slice = read.freeze();
    assert_eq!(&*slice, b"bytes");
    assert_eq!(slice.as_ptr(), to.cast_const());
    let written = pool.take(16 << 10).unwrap();
    assert_eq!((pool.used_bytes(), pool.reading_bytes()), (32 << 10, 16 << 10));
    drop(slice);
    assert_eq!((pool.used_bytes(), pool.reading_bytes()), (16 << 10, 0));
    drop(written);
    let _reused = pool.take(16 << 10).unwrap();
    assert_eq!((pool.used_bytes(), pool.reading_bytes()), (16 << 10, 0));
}

#[test]
fn scattered_free_pieces_are_no_room() {
    let mut pool = BufferPool::new("test", 2 << 20).unwrap();
    let mut held: Vec<_> = std::iter::from_fn(|| pool.take(256 << 10)).collect();
    held.retain(|chunk| chunk.serial() % 4 == 0);
    assert!(pool.free_bytes() > 1 << 20 && !pool.has_capacity(1));
    held.pop();
    assert!(pool.has_capacity(1 << 20) && !pool.has_capacity((1 << 20) + 1));
}

#[test]
fn only_whole_unused_pages_are_released_and_they_can_be_used_again() {
    let mut pool = BufferPool::new("test", 4 << 20).unwrap();
    let mut held: Vec<_> = std::iter::from_fn(|| pool.take(1 << 20)).collect();
    held[0].append(b"kept");
    held.truncate(1);
    pool.set_budget(1 << 20);
    pool.release(usize::MAX);
    assert_eq!(pool.resident_bytes(), 2 << 20);
    assert_eq!(&*held[0].slice(0..4), b"kept");
    assert!(!pool.has_capacity(1));
    held.extend(std::iter::from_fn(|| pool.take(1 << 20)));
    assert_eq!(held.len(), 4, "the budget can be overdrawn up to the capacity");
}

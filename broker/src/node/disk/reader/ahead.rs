//! Issues reads ahead of consumers that catch up, and serves their fetches from them.

use std::io;

use ringlog_machines::slab::Key;
use ringlog_shard::buf::ReadBuf;
use ringlog_storage::{DiskPlan, ReadPlan};

use super::{DiskReader, read_handle};
use crate::node::context::Context;
use crate::node::disk::read::{ColdRead, ReadFor, ReadOwner, within_a_read};
use crate::node::disk::read_ahead::{AHEAD_SHARE, Prefetch, State};
use crate::node::disk::scheduler::Class;

impl DiskReader {
    /// Serves a read from a prefetch, now or when the prefetch completes. Returns the read if no
    /// prefetch is available for it.
    pub fn find_ahead(
        &mut self,
        cx: &mut Context<'_>,
        read: ColdRead,
        plan: &DiskPlan,
    ) -> Option<ColdRead> {
        let Some(key) = cx.disk.read_ahead.find(read.slot, plan) else { return Some(read) };
        let part = cx.disk.read_ahead.prefetches.get_mut(key).expect("it was just found");
        match &mut part.state {
            State::Reading(Some(_)) => return Some(read),
            State::Reading(waiter) => *waiter = Some(read),
            State::Read(whole, _) => {
                let (plan, whole) = (part.plan.clone(), whole.clone());
                cx.disk.read_ahead.prefetches.remove(key);
                self.on_bytes_read(cx, read, &plan, &whole, Some(&whole));
            }
        }
        None
    }

    /// Prefetches the records from offset `next` if the consumer is reading sequentially. Called
    /// just before `read` is answered.
    pub fn read_ahead(&mut self, cx: &mut Context<'_>, read: &ColdRead, next: i64) {
        let ReadFor::Fetch { from, upto, bytes_max, .. } = read.purpose else { return };
        if !cx.disk.read_ahead.note_end(read.slot, from, next) || cx.world.stopping {
            return;
        }
        let Some(hosted) = cx.logs.get(read.slot) else { return };
        let plan = hosted.partition.log.read(next, upto, bytes_max, true).map(within_a_read);
        // The first read of another segment opens it.
        let Ok(ReadPlan::Disk(plan)) = plan else { return };
        let Some(file) = read_handle(cx, read.slot, plan.file) else { return };
        let is_idle = cx.disk.scheduler.is_free(cx.core.now(), Class::Read);
        if !is_idle || cx.disk.read_ahead.find(read.slot, &plan).is_some() {
            return;
        }
        cx.make_room(plan.bytes);
        let Some(buffer) = cx.core.pool().read_buf(plan.bytes) else { return };
        let memory_bytes = buffer.capacity();
        let allowed = cx.core.pool().budget_bytes() / AHEAD_SHARE;
        if cx.disk.read_ahead.memory_bytes() + memory_bytes > allowed {
            return;
        }
        let (slot, state) = (read.slot, State::Reading(None));
        let part = Prefetch { slot, plan: plan.clone(), memory_bytes, state };
        let by = ReadOwner::Ahead(cx.disk.read_ahead.prefetches.insert(part));
        self.read_file(cx, by, &file, &plan, buffer);
    }

    /// Handles the completion or failure of a prefetch.
    pub fn on_prefetch_done(
        &mut self,
        cx: &mut Context<'_>,
        key: Key,
        result: io::Result<u32>,
        buffer: Option<ReadBuf>,
    ) {
        let part =
            cx.disk.read_ahead.prefetches.remove(key).expect("prefetches stay while they are read");
        let State::Reading(waits) = part.state else { panic!("a part is read once") };
        let whole = result.map(|_| buffer.expect("a read on the ring has a buffer").freeze());
        match (whole, waits) {
            (Ok(whole), Some(read)) => {
                self.on_bytes_read(cx, read, &part.plan, &whole, Some(&whole));
            }
            (Ok(whole), None) => {
                let state = State::Read(whole, cx.core.now());
                cx.disk.read_ahead.prefetches.insert(Prefetch { state, ..part });
            }
            (Err(error), Some(read)) => self.read_failed(cx, &read, &error),
            // Drop the failed prefetch; a later fetch repeats the read and gets the error.
            (Err(_), None) => {}
        }
    }
}

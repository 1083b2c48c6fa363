//! Parks the messages of lanes that make no progress: they get a copy in `log/parked.rs`, and the checkpoint passes them.
//!
//! Otherwise one such message would keep all later segments on disk, and a reboot would dispatch them again. A parked
//! message stays in its lane, in its place. Only its content is read from elsewhere.

use std::{collections::BTreeMap, sync::Arc};

use narad_core::{Error, format::Offset};
use tokio::time::{Instant, sleep_until};

use super::{
    Lanes,
    lane::{Lane, Place},
};
use crate::{
    Staged,
    log::{
        destination::Route,
        parked::Found,
        retention::{AGE_CHECK, DoneSegments},
    },
};

/// On a disk with little room, messages are parked so many times sooner.
const SOONER: u32 = 8;

impl Lanes {
    /// Puts the messages that an earlier process has parked into their lanes. Call it before any other message enters.
    pub(super) fn enter_parked(self: &Arc<Self>, found: Found) {
        let state = &mut *self.state.lock();
        let checkpoint = state.entered;
        for (offset, (route, pinned)) in found {
            if self.was_committed(offset) {
                self.parked.release(&[offset]);
            } else if offset < checkpoint {
                // The others enter from the produce log.
                self.add_to_backlog(1);
                self.enter(state, route.clone(), [(Place { offset, pinned }, None)], None);
                state.with_lane(&route, |lane| lane.parked_to = checkpoint);
            }
        }
    }

    /// Returns true if the backlog has room for `messages`. Parked messages take the room only of stuck partitions.
    pub(crate) fn has_room_for(&self, messages: &[Staged]) -> bool {
        let (backlog, most) = (self.backlog(), self.options.backlog_records);
        let is_stuck = |one| self.state.lock().lanes.get(&Route::of(one)).is_some_and(Lane::has_parked);
        backlog < most
            || (backlog.saturating_sub(self.parked.count()) < most && !messages.iter().any(is_stuck))
    }

    /// Parks the lanes whose oldest message stays the same for `park_after`. Has no timer while no message waits.
    pub(super) async fn watch_for_stuck(self: Arc<Self>, retention: Arc<DoneSegments>) {
        let mut failing = false;
        // An earlier process may have left copies that are of no use.
        let mut has_waste = self.parked.has_waste();
        let mut age_check_at = Instant::now() + AGE_CHECK;
        loop {
            let changed = self.changed();
            if self.backlog() == 0 && self.parked.is_empty() && !has_waste {
                changed.await;
            } else {
                drop(changed);
            }
            let pause = self.options.park_after / if retention.is_short_of_room() { SOONER } else { 1 };
            let until = Instant::now() + pause;
            loop {
                tokio::select! {
                    biased;
                    () = sleep_until(until) => break,
                    () = self.parked.released.notified() => {
                        has_waste = true;
                        // The next step tries again, and reports the error.
                        _ = self.write_releases().await;
                    }
                }
            }
            let mut outcome = self.park(Lane::has_stalled).await;
            if age_check_at <= Instant::now() {
                age_check_at = Instant::now() + AGE_CHECK;
                has_waste |= self.parked.has_waste();
            }
            if has_waste || self.parked.has_releases() {
                let freed = self.free_parked_space().await;
                has_waste = freed.is_err();
                outcome = outcome.and(freed);
            }
            match outcome {
                Ok(()) => failing = false,
                Err(error) if !std::mem::replace(&mut failing, true) => {
                    tracing::error!(%error, "waiting messages cannot be parked, so the produce log grows; trying again");
                }
                Err(_) => {}
            }
        }
    }

    /// Parks all messages that wait now.
    pub(crate) async fn park_all(&self) -> Result<(), Error> {
        self.park(|lane| lane.oldest().is_some()).await
    }

    /// Makes sure that no start takes up the parked messages that are in their partitions by now. That includes those
    /// whose copy is being written.
    pub(crate) async fn write_releases(&self) -> Result<(), Error> {
        let _parking = self.parking.lock().await;
        self.parked.write_releases().await
    }

    /// Call it after [`stop`](Self::stop).
    pub(crate) async fn close_parked(&self) -> Result<(), Error> {
        let _parking = self.parking.lock().await;
        self.parked.close().await
    }

    /// Parks the messages that wait now in the lanes that are `chosen`.
    async fn park(&self, chosen: fn(&mut Lane) -> bool) -> Result<(), Error> {
        let (routes, end): (Vec<Route>, _) = {
            let state = &mut *self.state.lock();
            let routes =
                state.lanes.iter_mut().filter_map(|(route, lane)| chosen(lane).then(|| route.clone()));
            (routes.collect(), state.entered)
        };
        loop {
            let _parking = self.parking.lock().await;
            self.write_releases_meanwhile().await;
            let next = self.next_to_park(&routes, end);
            if next.is_empty() {
                return Ok(());
            }
            let offsets: Vec<Offset> = next.keys().copied().collect();
            let (messages, reached) = self.fetch(&offsets).await?;
            let copies = self.parked.copy(&messages).await?;
            let _moving = self.moving.write().await;
            let state = &mut *self.state.lock();
            let lane_of = |offset| state.lanes.get(*next.get(&offset)?);
            self.parked.adopt(copies, |offset| lane_of(offset).is_some_and(|lane| lane.has(offset)));
            for (offset, route) in next.into_iter().take(reached) {
                state.with_lane(route, |lane| lane.parked_to = offset.saturating_add(1));
            }
            self.announce();
        }
    }

    /// Keeps long work under the lock `parking` from holding back releases, which a crash would turn into repeats.
    async fn write_releases_meanwhile(&self) {
        // The next step tries again, and reports the error.
        _ = self.parked.write_releases().await;
    }

    /// Returns the first messages below `end` that these lanes have not parked.
    fn next_to_park<'a>(&self, routes: &'a [Route], end: Offset) -> BTreeMap<Offset, &'a Route> {
        let (mut state, most) = (self.state.lock(), self.options.batch_records.max(1));
        let mut next = BTreeMap::new();
        for route in routes {
            let offsets = state.with_lane(route, |lane| lane.unparked(most.saturating_sub(next.len())));
            next.extend(offsets.into_iter().filter(|&offset| offset < end).map(|offset| (offset, route)));
            if next.len() >= most {
                break;
            }
        }
        next
    }

    /// Deletes the copies that are of no use. If a few others are in the way, copies those again first.
    async fn free_parked_space(&self) -> Result<(), Error> {
        let _parking = self.parking.lock().await;
        // On a full disk, only the sweep makes room for the releases.
        let written = self.parked.write_releases().await;
        if !self.parked.sweep().await {
            return written;
        }
        let mut from = Offset::ZERO;
        loop {
            self.write_releases_meanwhile().await;
            // Only those that are still parked: a copy behind its release would bring the message back.
            let next = self.parked.next_from(from, self.options.batch_records.max(1));
            let (messages, reached) = self.fetch(&next).await?;
            let Some(last) = next.iter().take(reached).next_back() else { break };
            from = last.saturating_add(1);
            let copies = self.parked.copy(&messages).await?;
            let _moving = self.moving.write().await;
            self.parked.adopt(copies, |_| false);
            self.parked.set_mixed(true);
        }
        self.parked.set_mixed(false);
        self.parked.sweep().await;
        written
    }
}

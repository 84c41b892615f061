//! Simulated clients of the Watch API. When its node dies or stops answering, each resumes at another node from the
//! last token that it received.

use std::time::Duration;

use futures::FutureExt;
use quorate_consistency::Zookie;
use quorate_service::{StalenessBound, Watch, WatchEvent, WatchKinds, WatchStart};
use tokio::time::timeout;

use crate::client::{Answer, Clients, call};
use crate::history::Watched;
use crate::model::{SCHEMA, change, name};
use crate::net::{Event, Request};
use crate::workload::filter_of_relation;

/// A watcher leaves a node after this time without a message.
const QUIET: Duration = Duration::from_millis(2500);

impl Clients {
    /// Runs one watcher to the end of the run: from a token or a snapshot on, for all tuples or for one relation.
    pub async fn watch(self, start: Option<Zookie>, only: Option<&'static str>) {
        let place = {
            let mut activity = self.activity.lock();
            let snapshot = if start.is_none() { Some(Vec::new()) } else { None };
            let index = start.map_or(0, |zookie| zookie.revision.index());
            activity.watched.push(Watched { only, snapshot, start: index, through: index, ..Watched::default() });
            activity.watched.len() - 1
        };
        let mut last = start;
        loop {
            let node = self.any_node();
            let begun = self.net.moment();
            let (stream, mut events) = self.net.open_stream(node);
            let request = self.watch_request(node, stream, last, only);
            if let Some(Ok(Answer::Watching)) = self.ask(node, request).await {
                self.activity.lock().watched[place].streams += 1;
                while let Ok(Some(Ok(Event::Watch(event)))) = timeout(QUIET, events.recv()).await {
                    if last.is_none() {
                        self.activity.lock().watched[place].snapshot_seen = Some(self.seen(node, begun));
                    }
                    self.told(place, event, &mut last);
                }
            }
            drop(events);
            if last.is_none() {
                // The snapshot was incomplete, and begins anew.
                self.activity.lock().watched[place].snapshot = Some(Vec::new());
            }
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }

    fn watch_request(&self, node: usize, stream: u64, last: Option<Zookie>, only: Option<&'static str>) -> Request {
        let start = last.map_or(WatchStart::Snapshot, |zookie| WatchStart::After(zookie.encode()));
        let kinds = WatchKinds { schema: true, checkpoints: true };
        let filters = only.map(filter_of_relation).into_iter().collect();
        let watch = Watch { start, object_types: Vec::new(), filters, kinds };
        let net = self.net.clone();
        let store = self.store.id;
        Box::new(move |services| {
            async move {
                let mut told = services.watches.watch(call(store, StalenessBound::None), watch).await?;
                tokio::spawn(async move {
                    while let Some(event) = told.recv().await {
                        if !net.stream(node, stream, Some(event.map(Event::Watch))) {
                            return;
                        }
                    }
                    net.stream(node, stream, None);
                });
                Ok(Answer::Watching)
            }
            .boxed()
        })
    }

    fn told(&self, place: usize, event: WatchEvent, last: &mut Option<Zookie>) {
        let mut activity = self.activity.lock();
        let watched = &mut activity.watched[place];
        let (zookie, changes) = match event {
            WatchEvent::Snapshot { updates } => {
                if let Some(tuples) = &mut watched.snapshot {
                    tuples.extend(updates.iter().map(|update| name(&update.tuple)));
                }
                return;
            }
            WatchEvent::Tuples { updates, zookie, .. } => (zookie, updates.iter().map(change).collect()),
            WatchEvent::Schema { zookie, .. } => (zookie, vec![(true, SCHEMA.to_owned())]),
            WatchEvent::Checkpoint { zookie } => (zookie, Vec::new()),
        };
        let index = zookie.revision.index();
        if changes.is_empty() && last.is_none() {
            watched.start = index;
        }
        if !changes.is_empty() {
            watched.told.push((index, changes));
        }
        watched.through = watched.through.max(index);
        *last = Some(zookie);
    }
}

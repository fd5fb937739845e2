//! Starts the task that stores events.

use futures_util::FutureExt as _;
use queue::{EventRecorder, Queue};
use runtime::Tasks;

/// A recorder of events. Its vital task ends when the last clone is dropped and all events are stored.
#[track_caller]
pub fn event_recorder(queue: &Queue, tasks: &Tasks) -> EventRecorder {
    let (recorder, recording) = queue.event_recorder(api::encode_batch);
    tasks.spawn_vital("record events", recording.map(Ok));
    recorder
}

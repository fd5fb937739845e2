//! The group commits of the job streams.

use std::collections::HashMap;

use model::Class;

use crate::nats::group::{BatchLimits, Group, Item};
use crate::{Lane, LaneMap};

/// One group for every lane and class.
#[derive(Debug)]
pub(crate) struct Groups<T>(HashMap<(Lane, Class), Group<T>>);

impl<T: Item> Groups<T> {
    pub(crate) fn of(lanes: &LaneMap, limits: BatchLimits) -> Self {
        let streams = lanes.lanes().flat_map(|lane| Class::ALL.map(|class| (lane.clone(), class)));
        Self(streams.map(|stream| (stream, Group::new(limits))).collect())
    }

    pub(crate) fn group(&self, lane: &Lane, class: Class) -> Option<&Group<T>> {
        self.0.get(&(lane.clone(), class))
    }
}

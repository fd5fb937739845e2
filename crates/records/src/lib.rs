//! Typed records in the queue's buckets, the feed of events, and the choice of one leader among processes.

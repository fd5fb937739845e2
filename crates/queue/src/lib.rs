//! The durable queue on JetStream: streams, lanes, publishing, pulling, settling, events and
//! bodies.
//!
//! The only user of NATS. Does not look into payloads: services encode jobs and events.
//!
//! [`Queue`] connects, with [`Settings`], and hands out everything else:
//!
//! - `lanes`: which lane a job waits in, and which worker pulls it.
//! - `jobs`: publishes jobs ([`Publisher`]), pulls them ([`Puller`]), and makes waiting ones due ([`Waitlists`],
//!   [`Calendar`]).
//! - `stores`: the streams and buckets for events, bodies, records, suppressions, reports and webhooks.
//! - `inspect`: counts and finds waiting mail without pulling it.
//! - `cluster`: lets the processes of an installation find and query each other.
//! - `checks`: verifies that the servers store mail safely and have room for it.
//! - `nats`: building blocks that know nothing about mail.
//!
//! Invariants:
//!
//! - A publish succeeds only after JetStream has acknowledged it.
//! - A schedule never has a `Nats-Msg-Id` (ADR 4).
//! - No purge matches a message that a consumer delivers: nats-server would then skip others (ADR 49).
//! - The lease of a pulled job is renewed until the job is settled or returned.

mod checks;
mod cluster;
mod error;
mod inspect;
mod jobs;
mod lanes;
mod nats;
mod queue;
mod settings;
mod stores;

pub use checks::durability::ClusterStatus;
pub use checks::replicas::ReplicaStatus;
pub use cluster::heartbeats::Running;
pub use cluster::members::Members;
pub use cluster::peers::Peers;
pub use cluster::questions::Answers;
pub use cluster::requests::{Request, Topic};
pub use error::{QueueError, SetupError};
pub use inspect::backlogs::{Backlog, Backlogs};
pub use inspect::census::{Census, Place, Scope};
pub use inspect::selected::IsSelected;
pub use jobs::calendar::Calendar;
pub use jobs::publish::Publisher;
pub use jobs::publish::overdue::Extent;
pub use jobs::publish::scheduled_batch::{Batching, ScheduledBatch};
pub use jobs::publish::schedules::Due;
pub use jobs::publish::waiting::PendingSchedule;
pub use jobs::pull::job_lease::JobLease;
pub use jobs::pull::job_leases::{JobLeases, LeaseHandle};
pub use jobs::pull::{Pulled, PulledMessage, Puller};
pub use jobs::recall::{Recall, Recalled, WaitlistReader, Waitlists};
pub use lanes::lane::{Lane, Stage};
pub use lanes::map::LaneMap;
pub use lanes::own::{LaneName, LaneNameError, OwnLanes};
pub use lanes::waitlist::{Tag, Waitlist};
pub use nats::dial::{AddressError, check_monitor, check_servers};
pub use queue::Queue;
pub use settings::{Settings, SyncPolicy};
pub use stores::backup::{Backup, CopiedRecord};
pub use stores::bodies::{PutError, SharedBodies};
pub use stores::bucket::{Bucket, BucketName, BucketUpdate, ChangeError, Listing};
pub use stores::cancellations::{Cancellations, Canceller};
pub use stores::contents::{AdmittedContent, ContentRoom, Contents, PulledContent};
pub use stores::cursor::Cursor;
pub use stores::dmarc::DmarcStore;
pub use stores::events::compression::decompress_events;
pub use stores::events::{Encode, EventReader, EventRecorder, RecordedBatch, Since};
pub use stores::failures::{Failures, PulledFailure, StoredFailure};
pub use stores::opt_outs::OptOuts;
pub use stores::reports::{PulledReport, Reports};
pub use stores::retention::Retention;
pub use stores::streams::TLS_POLICIES_AGE;
pub use stores::suppressions::{StoredShard, SuppressionStore, SuppressionUpdate};
pub use stores::usage::{ReaderLag, StreamUsage, Usage};
pub use stores::webhooks::{
    Outbox, OutboxEntry, OutboxSize, OutboxSizes, Outboxes, WaitingRequest,
};

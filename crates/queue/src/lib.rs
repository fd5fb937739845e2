//! The durable queue on JetStream: streams, lanes, publishing, pulling, settling, events and
//! bodies.
//!
//! The only user of NATS. Does not look into payloads: services encode jobs and events.
//!
//! [`Queue`] connects, with [`Settings`], and hands out everything else:
//!
//! - `lanes`: which lane a job waits in, and which worker pulls it.
//! - `jobs`: stores jobs ([`Publisher`]), makes waiting ones ready ([`Waitlists`]), and pulls them ([`Puller`]).
//! - `stores`: the streams and buckets for events, bodies, records, suppressions, reports and webhooks.
//! - `job_counter`: counts the mail in the queue without pulling it.
//! - `cluster`: lets the processes of an installation find and query each other.
//! - `checks`: verifies that the servers store mail safely and have room for it.
//! - `replicas`: finds a server with damaged replicas.
//! - `nats`: building blocks that know nothing about mail.
//!
//! Invariants:
//!
//! - A publish succeeds only after JetStream has acknowledged it.
//! - A waiting job is never stored with its own id as `Nats-Msg-Id` (ADR 4).
//! - No purge matches a message that a consumer delivers: nats-server would then skip others (ADR 49).
//! - The lease of a pulled job is renewed until the job is settled or returned.

mod checks;
mod cluster;
mod error;
mod job_counter;
mod jobs;
mod lanes;
mod nats;
mod queue;
mod replicas;
mod settings;
mod stores;

pub use checks::durability::{ClusterStatus, write_error};
pub use checks::replicas::ReplicaStatus;
pub use cluster::heartbeats::Running;
pub use cluster::members::Members;
pub use cluster::peers::Peers;
pub use cluster::questions::Answers;
pub use cluster::requests::{Request, Topic};
pub use error::{QueueError, SetupError};
pub use job_counter::{JobCounter, Place, Scope};
pub use jobs::batch::Batching;
pub use jobs::publish::{JobRef, Publisher, Recipients};
pub use jobs::pull::job_lease::JobLease;
pub use jobs::pull::job_leases::{JobLeases, LeaseHandle};
pub use jobs::pull::{Pulled, Puller};
pub use jobs::waiting::find::WaitingJob;
pub use jobs::waiting::promote::{Promoted, PromotionRequest, WaitlistReader};
pub use jobs::waiting::review::Review;
pub use jobs::waiting::waitlist::{Tag, WaitReason, Waitlist};
pub use jobs::waiting::waitlists::Waitlists;
pub use lanes::lane::{Lane, Stage};
pub use lanes::map::LaneMap;
pub use nats::dial::{AddressError, check_monitor, check_servers};
pub use queue::Queue;
pub use replicas::scrub::{Damage, Scrub};
pub use settings::{Settings, SyncPolicy};
pub use stores::backup::{Backup, CopiedRecord};
pub use stores::bodies::{PutError, SharedBodies};
pub use stores::bucket::{Bucket, BucketName, BucketUpdate, ChangeError, Listing};
pub use stores::cancellations::{Cancellations, Canceller};
pub use stores::contents::{AdmittedContent, ContentCapacity, Contents, PulledContent};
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

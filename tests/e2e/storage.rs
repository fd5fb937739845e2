//! The queue: lanes, batches, leases and stored bodies.

mod a_backlog_costs_little;
mod a_big_domain_is_spread_over_the_lanes;
mod a_delivered_message_leaves_little;
mod a_duplicated_job_is_sent_once;
mod a_promotion_moves_each_job_once;
mod a_redelivered_job_is_sent_once;
mod accepted_means_synced;
mod an_expired_job_lease_stays_invalid;
mod lanes_move_to_live_workers;
mod one_machine_has_one_lane;
mod ready_jobs_are_batched;
pub(crate) mod records_have_one_mechanism;
mod removed_records_leave_nothing;
mod scheduled_jobs_are_batched;
mod shared_bodies_leave_the_store;
mod the_limits_fit_the_storage;
mod the_queue_sets_itself_up;
mod unread_events_are_released_at_shutdown;
mod unsettled_jobs_are_not_sent_twice;

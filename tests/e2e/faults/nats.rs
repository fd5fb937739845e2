//! A nats-server that falls silent, is cut off, or comes back without its data.

mod a_silent_server_is_noticed;
mod a_wiped_queue_is_set_up_again;
mod clients_leave_an_isolated_server;
mod one_bad_disk_loses_nothing;

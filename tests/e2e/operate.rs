//! Running an installation: the commands, health checks and telemetry.

mod a_hung_collector_delays_nothing;
mod a_message_has_one_trace;
mod all_in_one_process;
mod embedded_mode_survives_restarts;
mod exit_codes_tell_whether_to_try_again;
mod init_leads_to_a_signed_message;
mod mismatched_settings_are_logged;
mod nothing_fills_up_unseen;
mod one_domains_mail_can_be_removed;
mod operators_see_what_limits_mail;
mod stored_data_stays_readable;
mod suspended_mail_waits;
mod the_cli_keeps_its_conventions;
mod the_cli_supports_tls;
mod the_demo_leaves_nothing_behind;
mod the_health_port_reports_health;
mod the_trial_works_as_it_says;
mod top_answers_at_once;
mod verify_ends_under_load;
mod waiting_mail_is_counted;

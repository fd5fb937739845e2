//! The API as HTTP and JSON.

mod a_bad_request_says_what_to_correct;
mod every_protocol_gives_the_same_mail;
mod http_has_every_kind_of_call;
mod other_vendors_apis_are_views_of_ours;
mod the_api_takes_what_mail_can_be;
mod the_console_gives_no_more_than_its_key;

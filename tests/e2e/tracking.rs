//! Open and click tracking.

mod links_outlive_an_outage;
mod opens_and_clicks_become_events;
mod reader;

//! DANE and MTA-STS, against unbound with signed zones, an HTTPS server, and an attacker on the way.

mod dane_is_obeyed;
mod faulty_resolvers_stop_only_dane_mail;
mod mta_sts_is_obeyed;

mod dns;
mod servers;
mod world;

//! The proxy, the checks of sources, and warm-up.

mod the_proxy_carries_only_our_mail;

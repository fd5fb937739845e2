//! Tenants with their keys, quotas and sending domains.

mod a_domain_moves_with_its_dns;
mod a_patch_changes_only_what_it_names;
mod a_removed_tenant_leaves_nothing;
mod a_revoked_key_is_refused;
mod a_tenant_cannot_defy_the_administrator;
mod an_unreadable_tenant_keeps_its_quota;
mod another_tenants_message_is_not_found;
mod apply_makes_the_state_match_a_file;
mod content_is_kept_by_choice;
mod one_tenant_cannot_fill_the_storage;
mod quotas_hold_over_all_ingests;
mod sending_domains_pass_authentication;
mod tenants_are_isolated;

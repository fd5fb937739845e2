//! Chooses the installation's own domain, which adds a second signature to the mail of tenants (ADR 98).

use model::SendingDomain;

/// The oldest of the `domains` that belongs to the tenant `operator` and has its DKIM key in DNS.
/// So a new domain takes over only when the old one is removed or loses its key, and can be
/// registered with the providers before that.
pub fn installation_domain<'a>(
    domains: impl Iterator<Item = &'a SendingDomain>,
) -> Option<&'a SendingDomain> {
    let usable = domains.filter(|domain| domain.tenant.is_operator() && domain.is_proven());
    usable.min_by_key(|domain| domain.added_at)
}

#[cfg(test)]
mod tests {
    use model::{DomainState, Timestamp};

    use super::*;

    #[test]
    fn the_oldest_proven_domain_of_the_operator_signs() {
        let domain = |tenant: &str, second, key_is_published| SendingDomain {
            state: DomainState::Verified,
            key_is_published,
            ..SendingDomain::new(
                tenant.parse().unwrap(),
                "mail.example".parse().unwrap(),
                Timestamp::from_second(second).unwrap(),
            )
        };
        let domains = [
            domain("acme", 1, true),
            domain("operator", 2, false),
            domain("operator", 4, true),
            domain("operator", 3, true),
        ];
        assert_eq!(installation_domain(domains.iter()), Some(&domains[3]));
        assert_eq!(installation_domain(domains[..2].iter()), None);
    }
}

//! Domains of e-mail addresses (RFC 5321, section 4.1.2), compared in normalized ASCII form.

use url::Host;

const SUBDOMAINS: &str = "*.";

/// An entry of `allowedEmailDomains`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AllowedDomain {
    Exact(String),
    /// All subdomains, without the domain itself. Starts with a dot.
    Subdomains(String),
}

impl AllowedDomain {
    /// Parses `example.com` or `*.example.com`.
    pub(super) fn parse(text: &str) -> Option<AllowedDomain> {
        match text.strip_prefix(SUBDOMAINS) {
            None => normalized(text).map(AllowedDomain::Exact),
            Some(parent) => {
                normalized(parent).map(|it| AllowedDomain::Subdomains(format!(".{it}")))
            }
        }
    }

    /// Expects a domain from [`domain_of`].
    pub(super) fn matches(&self, domain: &str) -> bool {
        match self {
            AllowedDomain::Exact(allowed) => domain == allowed,
            AllowedDomain::Subdomains(parent) => {
                domain.strip_suffix(parent.as_str()).is_some_and(|rest| !rest.is_empty())
            }
        }
    }
}

/// The domain of an e-mail address. None if there is none, or if the address is ambiguous to
/// parsers.
pub(super) fn domain_of(email: &str) -> Option<String> {
    let (local, domain) = email.rsplit_once('@')?;
    let quoted = local.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let is_quoted = quoted.is_some_and(|text| !text.contains('"'));
    if local.is_empty() || (local.contains('@') && !is_quoted) {
        return None;
    }
    normalized(domain)
}

/// Lower case, Punycode for internationalized names, without a dot at the end.
fn normalized(domain: &str) -> Option<String> {
    // `Host::parse` decodes percent-encoding, which e-mail addresses do not have.
    if domain.contains(['%', '*']) {
        return None;
    }
    match Host::parse(domain).ok()? {
        Host::Domain(name) => {
            let name = name.strip_suffix('.').unwrap_or(&name);
            let is_name = !name.is_empty() && name.split('.').all(|label| !label.is_empty());
            is_name.then(|| name.to_owned())
        }
        Host::Ipv4(_) | Host::Ipv6(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(allowed: &str, email: &str) -> bool {
        let allowed = AllowedDomain::parse(allowed).unwrap();
        domain_of(email).is_some_and(|domain| allowed.matches(&domain))
    }

    #[test]
    fn only_addresses_of_allowed_domains_match() {
        for (allowed, email, expected) in [
            ("partner.example", "ann@partner.example", true),
            ("partner.example", "ann@PARTNER.Example", true),
            ("Partner.EXAMPLE", "ann@partner.example", true),
            ("partner.example", "ann@partner.example.", true),
            ("partner.example.", "ann@partner.example", true),
            ("partner.example", "ann@partner.example..", false),
            ("partner.example", "ann@mail.partner.example", false),
            ("partner.example", "ann@notpartner.example", false),
            ("partner.example", "ann@partner.example.evil", false),
            ("partner.example", "ann@example", false),
            ("partner.example", "partner.example", false),
            ("partner.example", "@partner.example", false),
            ("partner.example", "ann@", false),
            ("partner.example", "", false),
            ("partner.example", "boss@company.example@partner.example", false),
            ("partner.example", "ann@partner.example@company.example", false),
            ("partner.example", "\"boss@company.example\"@partner.example", true),
            ("company.example", "\"boss@company.example\"@partner.example", false),
            ("partner.example", "\"@partner.example", true),
            ("partner.example", "\"a\"@b@partner.example", false),
            ("partner.example", "\"a\"@\"b\"@partner.example", false),
            ("partner.example", "ann@partner.example ", false),
            ("partner.example", "ann@partner%2Eexample", false),
            ("partner.example", "ann@[192.0.2.1]", false),
            ("bücher.example", "ann@xn--bcher-kva.example", true),
            ("xn--bcher-kva.example", "ann@BÜCHER.example", true),
            ("bücher.example", "ann@bucher.example", false),
            ("*.partner.example", "ann@mail.partner.example", true),
            ("*.partner.example", "ann@a.b.partner.example", true),
            ("*.partner.example", "ann@partner.example", false),
            ("*.partner.example", "ann@notpartner.example", false),
        ] {
            assert_eq!(is_allowed(allowed, email), expected, "{allowed} {email}");
        }
    }

    #[test]
    fn invalid_domains_are_rejected() {
        for wrong in
            ["", "*", "*.", ".", "@partner.example", "a b", "*.*.example", "a..b", "192.0.2.1"]
        {
            assert_eq!(AllowedDomain::parse(wrong), None, "{wrong}");
        }
    }
}

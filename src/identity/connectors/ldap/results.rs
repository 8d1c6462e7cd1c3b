//! What the results of LDAP requests mean (RFC 4511, section 4.1.9).

use ldap3::LdapResult;

use super::super::error::ConnectorError;

/// Asks for the reason of a rejected bind, in the password policy of OpenLDAP and others.
pub(super) const PASSWORD_POLICY_CONTROL: &str = "1.3.6.1.4.1.42.2.27.8.5.1";
/// The value of its response with the error `passwordExpired`.
const POLICY_PASSWORD_EXPIRED: &[u8] = b"\x30\x03\x81\x01\x00";

const OPERATIONS_ERROR: u32 = 1;
const TIME_LIMIT_EXCEEDED: u32 = 3;
pub(super) const SIZE_LIMIT_EXCEEDED: u32 = 4;
const STRONGER_AUTH_REQUIRED: u32 = 8;
const REFERRAL: u32 = 10;
const ADMIN_LIMIT_EXCEEDED: u32 = 11;
const CONFIDENTIALITY_REQUIRED: u32 = 13;
const CONSTRAINT_VIOLATION: u32 = 19;
pub(super) const NO_SUCH_OBJECT: u32 = 32;
const INVALID_DN_SYNTAX: u32 = 34;
const INAPPROPRIATE_AUTHENTICATION: u32 = 48;
const INVALID_CREDENTIALS: u32 = 49;
const INSUFFICIENT_ACCESS: u32 = 50;
const BUSY: u32 = 51;
const UNAVAILABLE: u32 = 52;
const UNWILLING_TO_PERFORM: u32 = 53;

/// How a request is authenticated. The remedies of some errors depend on this.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BindKind {
    Anonymous,
    Account,
}

/// Why a server rejected credentials. Servers report an expiry only for the correct password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rejection {
    PasswordExpired,
    AccountExpired,
    Disabled,
    Locked,
    Restricted,
    /// Most servers do not tell a wrong password from the other causes.
    Unspecified,
}

impl Rejection {
    fn of(result: &LdapResult) -> Rejection {
        let is_expired = result.ctrls.iter().any(|control| {
            control.1.ctype == PASSWORD_POLICY_CONTROL
                && control.1.val.as_deref() == Some(POLICY_PASSWORD_EXPIRED)
        });
        // Active Directory: "…, comment: AcceptSecurityContext error, data 773, v1db1".
        match result.text.split(", ").find_map(|part| part.strip_prefix("data ")) {
            Some("532" | "773") => Rejection::PasswordExpired,
            Some("701") => Rejection::AccountExpired,
            Some("533") => Rejection::Disabled,
            Some("775") => Rejection::Locked,
            Some("530" | "531") => Rejection::Restricted,
            _ if is_expired => Rejection::PasswordExpired,
            _ => Rejection::Unspecified,
        }
    }

    fn reason(self) -> &'static str {
        match self {
            Rejection::PasswordExpired => "the password has expired or must be changed",
            Rejection::AccountExpired => "the account has expired",
            Rejection::Disabled => "the account is disabled",
            Rejection::Locked => "the account is locked",
            Rejection::Restricted => {
                "the account may not log on at this time or from this computer"
            }
            Rejection::Unspecified => "the password is wrong or the account is not usable",
        }
    }
}

/// Whether the bind of a user succeeded. A locked account looks like a wrong password, because
/// servers report the lock for any password.
pub(super) fn check_user_bind(dn: &str, result: &LdapResult) -> Result<bool, ConnectorError> {
    // 389 Directory Server is unwilling to bind disabled accounts.
    if ![INVALID_CREDENTIALS, CONSTRAINT_VIOLATION, UNWILLING_TO_PERFORM].contains(&result.rc) {
        return check(result, BindKind::Account).map(|()| true);
    }
    let rejection = Rejection::of(result);
    let code = result.rc;
    let reason = rejection.reason();
    tracing::info!(?dn, code, response = result.text, "LDAP bind of the user rejected: {reason}");
    match rejection {
        Rejection::PasswordExpired => Err(ConnectorError::PasswordExpired),
        Rejection::AccountExpired => Err(ConnectorError::AccountExpired),
        Rejection::Disabled
        | Rejection::Locked
        | Rejection::Restricted
        | Rejection::Unspecified => Ok(false),
    }
}

pub(super) fn check_search_bind(result: &LdapResult, bind: BindKind) -> Result<(), ConnectorError> {
    if ![INVALID_CREDENTIALS, CONSTRAINT_VIOLATION].contains(&result.rc) {
        return check(result, bind);
    }
    let rejection = Rejection::of(result);
    Err(ConnectorError::InvalidConfig(if rejection == Rejection::Unspecified {
        "bindDN or bindPW is wrong".to_owned()
    } else {
        format!("bindDN cannot be used: {}: correct this in the directory", rejection.reason())
    }))
}

fn access_denied() -> ConnectorError {
    ConnectorError::InvalidConfig("access denied: set a bindDN that may search".to_owned())
}

pub(super) fn check(result: &LdapResult, bind: BindKind) -> Result<(), ConnectorError> {
    if result.rc == 0 {
        return Ok(());
    }
    tracing::warn!(code = result.rc, reason = result.text, "LDAP request failed");

    let is_anonymous = bind == BindKind::Anonymous;
    let reason = match result.rc {
        BUSY | UNAVAILABLE => return Err(ConnectorError::Unavailable("the LDAP server is busy")),
        TIME_LIMIT_EXCEEDED | SIZE_LIMIT_EXCEEDED | ADMIN_LIMIT_EXCEEDED => {
            return Err(ConnectorError::InvalidResponse(
                "a limit of the LDAP server was exceeded: raise it for bindDN, or restrict the \
                 search with a filter",
            ));
        }
        STRONGER_AUTH_REQUIRED | CONFIDENTIALITY_REQUIRED => {
            "the LDAP server requires encryption or signing: remove insecureNoSSL, and use port \
             636 or startTLS"
        }
        OPERATIONS_ERROR | INAPPROPRIATE_AUTHENTICATION | UNWILLING_TO_PERFORM if is_anonymous => {
            "the LDAP server does not allow anonymous searches: set bindDN and bindPW"
        }
        NO_SUCH_OBJECT if is_anonymous => {
            "unknown baseDN, or it is hidden from anonymous searches: correct it, or set bindDN"
        }
        NO_SUCH_OBJECT => "unknown baseDN",
        REFERRAL => "unknown baseDN: the server refers to another one, so correct baseDN or host",
        INVALID_DN_SYNTAX => "bindDN or baseDN is not a distinguished name",
        INSUFFICIENT_ACCESS => return Err(access_denied()),
        code => &format!("the LDAP server returned result code {code}"),
    };
    Err(ConnectorError::InvalidConfig(reason.to_owned()))
}

//! The gRPC services. Handlers convert requests and responses, and contain no business rules.

use muster_state::auth::user_name::UserName;

/// Implements the RPCs of a service. Each group has a body, and then the RPCs that run it, each with the
/// function that the body calls as its handler.
macro_rules! methods {
    (
        impl $api:path, for $service:ty;
        $(
            |$this:ident, $request:ident, $handler:ident| $body:block
            $($method:ident($asked:ty) -> $answer:ty: $function:expr;)+
        )+
    ) => {
        impl $api for $service {
            $($(
                async fn $method(
                    &self,
                    $request: tonic::Request<$asked>,
                ) -> Result<tonic::Response<$answer>, tonic::Status> {
                    let $this = self;
                    let $handler = $function;
                    $body
                }
            )+)+
        }
    };
}

pub(crate) mod admin;
pub(crate) mod agent_heartbeat;
pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod auto_join;
pub(crate) mod backup;
pub(crate) mod console;
pub(crate) mod enterprise;
pub(crate) mod fleet;
pub(crate) mod group_settings;
pub(crate) mod health;
mod heartbeat;
pub(crate) mod id_conflicts;
pub(crate) mod identity;
pub(crate) mod incident;
pub(crate) mod license;
pub(crate) mod management;
pub(crate) mod membership;
pub(crate) mod notification;
pub(crate) mod own_addresses;
pub(crate) mod provider;
pub(crate) mod replica;
pub(crate) mod restore;
pub(crate) mod version;

/// A bare e-mail address names a user.
fn with_user_prefix(name: String) -> String {
    let is_address = name.contains('@') && !name.contains(':');
    if is_address { UserName::of_address(&name).into_principal() } else { name }
}

/// A handler returns its message, or a whole response if it adds metadata.
fn into_response<T>(answer: impl Into<tonic::Response<T>>) -> tonic::Response<T> {
    answer.into()
}

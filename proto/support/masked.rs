//! `Debug` for messages with secrets. It omits them, so that log messages, panics and failed
//! assertions cannot contain them.

use std::fmt;

/// Printed instead of a secret.
pub struct Hidden;

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Implements `Debug` for messages with the fields to print and those to hide. The destructuring
/// ensures that no field is missing. `SECRET` in `build.rs` lists the same messages.
#[macro_export]
macro_rules! masked {
    ($($message:path { $($shown:ident),* } hides { $($hidden:ident),+ })*) => {$(
        impl std::fmt::Debug for $message {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let Self { $($shown,)* $($hidden: _,)+ } = self;
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($shown), $shown))*
                    $(.field(stringify!($hidden), &$crate::Hidden))+
                    .finish()
            }
        }
    )*};
}

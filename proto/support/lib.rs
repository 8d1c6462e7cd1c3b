//! What the generated messages and services use.

mod codec;
mod masked;

pub use trait_variant;

pub use self::codec::SmallBuffers;
pub use self::masked::Hidden;

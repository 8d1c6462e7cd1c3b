//! What the generated messages and services use.
//!
//! tonic's calls are generic over the types of their messages, so the compiler would generate the
//! whole call again for each RPC. The generated code therefore uses [`client`] and [`server`], which
//! encode and decode the messages themselves, and give tonic only bytes. A server does not use
//! tonic's calls at all for an RPC without a stream; see [`single_message`].

pub mod client;
mod codec;
mod masked;
pub mod server;
pub mod single_message;

pub use trait_variant;

pub use self::codec::Encoded;
pub use self::masked::Hidden;

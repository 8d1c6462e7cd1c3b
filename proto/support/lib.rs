//! What the generated messages and services use.
//!
//! tonic's calls are generic over the types of their messages, so the compiler would generate the
//! whole call again for each RPC. The generated code therefore uses [`client`] and [`server`], which
//! encode and decode the messages themselves. A client gives tonic only bytes, and a server uses
//! tonic only to send a stream.

pub mod client;
mod codec;
mod masked;
pub mod server;
pub mod single_message;

pub use self::codec::Encoded;
pub use self::masked::Hidden;

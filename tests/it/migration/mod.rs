//! Migration from Pachyderm's enterprise server.

mod postgres_connection;
mod sources;
mod values;

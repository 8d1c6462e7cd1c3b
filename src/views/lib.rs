//! What the API, the console and the command line derive alike from the messages of the API.

pub mod audit;
pub mod availability;
pub mod cluster;
pub mod cluster_csv;
pub mod condition;
pub mod denials;
pub mod directory;
pub mod effects;
pub mod enrollment;
pub mod fleet;
pub mod group_health;
pub mod incident;
mod json;
pub mod label;
pub mod license;
pub mod management;
pub mod own_access;
pub mod review;
pub mod roles;
pub mod shell;
pub mod silences;
pub mod similar;
pub mod upgrade;
pub mod urgency;
pub mod user_address;
pub mod users;

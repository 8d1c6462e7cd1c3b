//! How earlier levels follow a directory.

mod level5;
mod level6;

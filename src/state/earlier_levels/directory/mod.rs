//! How earlier levels follow a directory.

mod level6;

//! Rules for the sources of this project.

mod crates;
mod forbidden_names;
mod internals;
mod links;
mod reference;
mod requirements;
mod runner;

//! Rules for the sources of this project.

mod links;
mod module_dependencies;
mod reference;
mod requirements;

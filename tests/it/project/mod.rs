//! Rules for the sources of this project.

mod module_dependencies;
mod reference;
mod requirements;

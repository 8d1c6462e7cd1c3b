//! Fuzz targets. As ordinary tests, they run a limited number of inputs; `../run` runs them with
//! libFuzzer.

mod codes;
mod commands;
mod disk;
mod files;
mod keys;
mod kinds;
mod ldap;
mod members;
mod peers;
mod replay;
mod saml;
mod texts;

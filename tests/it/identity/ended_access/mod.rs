//! Access that was removed stays removed. Each credential is judged by using it.

mod accounts;
mod leaving;
mod offboarding;
mod people;
mod scim;
mod site;
mod table;

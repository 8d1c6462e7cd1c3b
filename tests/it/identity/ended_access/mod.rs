//! Access that was removed stays removed. Each credential is judged by using it.

mod accounts;
mod people;
mod site;
mod table;

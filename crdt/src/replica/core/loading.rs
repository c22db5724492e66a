//! Brings documents into memory: loads their histories, builds their views, and quarantines the invalid changes that a
//! build finds.

mod background;
mod histories;
mod quarantine;
mod space;
mod validation;
mod views;

//! Tests of the real binaries. Each test starts its own coordinators on loopback.

mod access;
mod adoption;
mod api;
mod api_schema;
mod attacks;
mod ca;
mod certificates;
mod clock;
mod console;
mod coordinators;
mod disk;
mod floods;
mod lifecycle;
mod linearizable;
mod moved;
mod notifications;
mod operators;
mod protocol;
mod reads;
mod rebuild;
mod recovery;
mod tokens;

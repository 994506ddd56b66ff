//! Tests of the quorum alone. [`world`] runs several nodes over a simulated network and simulated
//! disks, and checks the safety rules after every step. [`seeds`] drives it at random, and
//! [`scenarios`] step by step.

mod files;
mod node;
mod scenarios;
mod seeds;
mod world;

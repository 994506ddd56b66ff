//! The error type of every experiment.

/// Why an experiment stopped. The message is a sentence for the person who ran it.
pub type Failure = Box<dyn std::error::Error>;

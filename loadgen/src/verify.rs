//! `--verify`: a producer writes a [`stamp`] into each message, and a consumer's [`checker`] finds
//! the gaps and repetitions. The [`ack_log`] also reveals acknowledged messages missing at the end.

pub mod ack_log;
pub mod checker;
pub mod stamp;

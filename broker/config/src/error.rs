//! What can be wrong with a configuration. Only the operator can correct it, so these errors are
//! texts for the operator.

use std::fmt::Display;

/// Everything that is wrong with a configuration. It is displayed with a line for each problem.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .problems.join("\n"))]
pub struct ConfigError {
    /// Each of these begins with the place where the value was given.
    pub problems: Vec<String>,
}

/// Why one value cannot be used, and what to do about it. The caller adds the value's place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidValue(String);

impl InvalidValue {
    /// A refusal with this reason.
    pub fn new(why: impl Display) -> InvalidValue {
        InvalidValue(why.to_string())
    }
}

/// Makes an [`InvalidValue`] from the arguments of `format!`.
macro_rules! invalid {
    ($($argument:tt)+) => {
        $crate::error::InvalidValue::new(format_args!($($argument)+))
    };
}
pub(crate) use invalid;

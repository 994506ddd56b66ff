//! Changes this broker's logger levels, for IncrementalAlterConfigs (KIP-412).
//!
//! The levels belong to the process, so no controller is asked.

use ringlog_controller::decisions::alter::{AlterConfigOp, ResourceChange, check_form};
use ringlog_metadata::MetadataError;
use ringlog_metrics::audit::{Auditor, Change, Outcome};
use ringlog_metrics::loggers;
use ringlog_metrics::loggers::{LEVELS, Loggers, ROOT};
use ringlog_wire::error::ErrorCode;
use tracing::level_filters::LevelFilter;

/// Makes all changes of a broker logger resource, or none of them.
pub(crate) fn alter(
    auditor: &Auditor,
    resource: &ResourceChange,
    validate_only: bool,
) -> Result<(), MetadataError> {
    let invalid = |text: &str| MetadataError::new(ErrorCode::InvalidRequest, text);
    check_form(resource)?;
    resource.name.as_ref().map_err(|why| invalid(&why.0))?;
    let mut loggers = loggers::lock().ok_or_else(|| invalid("This process has no loggers."))?;
    let levels = resource
        .changes
        .iter()
        .map(|(name, op, value)| new_level(&loggers, name, *op, value.as_deref()));
    let levels: Vec<_> = levels.collect::<Result<_, _>>()?;
    if validate_only {
        return Ok(());
    }
    for ((logger, _, value), level) in resource.changes.iter().zip(levels) {
        let level_name = level.and(value.as_deref()).unwrap_or("inherited");
        auditor.record(Change {
            action: "change-log-level",
            resource: &format_args!("Logger:{logger}"),
            old: &loggers.level_name(logger),
            new: &level_name,
            outcome: Outcome::Done,
        });
        loggers.set(logger, level);
    }
    Ok(())
}

/// The level that a change gives its logger. `None` takes the logger's own level away.
fn new_level(
    loggers: &Loggers,
    name: &str,
    op: AlterConfigOp,
    value: Option<&str>,
) -> Result<Option<LevelFilter>, MetadataError> {
    let refuse = |code, text: &str| Err(MetadataError::new(code, text));
    match op {
        AlterConfigOp::Append | AlterConfigOp::Subtract | AlterConfigOp::Unknown(_) => {
            refuse(ErrorCode::InvalidRequest, "A logger's level can only be set or deleted.")
        }
        _ if !loggers.contains(name) => refuse(
            ErrorCode::InvalidConfig,
            "There is no logger of this name. Describe this broker's loggers to see their names.",
        ),
        AlterConfigOp::Delete if name == ROOT => {
            refuse(ErrorCode::InvalidRequest, "The level of the root logger cannot be deleted.")
        }
        AlterConfigOp::Delete => Ok(None),
        AlterConfigOp::Set => match LEVELS.iter().find(|(level, _)| Some(*level) == value) {
            Some((_, level)) => Ok(Some(*level)),
            None => {
                let levels = LEVELS.map(|(level, _)| level).join(", ");
                refuse(ErrorCode::InvalidConfig, &format!("A level must be one of {levels}."))
            }
        },
    }
}

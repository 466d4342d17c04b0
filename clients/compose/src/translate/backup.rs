//! Translates a volume's `x-tepui-backup` into its backup schedule.

use std::time::Duration;

use model::volumes::backups::Schedule;

use super::service::Context;
use crate::Node;

/// `None` if the volume has no schedule, or an invalid one, which is reported.
pub(super) fn schedule_of(context: &Context<'_>, volume: &Node) -> Option<Schedule> {
    let node = volume.get("x-tepui-backup")?;
    read(node).inspect_err(|why| context.refuse(node, &format!("x-tepui-backup: {why}"))).ok()
}

fn read(node: &Node) -> Result<Schedule, String> {
    let duration =
        |key: &str, default: Duration| node.text(key).map_or(Ok(default), model::time::parse_duration);
    let count = |key: &str, default: u32| {
        let configured = node.get(key).and_then(Node::as_i64);
        configured.map_or(Ok(default), u32::try_from).map_err(|_| format!("'{key}' is out of range"))
    };
    let defaults = Schedule::default();
    let schedule = Schedule {
        every_secs: duration("every", Duration::from_secs(defaults.every_secs))?.as_secs(),
        keep: count("keep", defaults.keep)?,
        keep_daily: count("keep_daily", defaults.keep_daily)?,
        max_pause: duration("max_pause", defaults.max_pause)?,
        is_from_stack: true,
    };
    schedule.check(false)?;
    Ok(schedule)
}

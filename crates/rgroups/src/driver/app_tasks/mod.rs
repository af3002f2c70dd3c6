//! What the driver knows about the application's tasks: their identity, their sends, what they wait
//! for, and whether a shutdown must wait for them.

pub(super) mod send_counts;
pub(crate) mod task_id;
pub(crate) mod waiting_tasks;
pub(crate) mod work;

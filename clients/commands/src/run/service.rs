//! The options of `tepui run` for a one-off container of a Compose service.

use std::io::IsTerminal as _;

use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::{CommandError, failed};
use command_line::terminal;
use model::{Role, task_input};
use sdk::launch::TaskDescription;
use wire::media::ContentType;
use wire::v1::TtyInfo;

use super::container::add_label;
use super::detached;
use super::options::{DETACHED_FAILOVER_TIMEOUT, FAILOVER_TIMEOUT, RunFlags, RunOptions};
use crate::container_io::attach::{Input, Streams};

impl RunOptions {
    pub(crate) fn of_service(
        flags: &Flags,
        mut task: TaskDescription,
        streams: Streams,
        detach: bool,
    ) -> Result<RunOptions, CommandError> {
        let is_interactive = streams.input != Input::Nothing && !detach;
        let has_terminal = streams.is_terminal && !detach;
        if has_terminal {
            task.container_mut().tty_info = Some(TtyInfo { window_size: terminal::size() });
        } else if is_interactive {
            add_label(&mut task, task_input::LABEL);
        }
        if detach {
            add_label(&mut task, detached::LABEL);
        } else if !std::io::stdout().is_terminal() {
            add_label(&mut task, (api::labels::PIPED_OUTPUT_LABEL, "true"));
        }

        let connection = Connection::new(flags);
        let mut options = RunOptions {
            master: connection.master_locator()?,
            http: connection.http()?,
            media: ContentType::Protobuf,
            task,
            secrets: Vec::new(),
            is_interactive,
            has_terminal,
            role: Role::star(),
            is_role_given: false,
            has_image_limits: false,
            principal: connection.credential()?.map(|credential| credential.principal().to_owned()),
            kill_after: None,
            wait: RunFlags::default().wait.get()?,
            failover_timeout: if detach { DETACHED_FAILOVER_TIMEOUT } else { FAILOVER_TIMEOUT },
            reconnect_timeout: FAILOVER_TIMEOUT,
            ports: Vec::new(),
            detach,
            json: false,
            hint: None,
            quiet: false,
            is_service: true,
            hostname: None,
            seed: getrandom::u64().map_err(|error| failed(anyhow::anyhow!("no random bytes: {error}")))?,
        };
        options.set_attempt(0);
        Ok(options)
    }
}

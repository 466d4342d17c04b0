//! `tepui app create`: an app from a file or from flags, or a pod or a group of apps from a file.

use api::PathId;
use api::definition::{AppDefinition, is_pod};
use api::fields::{APP, GROUP, POD};
use clap::{ArgMatches, Command};
use client::{IdOnly, group_path, view};
use command_line::connection::{self, Connection, MarathonFlag};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, run_async, usage};
use http::Method;
use serde_json::Value;

use super::definition::{self, Changes, DefinitionFlags};
use super::deployment::{Change, ChangeFlags, ChangeOptions};
use super::group_file::defines_group;
use super::ports::ImpliedNetwork;
use crate::scheduler::definition::{file_argument, file_commit, read_file, refuse_unknown};

model::flags! {
    pub struct CreateFlags {
        marathon: MarathonFlag,
        /// Id of the app, such as web or /shop/web.
        id: Option<String>,
        definition: DefinitionFlags,
        change: ChangeFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CreateFlags>();
/// CPUs of an app that is defined by flags only. Marathon's default of 1 is much for a small machine.
const CPUS: f64 = 0.1;

pub(super) fn describe(command: Command) -> Command {
    let file = "Definition in Marathon's JSON, of an app, a pod or a group of apps; `-` is standard input. \
                Flags override the fields of an app.";
    definition::describe(command.arg(file_argument(file)))
        .about("Create an app, and wait until its instances run")
        .after_help(
            "Without FILE an app has one instance with 0.1 CPUs and 128 MiB unless flags say otherwise. Ctrl-C stops only \
             the waiting.",
        )
}

enum New {
    App { app: Box<AppDefinition>, implied: Option<ImpliedNetwork> },
    Pod(Value),
    Group(Value, PathId),
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let options = ChangeOptions::read(flags)?;
    let definition = read(flags, matches)?;

    run_async(async {
        let query = client::with_commit(options.query(), &file_commit(matches));
        let (apps, answer) = match definition {
            New::App { mut app, implied } => {
                if let Some(implied) = implied {
                    let id = app.id.text();
                    implied.defer_to_policy(&marathon, &mut app, &id).await?;
                }
                let answer =
                    marathon.send(Method::POST, &format!("/v2/apps{query}"), Some(&app.to_json())).await?;
                (vec![PathId::new(&answer.id)], answer)
            }
            New::Pod(pod) => {
                let answer = marathon.send(Method::POST, &format!("/v2/pods{query}"), Some(&pod)).await?;
                (vec![PathId::new(&answer.id)], answer)
            }
            New::Group(group, id) => {
                let answer = marathon.send(Method::POST, &format!("/v2/groups{query}"), Some(&group)).await?;
                let apps: Vec<IdOnly> = marathon.get(&format!("{}/apps", group_path(&id))).await?;
                (apps.iter().map(|app| PathId::new(&app.id)).collect(), answer)
            }
        };

        Change::of(answer).finish_apps(&marathon, options, &apps).await
    })
}

/// Builds the app, pod or group to create from FILE and the flags. Flags that set fields apply only to an app.
fn read(flags: &Flags, matches: &ArgMatches) -> Result<New, CommandError> {
    let create_flags: CreateFlags = flags.typed();
    let changes = Changes::read(flags, matches)?;
    let id = create_flags.id.text();

    let Some(definition) = read_file(matches)? else {
        if !changes.has_program() {
            return Err(usage(
                "nothing to run: give FILE, --image=IMAGE, --command=LINE or `-- program arguments`",
            ));
        }
        let id = id.ok_or_else(|| usage("--id is missing: the app needs a name, such as --id=web"))?;
        let mut app =
            Box::new(AppDefinition { id: id.into(), cpus: CPUS.into(), ..AppDefinition::default() });
        let implied = changes.apply(&mut app, &AppDefinition::default())?;
        return Ok(New::App { app, implied });
    };

    if is_pod(&definition) {
        if id.is_some() || !changes.is_empty() {
            return Err(usage("FILE defines a pod, to which flags such as --id don't apply"));
        }
        refuse_unknown(&definition, &POD)?;
        return Ok(New::Pod(definition));
    }

    if defines_group(&definition) {
        if id.is_some() || !changes.is_empty() {
            return Err(usage("FILE defines a group of apps, to which flags such as --id don't apply"));
        }
        let id = PathId::new(&view::<IdOnly>(&definition).id);
        // Without an id this would replace the root group, and delete all apps that FILE doesn't have.
        if id.is_root() {
            return Err(usage("FILE defines a group of apps without an 'id', such as \"/shop\""));
        }
        refuse_unknown(&definition, &GROUP)?;
        return Ok(New::Group(definition, id));
    }

    refuse_unknown(&definition, &APP)?;
    let mut app = Box::new(AppDefinition::from_json(&definition));
    // A definition that isn't a JSON object is sent unchanged, so that Marathon reports the error.
    if !definition.is_object() {
        return Ok(New::App { app, implied: None });
    }

    let implied = changes.apply(&mut app, &AppDefinition::default())?;
    if let Some(id) = id {
        app.id = id.into();
    }
    Ok(New::App { app, implied })
}

//! `tepui image verify`: lists damaged parts of the store.

use std::io::Write as _;
use std::process::ExitCode;

use command_line::connection;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, failed};
use command_line::print::{self, TextTable};
use images::{ImageStore, Problem, Verification};
use model::shared_flags as shared;
use serde_json::json;

use super::store_flags::StoreFlags;

model::flags! {
    pub struct VerifyFlags {
        store: StoreFlags,
        docker_registry: shared::DockerRegistry,
        /// Remove damaged images and layers that are not in use. They are pulled again when needed.
        repair: bool,
        json: connection::JsonFlag,
    }
}

pub const TABLE: FlagSet = FlagSet::of::<VerifyFlags>();

/// Verifies the store and prints the problems. The exit code is 1 if a problem remains.
pub async fn run(store: &ImageStore, flags: &Flags) -> CommandResult {
    let verify_flags: VerifyFlags = flags.typed();
    let report = store.verify(verify_flags.repair.get()?).await.map_err(failed)?;
    if flags.json()? {
        print::json(&document(&report)).map_err(failed)?;
    } else {
        print_report(&report).map_err(failed)?;
    }
    let is_sound = report.problems.iter().all(|problem| problem.repaired == Some(true));
    Ok(if is_sound { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn document(report: &Verification) -> serde_json::Value {
    let problems = report.problems.iter().map(|problem| {
        json!({
            "what": problem.what,
            "why": problem.why,
            "path": problem.path,
            "images": problem.images,
            "repaired": problem.repaired,
        })
    });
    json!({
        "images": report.names,
        "documents": report.documents,
        "layers": report.layers,
        "bytes": report.bytes,
        "problems": problems.collect::<Vec<_>>(),
    })
}

fn print_report(report: &Verification) -> std::io::Result<()> {
    if !report.problems.is_empty() {
        let mut table = TextTable::new(&["DAMAGED", "WHY", "IMAGES", "NOW"]);
        for problem in &report.problems {
            table.row([
                problem.what.clone(),
                problem.why.clone(),
                problem.images.join(", "),
                state(problem).to_owned(),
            ]);
        }
        table.print()?;
    }
    let read = print::bytes(report.bytes);
    writeln!(
        print::Stdout,
        "{} images, {} layers ({read}) and {} documents checked: {} problems",
        report.names,
        report.layers,
        report.documents,
        report.problems.len()
    )
}

fn state(problem: &Problem) -> &'static str {
    match problem.repaired {
        None => "still there; --repair removes it",
        Some(true) => "removed; pull the image again",
        Some(false) => "in use, so not removed",
    }
}

//! Prints the progress of deploys.

use command_line::print;
use stack::progress::Progress;

/// Longer lines of a task's output are cut.
const MAX_WIDTH: usize = 500;

/// Makes this process print all progress.
pub fn install() {
    stack::progress::set_default(show);
}

fn show(progress: Progress) {
    match progress {
        Progress::Note(text) => print::note(text),
        Progress::Warning(text) => print::note(format_args!("tepui: warning: {text}")),
        // A closed pipe must not end the command before its work is done.
        Progress::Result(text) => drop(print::line(&text)),
        Progress::Waiting { reason } => {
            print::note(format_args!(
                "{reason}; waiting for that command to finish (--force_unlock takes over)"
            ));
        }
        Progress::Output { workload, file, lines } => print::note(describe_output(&workload, file, &lines)),
    }
}

fn describe_output(workload: &str, file: &str, lines: &[String]) -> String {
    let lines: Vec<String> = lines.iter().map(|line| print::cut(line, MAX_WIDTH)).collect();
    format!("{workload}: the end of its {file}:\n    {}", lines.join("\n    "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_of_output_are_cut() {
        let text = describe_output("/web", "stderr", &["x".repeat(9000)]);

        assert_eq!(text, format!("/web: the end of its stderr:\n    {}…", "x".repeat(MAX_WIDTH - 1)));
    }
}

//! Formats messages that were written for a terminal, where backticks enclose commands and names.

use askama::Template;
use askama::filters::HtmlSafe;

use crate::parts::Status;
use crate::roles::Roles;

enum Span {
    Text(String),
    Code(String),
    /// Has a button that copies it.
    Command(String),
}

#[derive(Default, Template)]
#[template(path = "prose.html")]
pub struct Prose {
    spans: Vec<Span>,
}

impl HtmlSafe for Prose {}

/// A command that can be copied. The caller quotes its arguments.
pub fn command(text: &str) -> Prose {
    Prose { spans: vec![Span::Command(text.to_owned())] }
}

/// Formats a message that a workload may have written, so nothing in it is offered for copying.
pub fn message(text: &str) -> Prose {
    let text = crate::log_text::plain(text);
    let mut rest = text.as_str();
    let mut spans = Vec::new();
    while let Some((before, tail)) = rest.split_once('`')
        && let Some((code, after)) = tail.split_once('`')
    {
        spans.extend([Span::Text(in_words(before)), Span::Code(code.to_owned())]);
        rest = after;
    }
    spans.push(Span::Text(in_words(rest)));
    Prose { spans }
}

impl Prose {
    /// Formats tepui's own advice, without each clause that has a command which the user may not run at `path`.
    pub fn advice(text: &str, roles: &Roles, path: Option<&str>) -> Prose {
        let is_allowed = |code: &str| {
            let mut parts = code.split(['|', '&']).map(|part| part.trim().trim_start_matches("sudo "));
            parts.all(|part| !is_command(part) || roles.may_run(part, path))
        };
        let may_follow = |step: &str| step.split('`').skip(1).step_by(2).all(is_allowed);
        let mut kept = String::new();
        for clause in clauses(text) {
            if may_follow(clause) {
                kept += clause;
            } else if let Some((first_step, _)) = clause.split_once(", and ")
                && may_follow(first_step)
            {
                kept += &format!("{first_step}; ");
            }
        }
        let spans = message(kept.trim_end_matches([' ', ';'])).spans.into_iter().map(|span| match span {
            Span::Code(code) if is_command(&code) && !has_shell_syntax(&code) => Span::Command(code),
            other => other,
        });
        Prose { spans: spans.collect() }
    }

    /// The cause of a problem, and the part of its remedy that the user may follow.
    pub fn of_problem(problem: &model::problems::Problem, roles: &Roles) -> Prose {
        let mut cause = problem.clone();
        cause.remedy.clear();
        let mut prose = message(&cause.details());
        let remedy = Prose::advice(&problem.remedy, roles, problem.path.as_deref());
        if !remedy.is_empty() {
            prose.spans.push(Span::Text("; ".to_owned()));
            prose.spans.extend(remedy.spans);
        }
        prose
    }

    pub fn is_empty(&self) -> bool {
        self.spans.iter().all(|span| matches!(span, Span::Text(text) if text.is_empty()))
    }
}

/// Replaces Mesos' names for resources and for the states of tasks, such as `TASK_FAILED`.
fn in_words(text: &str) -> String {
    let words = text.split_inclusive([' ', ':', ',', '(', ')']).map(|word| {
        let state = word.trim_end_matches([' ', ':', ',', '(', ')']);
        match wire::v1::TaskState::from_str_name(state) {
            Some(_) => word.replace(state, &Status::of_task(state, None).text.to_lowercase()),
            None if state == "cpus" => word.replace(state, "CPUs"),
            None if state == "gpus" => word.replace(state, "GPUs"),
            None => word.to_owned(),
        }
    });
    words.collect()
}

fn is_command(code: &str) -> bool {
    code.starts_with("tepui ")
}

/// Whether a name that a user has chosen could make a shell do more than run the command.
fn has_shell_syntax(command: &str) -> bool {
    command.chars().any(|c| !c.is_ascii_alphanumeric() && !" _@%+=:,./-'".contains(c))
}

/// Splits a text after each full stop and semicolon outside of backticks.
fn clauses(text: &str) -> Vec<&str> {
    let mut clauses = Vec::new();
    let mut start = 0;
    let mut is_code = false;
    for (index, character) in text.char_indices() {
        is_code ^= character == '`';
        if character == ' ' && !is_code && text[..index].ends_with(['.', ';']) {
            clauses.push(&text[start..=index]);
            start = index + 1;
        }
    }
    clauses.push(&text[start..]);
    clauses
}

#[cfg(test)]
mod tests {
    use security::access::Role;

    use super::*;

    #[test]
    fn advice_has_only_the_commands_that_the_user_may_run() {
        let text = "See `tepui app logs /a/b`; run `tepui app restart /a/b`. Or `tepui agents drain h`.";
        for (role, path, count) in
            [(Role::View, "/", 1), (Role::Edit, "/c", 1), (Role::Admin, "/a", 2), (Role::Admin, "/", 3)]
        {
            let html = Prose::advice(text, &Roles::only(role, path), Some("/a/b")).to_string();
            assert_eq!(
                ["<code>", "data-copy", "`"].map(|part| html.matches(part).count()),
                [count, count, 0],
                "{html}"
            );
        }
    }

    #[test]
    fn a_viewer_keeps_the_first_step_of_a_remedy() {
        let text = "TASK_FAILED: TASK_X; see `tepui job logs a`, and repeat it with `tepui job run a`";
        let html = Prose::advice(text, &Roles::only(Role::View, "/"), None).to_string();
        assert!(html.starts_with("failed: TASK_X; see <") && !html.contains("repeat"), "{html}");
    }

    #[test]
    fn a_viewer_gets_no_command_that_follows_a_pipe_or_sudo() {
        for text in ["run `tar -c . | tepui volume import /a`", "run `sudo tepui agents drain h`"] {
            assert!(Prose::advice(text, &Roles::only(Role::View, "/"), None).is_empty(), "{text}");
            assert!(!Prose::advice(text, &Roles::only(Role::Admin, "/"), None).is_empty(), "{text}");
        }
    }

    #[test]
    fn resources_keep_their_names_only_in_code() {
        assert_eq!(message("2 cpus free; lower `cpus`").to_string(), "2 CPUs free; lower <code>cpus</code>");
    }

    #[test]
    fn text_of_users_is_escaped_and_not_offered_for_copying() {
        assert_eq!(message("`tepui ps` <b> `").to_string(), "<code>tepui ps</code> &#60;b&#62; `");
        for code in ["tepui job run a; reboot", "tepui job run $(reboot)", "reboot"] {
            let html = Prose::advice(&format!("`{code}`"), &Roles::default(), None).to_string();
            assert_eq!(html, format!("<code>{code}</code>"));
        }
    }
}

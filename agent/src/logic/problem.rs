//! Reports problems that keep the agent from running new tasks to the master.

use model::problems::Unreadiness;
use wire::link;

use super::state::State;

impl State {
    /// Logs and reports a problem when it appears and when it clears. Running tasks are not affected.
    pub(super) fn set_problem(&mut self, problem: Option<Unreadiness>) {
        if self.problem == problem || self.shutdown.is_some() {
            return;
        }
        self.warn(match &problem {
            Some(problem) => format!("This agent takes no new tasks: {}", problem.text),
            None => "This agent takes new tasks again".to_owned(),
        });
        self.problem = problem;
        self.report_problem();
    }

    /// Reports the problem unless the last registration or report contained it.
    pub(super) fn report_problem(&mut self) {
        if self.reported_problem == self.problem {
            return;
        }
        let Some(link) = self.registered_link() else { return };
        // The report is a pong that answers no ping, so its sequence number is 0.
        let pong = self.pong(0);
        self.send_to_master(link, pong);
    }

    /// Builds a pong with the current problem, and marks that problem as reported.
    pub(super) fn pong(&mut self, sequence: u64) -> link::Pong {
        self.reported_problem.clone_from(&self.problem);
        link::Pong { sequence, problem: self.problem_text(), is_disk_full: self.is_disk_full() }
    }

    pub(super) fn problem_text(&self) -> Option<String> {
        self.problem.as_ref().map(|problem| problem.text.clone())
    }

    /// `None` without a problem.
    pub(super) fn is_disk_full(&self) -> Option<bool> {
        self.problem.as_ref().map(|problem| problem.is_disk_full)
    }
}

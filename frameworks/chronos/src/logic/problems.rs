//! Chronos' part of the cluster's list of problems. It is derived from a view on request, and never stored.

use model::problems::Problem;

use super::{Time, View};

impl View {
    pub fn problems(&self, now: Time) -> Vec<Problem> {
        let sources: &[fn(&View, Time) -> Vec<Problem>] = &[View::job_problems, View::survivor_problems];
        sources.iter().flat_map(|source| source(self, now)).collect()
    }
}

//! Marathon's part of the cluster's list of problems. It is derived from a view on request, and never stored.

use model::Moment;
use model::problems::Problem;

use crate::logic::View;

impl View {
    pub fn problems(&self, now: Moment) -> Vec<Problem> {
        let sources: &[fn(&View, Moment) -> Vec<Problem>] = &[View::app_problems, View::restore_problems];
        sources.iter().flat_map(|source| source(self, now)).collect()
    }
}

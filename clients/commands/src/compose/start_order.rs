//! The order in which `start` and `restart` launch apps. It follows the conditions of `depends_on`, and launches all that
//! it can before it waits for a health check.

use std::collections::BTreeSet;

use client::App;

pub(super) enum Step<'a> {
    /// Launch these apps, and wait until they run.
    Start(Vec<&'a App>),
    /// Wait for the health of the app with this id, and report the result.
    AwaitHealth(String),
}

struct Waiting<'a> {
    app: &'a App,
    /// The ids of the apps that must still become healthy.
    awaited: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct StartOrder<'a> {
    waiting: Vec<Waiting<'a>>,
}

impl<'a> StartOrder<'a> {
    /// Adds an app after its dependencies, with the ids of those whose health it needs.
    pub fn add(&mut self, app: &'a App, awaited: BTreeSet<String>) {
        self.waiting.push(Waiting { app, awaited });
    }

    /// Starts all apps that are ready, or else awaits the health of a started app that the first waiting one needs.
    /// `None` once no app is waiting.
    pub fn next_step(&mut self) -> Option<Step<'a>> {
        let unstarted: BTreeSet<String> = self.waiting.iter().map(|entry| entry.app.id.clone()).collect();
        let is_ready = |entry: &mut Waiting<'a>| {
            entry.awaited.is_empty() && !entry.app.dependencies.iter().any(|id| unstarted.contains(id))
        };
        let ready: Vec<&App> = self.waiting.extract_if(.., is_ready).map(|entry| entry.app).collect();
        if !ready.is_empty() {
            return Some(Step::Start(ready));
        }
        match self.waiting.first()?.awaited.difference(&unstarted).next() {
            Some(id) => Some(Step::AwaitHealth(id.clone())),
            // The files and the deployed apps together can form a dependency cycle. Starting the first app breaks it.
            None => Some(Step::Start(vec![self.waiting.remove(0).app])),
        }
    }

    pub fn on_healthy(&mut self, id: &str) {
        for entry in &mut self.waiting {
            entry.awaited.remove(id);
        }
    }

    /// Gives up the apps that need this one's health, and their dependents. Returns them.
    pub fn on_unhealthy(&mut self, id: &str) -> Vec<&'a App> {
        self.give_up(&|entry| entry.awaited.contains(id))
    }

    /// Gives up all dependents of an app that doesn't start. Returns them.
    pub fn on_failed(&mut self, id: &str) -> Vec<&'a App> {
        self.give_up(&|entry| {
            entry.awaited.contains(id) || entry.app.dependencies.iter().any(|other| other == id)
        })
    }

    fn give_up(&mut self, is_affected: &dyn Fn(&Waiting<'a>) -> bool) -> Vec<&'a App> {
        // One pass also finds indirect dependents, because each app was added after its dependencies.
        let mut given_up: Vec<&App> = Vec::new();
        self.waiting.retain(|entry| {
            let is_blocked =
                is_affected(entry) || given_up.iter().any(|app| entry.app.dependencies.contains(&app.id));
            if is_blocked {
                given_up.push(entry.app);
            }
            !is_blocked
        });
        given_up
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The steps for apps in which only `db` is unhealthy. Each has its dependencies, and those whose health it needs.
    fn steps(services: &[(&str, &str, &str)]) -> Vec<String> {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<BTreeSet<_>>();
        let apps: Vec<App> = services
            .iter()
            .map(|(id, dependencies, _)| {
                client::view(&json!({"id": id, "dependencies": words(dependencies)}))
            })
            .collect();
        let mut order = StartOrder::default();
        for (app, (_, _, awaited)) in apps.iter().zip(services) {
            order.add(app, words(awaited));
        }
        let names = |apps: Vec<&App>| apps.iter().map(|app| app.id.as_str()).collect::<Vec<_>>().join(" ");
        let mut steps = Vec::new();
        while let Some(step) = order.next_step() {
            steps.push(match step {
                Step::Start(apps) => format!("start {}", names(apps)),
                Step::AwaitHealth(id) if id == "db" => format!("give up {}", names(order.on_unhealthy(&id))),
                Step::AwaitHealth(id) => {
                    order.on_healthy(&id);
                    format!("await {id}")
                }
            });
        }
        steps
    }

    #[test]
    fn unhealthy_app_holds_back_only_those_that_need_its_health() {
        let services = [
            ("cache", "", ""),
            ("db", "", ""),
            ("api", "db", "db"),
            ("admin", "db", ""),
            ("worker", "cache db", "cache"),
            ("proxy", "api", ""),
        ];
        let expected = ["start cache db", "start admin", "give up api proxy", "await cache", "start worker"];
        assert_eq!(steps(&services), expected);
    }

    #[test]
    fn app_that_does_not_start_holds_back_only_its_dependents() {
        let apps: Vec<App> = client::view(&json!([
            {"id": "cache"},
            {"id": "db"},
            {"id": "api", "dependencies": ["db"]},
            {"id": "web", "dependencies": ["cache"]},
            {"id": "proxy", "dependencies": ["api"]},
        ]));
        let mut order = StartOrder::default();
        for app in &apps {
            order.add(app, BTreeSet::new());
        }
        let names = |apps: Vec<&App>| apps.iter().map(|app| app.id.as_str()).collect::<Vec<_>>().join(" ");

        order.next_step();
        assert_eq!(names(order.on_failed("db")), "api proxy");
        let Some(Step::Start(rest)) = order.next_step() else { panic!("nothing else starts") };
        assert_eq!(names(rest), "web");
        assert!(order.next_step().is_none());
    }

    #[test]
    fn cycle_does_not_block_the_start() {
        assert_eq!(steps(&[("a", "b", "b"), ("b", "a", "a")]), ["start a", "await a", "start b"]);
    }
}

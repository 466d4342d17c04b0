//! Definitions and views as a client without the role `edit` gets them.

use std::sync::Arc;

use api::PathId;
use model::masking::PrivateTexts;

use super::{EnvValue, Environment, PodCommand, Spec};
use crate::logic::{InstanceState, View};

fn add_environment<'a>(texts: &mut PrivateTexts<'a>, environment: &'a mut Environment) {
    for (name, value) in environment {
        if let EnvValue::Text(text) = value {
            texts.add_variable(name, text);
        }
    }
}

impl Spec {
    /// Its variables, and the texts that may repeat a password.
    pub(crate) fn private_texts(&mut self) -> PrivateTexts<'_> {
        let mut texts = PrivateTexts::default();
        add_environment(&mut texts, &mut self.env);
        texts.add_commands(self.cmd.iter_mut().chain(&mut self.args));
        texts.add_commands(self.fetch.iter_mut().map(|file| &mut file.uri));
        for check in &mut self.health_checks {
            // Load balancers that read as viewers need the paths of checks.
            texts.add_commands(check.path.iter_mut().filter(|path| path.contains('?')));
            if let Some(command) = &mut check.command {
                texts.add_check([&mut command.value].into_iter().chain(&mut command.arguments));
            }
        }

        let docker = self.container.iter_mut().filter_map(|container| container.docker.as_mut());
        for parameter in docker.flat_map(|docker| &mut docker.parameters) {
            texts.add_parameter(&parameter.key, &mut parameter.value);
        }

        for container in self.pod.iter_mut().flat_map(|pod| &mut pod.containers) {
            add_environment(&mut texts, &mut container.environment);
            match container.exec.as_mut().map(|exec| &mut exec.command) {
                Some(PodCommand::Shell(line)) => texts.add_commands([line]),
                Some(PodCommand::Argv(arguments)) => texts.add_commands(arguments),
                None => {}
            }
            texts.add_commands(container.artifacts.iter_mut().map(|file| &mut file.uri));
        }
        texts
    }
}

impl View {
    /// A copy in which every definition of the chosen apps and pods is masked. No change may be derived from it.
    #[must_use]
    pub fn with_masks(&self, is_masked: &dyn Fn(&PathId) -> bool) -> View {
        let mut view = self.clone();
        for (id, app) in self.apps.iter() {
            if app.specs.values().all(|spec| spec.masked() == spec) || !is_masked(id) {
                continue;
            }

            let mut app = app.clone();
            let row = Arc::make_mut(&mut app);
            for spec in row.specs.values_mut().chain(row.record.goals_mut().map(|goal| &mut goal.spec)) {
                *spec = spec.masked().clone();
            }
            view.apps.insert_arc(id.clone(), app);

            for (instance_id, instance) in self.instances_of(id) {
                let mut instance = InstanceState::clone(instance);
                instance.spec = instance.spec.masked().clone();
                view.instances.insert(instance_id.clone(), instance);
            }
        }
        view
    }
}

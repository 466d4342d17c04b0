//! What a client without the role `edit` gets in place of the values of a workload's variables.
//!
//! Every value is masked, since a name doesn't tell whether it is a password. Commands stay readable, unless they contain
//! what looks like one. Schedulers, master and agents apply this to the snapshot from which they answer.

use wire::v1;

/// The text in place of a masked value.
pub const MASK: &str = "(not shown)";
/// Why a definition with [`MASK`] is refused.
pub const MASK_REFUSAL: &str = "a value is '(not shown)', as users without the role edit see it; read the definition again with that role";
/// Minimum length of a password that is also searched for in other fields. Shorter ones would match by chance.
pub const MIN_PASSWORD_LENGTH: usize = 4;

/// Variables and options count as passwords if their names contain one of these words.
const SECRET_WORDS: [&str; 9] =
    ["PASS", "_PW", "SECRET", "TOKEN", "KEY", "CREDENTIAL", "AUTH", "SALT", "DSN"];

/// Whether the name of a variable or an option suggests that its value is a secret.
pub fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Whether a text contains a URL with credentials, such as `postgres://user:password@host/path`.
pub fn has_url_credentials(text: &str) -> bool {
    let mut hosts = text.split("://").skip(1).filter_map(|rest| rest.split(['/', '?', '#', ' ', '"']).next());
    hosts.any(|host| host.contains('@'))
}

/// The passwords in MySQL's `-pPASSWORD` and curl's `-u USER:PASSWORD`.
fn passwords_in_short_options<'a>(words: &[&'a str]) -> Vec<&'a str> {
    let runs = |program: &str| words.iter().any(|word| word.contains(program));
    let mut passwords = Vec::new();
    if runs("mysql") || runs("mariadb") {
        passwords.extend(words.iter().filter_map(|word| word.strip_prefix("-p")));
    }
    if runs("curl") {
        let logins = words.windows(2).filter(|pair| matches!(pair[0], "-u" | "--user"));
        passwords.extend(logins.filter_map(|pair| Some(pair[1].split_once(':')?.1)));
    }

    passwords.retain(|password| !password.trim_start_matches(['"', '\'']).starts_with('$'));
    passwords
}

/// The texts of one definition that may be masked.
#[derive(Default, Debug)]
pub struct PrivateTexts<'a> {
    variables: Vec<(&'a str, &'a mut String)>,
    /// Variables in the form `NAME=value`.
    assignments: Vec<&'a mut String>,
    commands: Vec<&'a mut String>,
    checks: Vec<&'a mut String>,
}

impl<'a> PrivateTexts<'a> {
    /// Adds a variable that has a plain value, not a reference to a secret.
    pub fn add_variable(&mut self, name: &'a str, value: &'a mut String) {
        self.variables.push((name, value));
    }

    /// Adds shell commands, URIs, or the arguments of a program in their order.
    pub fn add_commands(&mut self, texts: impl IntoIterator<Item = &'a mut String>) {
        self.commands.extend(texts);
    }

    /// Adds the command of a health check. It is always masked, since it often logs in to its service.
    pub fn add_check(&mut self, texts: impl IntoIterator<Item = &'a mut String>) {
        self.checks.extend(texts.into_iter().filter(|text| !text.is_empty()));
    }

    /// Adds an option of `docker run`, if it can contain a password.
    pub fn add_parameter(&mut self, key: &str, value: &'a mut String) {
        match crate::docker::option_name(key).as_str() {
            "env" => self.assignments.push(value),
            "entrypoint" | "log-opt" => self.commands.push(value),
            "health-cmd" | "post-start" | "pre-stop" => self.checks.push(value),
            _ => {}
        }
    }

    /// Whether a text has been masked, so that the definition must not be deployed.
    pub fn has_mask(&self) -> bool {
        self.values().any(|(_, value)| value == MASK)
            || self.commands.iter().chain(&self.checks).any(|text| **text == MASK)
    }

    /// Masks all variables and checks, and each command that contains a password.
    pub fn mask(self) {
        let passwords = self.passwords();
        for text in self.commands {
            if has_url_credentials(text) || passwords.iter().any(|password| text.contains(password)) {
                MASK.clone_into(text);
            }
        }

        for value in self.variables.into_iter().map(|(_, value)| value).chain(self.checks) {
            MASK.clone_into(value);
        }
        for text in self.assignments {
            if let Some((name, _)) = text.split_once('=') {
                *text = format!("{name}={MASK}");
            }
        }
    }

    /// The names and values of all variables.
    fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        let variables = self.variables.iter().map(|(name, value)| (*name, value.as_str()));
        variables.chain(self.assignments.iter().filter_map(|text| text.split_once('=')))
    }

    /// The values of the variables and options whose names suggest a password, as in `--requirepass VALUE`.
    fn passwords(&self) -> Vec<String> {
        let words: Vec<&str> = self.commands.iter().flat_map(|text| text.split_whitespace()).collect();
        let separate = words.windows(2).map(|pair| (pair[0], pair[1]));
        let separate = separate.filter(|(option, value)| {
            option.starts_with('-') && !option.contains('=') && !value.starts_with('-')
        });
        let joined =
            words.iter().flat_map(|word| word.split(['?', '&'])).filter_map(|part| part.split_once('='));
        let options =
            separate.chain(joined).map(|(name, value)| (name, value.trim_matches(['"', '\'', ';'])));
        // A shell's reference to a variable reveals nothing.
        let options = options.filter(|(_, value)| !value.starts_with('$'));

        let secrets = self.values().chain(options).filter(|(name, _)| is_secret(name));
        let secrets = secrets.map(|(_, value)| value).chain(passwords_in_short_options(&words));
        secrets.map(str::to_owned).filter(|value| value.len() >= MIN_PASSWORD_LENGTH).collect()
    }

    fn add_command_info(&mut self, command: &'a mut v1::CommandInfo) {
        for variable in command.environment.iter_mut().flat_map(|environment| &mut environment.variables) {
            if let Some(value) = &mut variable.value {
                self.add_variable(&variable.name, value);
            }
        }
        self.add_commands(command.value.iter_mut().chain(&mut command.arguments));
        self.add_commands(command.uris.iter_mut().map(|uri| &mut uri.value));
    }

    fn add_container_info(&mut self, container: &'a mut v1::ContainerInfo) {
        for parameter in container.docker.iter_mut().flat_map(|docker| &mut docker.parameters) {
            self.add_parameter(&parameter.key, &mut parameter.value);
        }
    }
}

/// Masks a task of the master. It lacks the variables by which a password is recognized, so the command of its health
/// check is always masked.
pub fn mask_task(task: &mut v1::Task) {
    let mut texts = PrivateTexts::default();
    if let Some(command) = task.health_check.as_mut().and_then(|check| check.command.as_mut()) {
        for text in command.value.iter_mut().chain(&mut command.arguments) {
            MASK.clone_into(text);
        }
        texts.add_command_info(command);
    }
    if let Some(container) = &mut task.container {
        texts.add_container_info(container);
    }
    texts.mask();
}

/// Masks the description of a task and its executor.
pub fn mask_task_info(task: &mut v1::TaskInfo) {
    if let Some(executor) = &mut task.executor {
        mask_executor(executor);
    }

    let mut texts = PrivateTexts::default();
    let health_check = task.health_check.as_mut().and_then(|check| check.command.as_mut());
    let check = task.check.as_mut().and_then(|check| check.command.as_mut()).map(|check| &mut check.command);
    for command in task.command.iter_mut().chain(health_check).chain(check) {
        texts.add_command_info(command);
    }
    if let Some(container) = &mut task.container {
        texts.add_container_info(container);
    }
    texts.mask();
}

/// Masks the description of an executor.
pub fn mask_executor(executor: &mut v1::ExecutorInfo) {
    let mut texts = PrivateTexts::default();
    if let Some(command) = &mut executor.command {
        texts.add_command_info(command);
    }
    if let Some(container) = &mut executor.container {
        texts.add_container_info(container);
    }
    texts.mask();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The commands after masking, in a definition with a password and another variable.
    fn masked(commands: &[&str]) -> Vec<String> {
        let mut commands: Vec<String> = commands.iter().map(|text| (*text).to_owned()).collect();
        let mut password = "hunter2".to_owned();
        let mut mode = "MODE=serve".to_owned();
        let mut texts = PrivateTexts::default();
        texts.add_variable("DB_PASSWORD", &mut password);
        texts.add_parameter("env", &mut mode);
        texts.add_commands(&mut commands);
        assert!(!texts.has_mask());

        texts.mask();
        assert_eq!([password, mode], [MASK.to_owned(), format!("MODE={MASK}")]);
        commands
    }

    #[test]
    fn passwords_in_short_options_are_masked() {
        for (command, is_masked) in [
            ("mysqladmin ping -ptangerine", true),
            ("curl -u elastic:tangerine localhost", true),
            ("mysqladmin ping -p$MYSQL_PASSWORD", false),
            ("find / -printf x", false),
        ] {
            let mut text = command.to_owned();
            let mut texts = PrivateTexts::default();
            texts.add_commands([&mut text]);

            texts.mask();
            assert_eq!(text == MASK, is_masked, "{command}");
        }
    }

    #[test]
    fn all_variables_are_masked_and_commands_only_if_they_have_a_password() {
        for harmless in ["app serve", "db --password \"$DB_PASSWORD\"", "app --no-auth --verbose"] {
            assert_eq!(masked(&[harmless]), [harmless]);
        }
        for private in
            ["ping -phunter2", "PGPASSWORD=other psql", "curl https://me:pw@db/", "http://a/?v=1&token=abcd"]
        {
            assert_eq!(masked(&[private]), [MASK], "{private}");
        }
        assert_eq!(
            masked(&["redis-server", "--requirepass", "other", "redis-cli -a other ping"]),
            ["redis-server", "--requirepass", MASK, MASK]
        );
    }

    #[test]
    fn a_masked_parameter_is_recognized() {
        let mut assignment = format!("MODE={MASK}");
        let mut texts = PrivateTexts::default();
        texts.add_parameter("env", &mut assignment);
        assert!(texts.has_mask());
    }

    #[test]
    fn tasks_of_mesos_lose_their_variables_and_the_passwords_in_their_checks() {
        let command = |line: &str| v1::CommandInfo { value: Some(line.to_owned()), ..Default::default() };
        let variable = v1::environment::Variable {
            name: "PASS".to_owned(),
            value: Some("hunter2".to_owned()),
            ..Default::default()
        };
        let environment = Some(v1::Environment { variables: vec![variable] });
        let program = v1::CommandInfo { environment, ..command("serve") };
        let check = v1::HealthCheck { command: Some(command("ping -phunter2")), ..Default::default() };
        let mut info = v1::TaskInfo {
            command: Some(program.clone()),
            executor: Some(v1::ExecutorInfo { command: Some(program), ..Default::default() }),
            health_check: Some(check.clone()),
            ..Default::default()
        };
        let mut task = v1::Task { health_check: Some(Box::new(check)), ..Default::default() };

        mask_task_info(&mut info);
        mask_task(&mut task);
        let shown = format!("{info:?} {task:?}");
        assert!(!shown.contains("hunter2") && shown.contains("PASS") && shown.contains("serve"), "{shown}");
    }
}

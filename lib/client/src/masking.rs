//! Decides which values of a definition look like passwords, so that commands and console can leave them out.
//!
//! This keeps passwords off screens and out of build logs. What the APIs hide from viewers is in [`model::masking`].

use model::docker::Hook;
use model::masking::{MIN_PASSWORD_LENGTH, has_url_credentials};
use model::overview::FieldChange;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use model::masking::PrivateTexts;
pub use model::masking::{MASK, is_secret};

/// Whether a value contains a URL with credentials, such as `postgres://user:password@host/path`.
pub fn has_credentials(value: &Value) -> bool {
    // The JSON text is searched, so that URLs in lists and objects are found too.
    has_url_credentials(&value.to_string())
}

fn has_password_option(value: &Value) -> bool {
    value.to_string().to_ascii_lowercase().contains("password=")
}

/// Whether a command, or a list of arguments, has what looks like a password, as in `--requirepass VALUE`.
pub fn has_password_argument(command: &Value) -> bool {
    let words = command.as_array().map_or(std::slice::from_ref(command), Vec::as_slice);
    let mut words: Vec<String> = words.iter().filter_map(Value::as_str).map(str::to_owned).collect();

    let mut texts = PrivateTexts::default();
    texts.add_commands(&mut words);
    texts.mask();
    words.iter().any(|word| word == MASK)
}

/// The command of a hook, if the text is the value of its parameter.
fn hook_command(text: &str) -> Option<Value> {
    Hook::parse(text).map(|hook| hook.command.into())
}

/// Whether any hook in the value, at any depth, has what looks like a password among its arguments.
fn has_hook_password(value: &Value) -> bool {
    match value {
        Value::String(text) => hook_command(text).is_some_and(|command| has_password_argument(&command)),
        Value::Array(items) => items.iter().any(has_hook_password),
        Value::Object(fields) => fields.values().any(has_hook_password),
        _ => false,
    }
}

/// Whether a text has an entry of `htpasswd`, as the ingress labels for basic authentication do.
fn has_htpasswd_entry(text: &str) -> bool {
    let prefixes = ["$apr1$", "$1$", "$2a$", "$2b$", "$2x$", "$2y$", "$5$", "$6$", "{SHA}"];
    text.split(':').skip(1).any(|rest| prefixes.iter().any(|prefix| rest.trim_start().starts_with(prefix)))
}

/// Whether a change may have an ingress label with password hashes. For a pod, the label's key may be in the values.
fn has_password_hashes(change: &FieldChange) -> bool {
    let text = format!("{} {} {}", change.field, change.old, change.new).to_ascii_lowercase();
    text.contains(".basicauth.users") || (text.contains("haproxy_") && text.contains("_auth"))
}

/// Whether the field or one of the values of a change calls for masking both values.
pub fn is_secret_change(change: &FieldChange) -> bool {
    // For a job, the field doesn't include the variable's name, so all of its variables count as secret.
    change.field.strip_prefix("env.").is_some_and(is_secret)
        || change.field.starts_with("environmentVariables")
        || has_password_option(&change.old)
        || has_password_option(&change.new)
        || (change.field == "args" && [&change.old, &change.new].into_iter().any(has_password_argument))
        || [&change.old, &change.new].into_iter().any(has_hook_password)
        || has_password_hashes(change)
}

/// Calls `visit` with the name and the plain value of each variable of an app, a pod or a job.
fn visit_variables(definition: &mut Value, visit: &mut dyn FnMut(&str, &mut String)) {
    match definition {
        Value::Array(items) => items.iter_mut().for_each(|item| visit_variables(item, visit)),
        Value::Object(fields) => {
            for (key, field) in fields {
                match (key.as_str(), field) {
                    ("env" | "environment", Value::Object(variables)) => {
                        for (name, value) in variables {
                            if let Value::String(value) = value {
                                visit(name, value);
                            }
                        }
                    }
                    ("environmentVariables", Value::Array(variables)) => {
                        for variable in variables {
                            let name = variable["name"].as_str().unwrap_or_default().to_owned();
                            if let Some(Value::String(value)) = variable.get_mut("value") {
                                visit(&name, value);
                            }
                        }
                    }
                    (_, other) => visit_variables(other, visit),
                }
            }
        }
        _ => {}
    }
}

/// The values of variables that look like passwords. Other fields that contain one are masked too.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Passwords(Vec<String>);

impl Passwords {
    /// The passwords in the definition of an app, a pod or a job.
    pub fn of(definition: &Value) -> Passwords {
        let mut passwords = Passwords::default();
        visit_variables(&mut definition.clone(), &mut |name, value| passwords.add(name, value));
        passwords
    }

    /// Adds the value of a variable if it looks like a password.
    pub fn add(&mut self, variable: &str, value: &str) {
        if is_secret(variable) && value.len() >= MIN_PASSWORD_LENGTH {
            self.0.push(value.to_owned());
        }
    }

    /// Adds the passwords of another list.
    pub fn add_all(&mut self, other: &Passwords) {
        self.0.extend_from_slice(&other.0);
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Only the passwords that a value contains.
    #[must_use]
    pub fn found_in(&self, value: &Value) -> Passwords {
        let mut found = self.0.clone();
        found.retain(|password| Passwords(vec![password.clone()]).is_in(value));
        Passwords(found)
    }

    /// Whether any string in the value, at any depth, contains one of the passwords.
    fn is_in(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => {
                // A hook is JSON, in which a password may be escaped.
                self.0.iter().any(|password| text.contains(password))
                    || hook_command(text).is_some_and(|command| self.is_in(&command))
            }
            Value::Array(items) => items.iter().any(|item| self.is_in(item)),
            Value::Object(fields) => fields.values().any(|field| self.is_in(field)),
            _ => false,
        }
    }

    /// Whether a change has one of these passwords, or variables of a pod or a job, which its field may not name.
    pub fn may_be_in(&self, change: &FieldChange) -> bool {
        // `"environment` begins the JSON keys of variables in pods (`environment`) and jobs (`environmentVariables`).
        let is_hidden = |value: &Value| value.to_string().contains("\"environment") || self.is_in(value);
        change.field.contains("environment") || is_hidden(&change.old) || is_hidden(&change.new)
    }

    /// Masks the values of a change that `tepui diff` doesn't print.
    pub fn mask_change(&self, change: &mut FieldChange) {
        let is_hidden = is_secret_change(change) || self.may_be_in(change);
        for value in [&mut change.old, &mut change.new] {
            if !value.is_null() && (is_hidden || has_credentials(value)) {
                *value = MASK.into();
            }
        }
    }

    /// Masks a text, such as a command or a label, if it contains a password.
    pub fn mask_text(&self, text: &mut String) {
        let value = Value::from(text.as_str());
        if self.is_in(&value)
            || has_password_option(&value)
            || has_credentials(&value)
            || has_htpasswd_entry(text)
            || has_hook_password(&value)
        {
            MASK.clone_into(text);
        }
    }

    /// Masks the secret variables of a definition, and each other text that contains a password.
    pub fn mask_definition(&self, definition: &mut Value) {
        visit_variables(definition, &mut |name, value| {
            if is_secret(name) {
                MASK.clone_into(value);
            }
        });
        self.mask_texts(definition);
    }

    fn mask_texts(&self, value: &mut Value) {
        match value {
            Value::String(text) => self.mask_text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.mask_texts(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.mask_texts(field)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn definitions_of_all_kinds_lose_only_their_passwords() {
        let app = |password: &str, short: &str, cmd: &str, url: &str| {
            let env = json!({"DB_PASSWORD": password, "api_key": short, "URL": url, "KEY": {"secret": "s"}, "A": "1"});
            json!({"env": env, "cmd": cmd, "args": ["abc"], "mem": 32})
        };
        let pod = |token: &str| json!({"containers": [{"environment": {"TOKEN": token, "A": "1"}}]});
        let job = |salt: &str, command: &str| {
            let variables = json!([{"name": "SALT", "value": salt}, {"name": "A", "value": "1"}]);
            json!({"environmentVariables": variables, "command": command})
        };
        for (mut definition, expected) in [
            (app("hunter2", "abc", "db -a hunter2", "pg://me:pw@db/"), app(MASK, MASK, MASK, MASK)),
            (pod("t"), pod(MASK)),
            (
                json!({"labels": {"a": "ann:$apr1$s$h", "b": "x:$1"}}),
                json!({"labels": {"a": MASK, "b": "x:$1"}}),
            ),
            (job("s", "dump --Password=x"), job(MASK, MASK)),
        ] {
            Passwords::of(&definition).mask_definition(&mut definition);
            assert_eq!(definition, expected);
        }
    }

    #[test]
    fn hooks_lose_their_passwords() {
        let passwords = Passwords::of(&json!({"env": {"TEPUI_PRE_STOP_0_PASSWORD": "a\"b\\c"}}));
        for (command, is_masked) in [
            (json!(["login", "a\"b\\c"]), true),
            (json!(["mysqladmin", "-phunter2", "shutdown"]), true),
            (json!(["nginx", "-s", "quit"]), false),
        ] {
            let mut parameters =
                json!([{"key": "pre-stop", "value": json!({"command": command}).to_string()}]);
            let field = "container.docker.parameters".to_owned();
            let mut change = FieldChange { field, old: Value::Null, new: parameters.clone() };

            passwords.mask_change(&mut change);
            passwords.mask_definition(&mut parameters);
            assert_eq!([change.new == MASK, parameters[0]["value"] == MASK], [is_masked; 2], "{command}");
        }
    }

    #[test]
    fn changes_lose_their_passwords() {
        let change = |field: &str, old: Value, new: Value| FieldChange { field: field.to_owned(), old, new };
        let passwords = Passwords::of(&json!({"env": {"PASS": "hunter1"}}));
        for (field, values, expected) in [
            ("env.PASS", json!([null, "x"]), json!([null, MASK])),
            ("cmd", json!(["db -a hunter1", "db"]), json!([MASK, MASK])),
            ("env.URL", json!(["pg://db/", "pg://me:pw@db/"]), json!(["pg://db/", MASK])),
            ("containers", json!([[], [{"environment": {"PASS": "x"}}]]), json!([MASK, MASK])),
            ("mem", json!([32, 64]), json!([32, 64])),
        ] {
            let mut change = change(field, values[0].clone(), values[1].clone());
            passwords.mask_change(&mut change);
            assert_eq!(json!([change.old, change.new]), expected, "{field}");
        }
    }
}

//! Loads small projects from temporary directories. The expected values are those of Docker Compose 5.

mod errors;
mod keys;
mod merging;
mod syntax;
mod template;

use serde_json::Value as Json;

use crate::{Options, Problems, Project};

/// A project's files. They are written to the directory `shop`, which results show as `/shop`.
struct Case {
    root: tempfile::TempDir,
    options: Options,
}

impl Case {
    fn new(compose_file: impl AsRef<[u8]>) -> Case {
        let root = tempfile::tempdir().unwrap();
        let options = Options { directory: root.path().join("shop"), ..Options::default() };
        Case { root, options }.variable("HOME", "/home/user").file("compose.yaml", compose_file)
    }

    /// A project with the one service `a`, which has these keys in flow style.
    fn service(keys: &str) -> Case {
        Case::new(format!("services: {{a: {{image: a, {keys}}}}}"))
    }

    fn file(self, name: &str, content: impl AsRef<[u8]>) -> Case {
        let path = self.options.directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
        self
    }

    fn variable(mut self, name: &str, value: &str) -> Case {
        self.options.environment.insert(name.to_owned(), value.to_owned());
        self
    }

    fn load(&self) -> Result<Project, Problems> {
        crate::load(&self.options)
    }

    fn relative(&self, text: &str) -> String {
        text.replace(self.root.path().to_str().unwrap(), "")
    }

    /// The value at a JSON pointer in the printed project.
    fn at(&self, pointer: &str) -> Json {
        let json = self.load().unwrap().to_json();
        serde_json::from_str(&self.relative(&json.pointer(pointer).unwrap_or(&Json::Null).to_string()))
            .unwrap()
    }

    fn errors(&self) -> String {
        self.relative(&self.load().unwrap_err().to_string())
    }

    fn warnings(&self) -> String {
        Problems(self.load().unwrap().warnings).to_string()
    }
}

fn yaml(text: &str) -> Json {
    crate::parse("expected", text.as_bytes()).unwrap()[0].to_json()
}

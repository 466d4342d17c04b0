//! What a stack is planned from.

use compose::Project;
use compose::stack::Stack;
use compose::translate::stack_name;

use crate::logic::definitions::native::Definitions;
use crate::logic::release::Restored;

pub enum Source {
    Compose(Box<Project>),
    Native(Box<Definitions>),
    /// In a rollback, a release takes the place of the files.
    Release(Box<Restored>),
}

impl Source {
    /// A stack without definitions.
    pub fn named(name: String) -> Source {
        Source::Native(Box::new(Definitions {
            stack: Stack { name, ..Stack::default() },
            ..Definitions::default()
        }))
    }

    pub fn name(&self) -> String {
        match self {
            Source::Compose(project) => stack_name(&project.name),
            Source::Native(native) => native.stack.name.clone(),
            Source::Release(restored) => restored.stack.name.clone(),
        }
    }

    /// Whether the definitions are those of a Compose project, even if its files are not at hand.
    pub fn is_compose(&self) -> bool {
        match self {
            Source::Compose(_) => true,
            Source::Native(_) => false,
            Source::Release(restored) => restored.is_compose(),
        }
    }

    pub fn project(&self) -> Option<&Project> {
        if let Source::Compose(project) = self { Some(project) } else { None }
    }
}

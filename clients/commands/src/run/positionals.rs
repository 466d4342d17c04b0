//! Reads the arguments after the flags of `tepui run`: an image, a program and its arguments.

use command_line::invocation::{CommandError, usage};

/// The arguments after the flags.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Positionals {
    /// The image, if the arguments name it.
    pub image: Option<String>,
    /// A program with its arguments, or the arguments of the image's entrypoint.
    pub argv: Vec<String>,
    /// Whether `argv` is for the entrypoint.
    pub are_arguments: bool,
}

impl Positionals {
    /// Reads the arguments as Docker does: the first is the image, and the others are for its entrypoint. After an
    /// image and `--`, a program follows. With `--` before all arguments (`is_escaped`), the program runs without an
    /// image. If flags already name the program or the image (`is_named`), all arguments are the program.
    pub fn read(mut words: Vec<String>, is_escaped: bool, is_named: bool) -> Positionals {
        if is_escaped || is_named || words.is_empty() {
            return Positionals { argv: words, ..Positionals::default() };
        }
        let image = words.remove(0);
        let is_program = words.first().is_some_and(|word| word == "--");
        if is_program {
            words.remove(0);
        }
        Positionals { image: Some(image), argv: words, are_arguments: !is_program }
    }

    /// Puts the program of `--entrypoint` before the arguments. As in Docker, an empty entrypoint makes the first
    /// argument the program.
    pub fn with_entrypoint(
        mut self,
        entrypoint: Option<&str>,
        has_image: bool,
    ) -> Result<Positionals, CommandError> {
        let Some(entrypoint) = entrypoint else { return Ok(self) };
        // As in `tepui run IMAGE -- PROGRAM`, which conflicts with an entrypoint.
        let has_program = self.image.is_some() && !self.are_arguments;
        if !has_image || has_program {
            return Err(usage(
                "--entrypoint needs an image and its arguments, as in `tepui run --entrypoint=sh alpine -c date`",
            ));
        }
        if !entrypoint.is_empty() {
            self.argv.insert(0, entrypoint.to_owned());
        }
        self.are_arguments = false;
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entrypoint_gets_the_arguments_after_the_image() {
        let read = |line: &str, entrypoint| {
            let words = Positionals::read(line.split(' ').map(str::to_owned).collect(), false, false);
            let words = words.with_entrypoint(entrypoint, true).ok()?;
            Some(format!("{} {}", words.argv.join(" "), words.are_arguments))
        };
        assert_eq!(read("alpine -c date", Some("sh")).as_deref(), Some("sh -c date false"));
        assert_eq!(read("alpine date", Some("")).as_deref(), Some("date false"));
        assert_eq!(read("alpine date", None).as_deref(), Some("date true"));
        assert_eq!(read("alpine -- date", Some("sh")), None);
        assert!(Positionals::default().with_entrypoint(Some("sh"), false).is_err());
    }

    #[test]
    fn first_argument_is_the_image_by_default() {
        for (line, is_escaped, is_named, expected) in [
            ("alpine echo hi", false, false, "Some(\"alpine\") echo hi true"),
            ("alpine", false, false, "Some(\"alpine\")  true"),
            ("alpine -- echo hi", false, false, "Some(\"alpine\") echo hi false"),
            ("alpine echo -- hi", false, false, "Some(\"alpine\") echo -- hi true"),
            ("echo hi", true, false, "None echo hi false"),
            ("echo hi", false, true, "None echo hi false"),
            ("", false, false, "None  false"),
        ] {
            let words = line.split_whitespace().map(str::to_owned).collect();
            let Positionals { image, argv, are_arguments } = Positionals::read(words, is_escaped, is_named);
            assert_eq!(format!("{image:?} {} {are_arguments}", argv.join(" ")), expected, "{line}");
        }
    }
}

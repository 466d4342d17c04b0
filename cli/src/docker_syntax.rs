//! Rewrites options of `docker run` that clap can't parse: `--pull always`, and `-h NAME`, since `-h` alone is help.

use std::ffi::OsString;

use crate::completion::candidates::{flag, takes_next_word};
use crate::dispatch::tepui_for;

/// Docker's values of `--pull`, and the flags of `tepui run` for them.
const PULL: [(&str, &str); 3] = [("always", "--pull"), ("missing", "--no_pull"), ("never", "--pull=never")];

/// Rewrites the options before the image into clap's form.
pub fn rewrite(arguments: &mut Vec<OsString>) {
    if arguments.get(1).is_none_or(|word| word != "run") {
        return;
    }

    let program = tepui_for(arguments);
    let run = program.find_subcommand("run").expect("it is one of the commands");

    // Start after `tepui run`, and stop at the first word that is not an option.
    let mut index = 2;
    loop {
        let word = |index: usize| arguments.get(index).and_then(|word| word.to_str());
        let Some(option) =
            word(index).filter(|word| word.len() > 1 && word.starts_with('-') && *word != "--")
        else {
            return;
        };

        let (name, value) = option.split_once('=').unwrap_or((option, word(index + 1).unwrap_or_default()));
        let is_joined = option.contains('=');
        let replacement = match name {
            "--pull" => PULL.iter().find(|(when, _)| *when == value).map(|(_, flag)| (*flag).to_owned()),
            // A single word after `-h` is the image or nothing that could run, so `-h` means help.
            "-h" if !is_joined && !value.starts_with('-') && word(index + 2).is_some() => {
                Some(format!("--hostname={value}"))
            }
            _ => None,
        };

        match replacement {
            Some(replacement) => {
                arguments[index] = replacement.into();
                if !is_joined {
                    arguments.remove(index + 1);
                }
                index += 1;
            }
            // Skip the option, and its value if that is the next word.
            None => index += 1 + usize::from(flag(run, option).is_some_and(takes_next_word)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_arguments_before_the_image_are_rewritten() {
        for (typed, meant) in [
            ("run --pull always alpine", "run --pull alpine"),
            ("run --pull=always alpine", "run --pull alpine"),
            ("run -it --pull missing -e A=1 alpine", "run -it --no_pull -e A=1 alpine"),
            ("run --pull never alpine", "run --pull=never alpine"),
            ("run --pull alpine", "run --pull alpine"),
            ("run --name --pull always", "run --name --pull always"),
            ("run -m512m --pull always alpine", "run -m512m --pull alpine"),
            ("run -m512m mysql -h db -u me", "run -m512m mysql -h db -u me"),
            ("run -itm 64 alpine ls -h x y", "run -itm 64 alpine ls -h x y"),
            ("run -h box alpine", "run --hostname=box alpine"),
            ("run -e A=1 -h box alpine ls -h x y", "run -e A=1 --hostname=box alpine ls -h x y"),
            ("run -h", "run -h"),
            ("run -h alpine", "run -h alpine"),
            ("run alpine ls -h x y", "run alpine ls -h x y"),
            ("run -- ls -h x y", "run -- ls -h x y"),
            ("exec -h web x", "exec -h web x"),
        ] {
            let mut arguments: Vec<OsString> =
                ["tepui"].into_iter().chain(typed.split(' ')).map(OsString::from).collect();
            rewrite(&mut arguments);
            let words: Vec<_> = arguments[1..].iter().map(|word| word.to_string_lossy()).collect();
            assert_eq!(words.join(" "), meant);
        }
    }
}

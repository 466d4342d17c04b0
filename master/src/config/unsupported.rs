//! Refuses the flags of Mesos' master that would be unsafe to ignore, each with advice.

use model::flags::{BadFlag, FlagGroup as _, FlagValues, invalid_flag, refuse_all, unsupported};

use crate::flags::{UnsupportedFlags, UnsupportedSwitches};

/// Names all unsupported flags at once.
pub fn refuse_unsupported(values: &FlagValues) -> Result<(), BadFlag> {
    let table = [UnsupportedSwitches::table(), UnsupportedFlags::table()].concat();
    let mut errors = unsupported(values, &table, |name, value| invalid_flag(name, value, advice(name)))?;
    // Mesos: any other authorizer is a module. Without it, everything would be allowed.
    if let Some(name) = values.given("authorizers")
        && name != "local"
    {
        errors.push(invalid_flag(
            "authorizers",
            name,
            "modules are not supported; leave the flag out and give --acls",
        ));
    }
    refuse_all(errors)
}

fn advice(name: &str) -> &'static str {
    match name {
        "master_contender" | "master_detector" => {
            "modules are not supported; leave the flag out and elect the leader with --zk"
        }
        _ => "modules are not supported; leave the flag out",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_local_authorizer_is_accepted() {
        let mut values = FlagValues::default();
        values.set("authorizers", "local");
        assert!(refuse_unsupported(&values).is_ok());
        values.set("authorizers", "com_example_Authorizer");
        assert!(refuse_unsupported(&values).unwrap_err().why.contains("--acls"));
    }
}

//! Parses the flags for roles, weights and the allocator.

use std::collections::{BTreeMap, BTreeSet};

use model::flags::BadFlag;
use model::{Milli, Role};

use crate::Flags;
use crate::allocator::{AllocatorSettings, Minimum};
use crate::logic::SharingSettings;

pub(super) fn from_flags(flags: &Flags) -> Result<SharingSettings, BadFlag> {
    let excluded = flags.fair_sharing_excluded_resource_names.text().unwrap_or_default();
    let settings = SharingSettings {
        roles: flags.roles.parse(roles)?.filter(|roles| !roles.is_empty()),
        weights: flags.weights.parse(weights)?.unwrap_or_default(),
        quota_for_subroles: flags.quota_for_subroles.get()?,
        max_regex_size: flags.offer_constraints_re2_max_program_size.get()?,
        allocator: AllocatorSettings {
            minimum: flags.min_allocatable_resources.parse(minimum)?,
            excluded_from_shares: items(excluded, ',').map(str::to_owned).collect(),
            filter_gpus: flags.filter_gpu_resources.get()?,
        },
    };
    if let Some(role) = settings.weights.keys().find(|role| !settings.allows(role.as_str())) {
        return Err(flags.weights.invalid(format!("the role '{role}' is not in --roles")));
    }
    Ok(settings)
}

fn items(text: &str, separator: char) -> impl Iterator<Item = &str> {
    text.split(separator).map(str::trim).filter(|item| !item.is_empty())
}

fn roles(text: &str) -> Result<BTreeSet<Role>, String> {
    items(text, ',').map(|name| Role::new(name).map_err(|bad| bad.to_string())).collect()
}

fn weights(text: &str) -> Result<BTreeMap<Role, f64>, String> {
    let parse_weight = |item: &str| {
        let (role, weight) = item.rsplit_once('=').ok_or("expected role=weight,role=weight")?;
        let role = Role::new(role.trim()).map_err(|bad| bad.to_string())?;
        let weight = weight.trim().parse::<f64>().ok().filter(|weight| *weight > 0.0 && weight.is_finite());
        let weight = weight.ok_or_else(|| format!("the weight of '{role}' must be a number above 0"))?;
        Ok((role, weight))
    };
    items(text, ',').map(parse_weight).collect()
}

/// Parses alternatives such as `cpus:2;mem:100|disk:5000`. Mesos: an empty string means no minimum.
fn minimum(text: &str) -> Result<Minimum, String> {
    fn amount(item: &str) -> Option<(&str, Milli)> {
        let (name, value) = item.split_once(':').filter(|(name, _)| !name.trim().is_empty())?;
        Some((
            name.trim(),
            Milli::from_f64(value.trim().parse().ok()?).filter(|amount| *amount >= Milli::ZERO)?,
        ))
    }
    let alternatives =
        items(text, '|').map(|alternative| items(alternative, ';').map(amount).collect::<Option<Vec<_>>>());
    let alternatives = alternatives.collect::<Option<Vec<_>>>();
    Ok(Minimum::new(alternatives.ok_or("expected amounts such as cpus:0.01|mem:32 or cpus:1;mem:128")?))
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    fn with(flags: &[(&str, &str)]) -> Result<SharingSettings, BadFlag> {
        let mut values = FlagValues::default();
        flags.iter().for_each(|(name, value)| values.set(name, *value));
        from_flags(&Flags::from(&values))
    }

    #[test]
    fn flags_are_parsed_and_wrong_ones_refused() {
        assert_eq!(with(&[]).unwrap().allocator.minimum, AllocatorSettings::default().minimum);
        let settings = with(&[("roles", "a, b/c,"), ("weights", " a = 2.5 ,*=3")]).unwrap();
        assert_eq!(
            ["a", "b/c", "*", "b", "a/x"].map(|role| settings.allows(role)),
            [true, true, true, false, false]
        );
        assert_eq!(settings.weights.into_values().collect::<Vec<_>>(), [3.0, 2.5]);
        let minimum =
            with(&[("min_allocatable_resources", "cpus:2; mem:100|disk:5")]).unwrap().allocator.minimum;
        let texts: Vec<String> = minimum.alternatives().iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["cpus:2; mem:100", "disk:5"]);
        for wrong in ["a", "a=-1", "a=x", "a=0", "a=inf", "=1"] {
            assert!(with(&[("weights", wrong)]).is_err(), "{wrong}");
        }
        for wrong in ["cpus", "cpus:-1", ":1", "cpus:1,mem:2"] {
            assert!(with(&[("min_allocatable_resources", wrong)]).is_err(), "{wrong}");
        }
        assert!(with(&[("roles", "a//b")]).is_err() && with(&[("roles", "a"), ("weights", "b=1")]).is_err());
    }
}

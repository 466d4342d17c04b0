//! The rule that a plan must not cause a loss that the user hasn't accepted.
//!
//! A check only [reports](Findings::add_loss) a loss, and [`judge`] refuses it. For example, if another stack has taken
//! port 3000, the plan fails with the advice `--accept=port:3000`. That flag accepts no other loss.

use std::collections::BTreeSet;
use std::str::FromStr;

use compose::{Location, Problem};

use super::findings::Findings;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LossKind {
    /// A stack would lose a host name. The subject is that name, or the service that loses all of its own.
    Host,
    /// A service would not get a port that it asks for. The subject is its number.
    Port,
    /// A variable would lose its value. The subject is its name.
    Unset,
    /// A service would lose a restriction. The subject is its name.
    Open,
    /// A service would start on the files that another stack writes. The subject is their path.
    Share,
    /// A service would get an empty volume in place of one with data. The subject is its name.
    Volume,
    /// Services would be cut off from the hosts' own network. The subject is their subnet.
    Subnet,
    /// A setting that a service can't safely do without would have no effect. The subject is its key.
    Ignored,
    /// A service would start without the files of a path. The subject is that path.
    Data,
    /// An instance and its replacement would write to one data directory. The subject is their app.
    Overlap,
    /// Instances would get an older value of a secret. The subject is its path.
    Secret,
}

const KINDS: [(LossKind, &str); 11] = [
    (LossKind::Host, "host"),
    (LossKind::Port, "port"),
    (LossKind::Unset, "unset"),
    (LossKind::Open, "open"),
    (LossKind::Share, "share"),
    (LossKind::Volume, "volume"),
    (LossKind::Subnet, "subnet"),
    (LossKind::Ignored, "ignored"),
    (LossKind::Data, "data"),
    (LossKind::Overlap, "overlap"),
    (LossKind::Secret, "secret"),
];

impl LossKind {
    /// The item of `--accept` for this subject.
    fn item(self, subject: &str) -> String {
        let name = KINDS.iter().find(|(kind, _)| *kind == self).map_or("", |(_, name)| name);
        api::losses::item(name, subject)
    }
}

#[derive(Clone, Debug)]
pub struct Loss {
    pub kind: LossKind,
    pub subject: String,
    /// Names the loss, and how to avoid it.
    pub problem: Problem,
}

/// The losses that a plan may cause.
#[derive(Clone, Debug, Default)]
pub struct Accepted {
    items: BTreeSet<String>,
    is_all: bool,
}

impl Accepted {
    /// For an automatic rollback, whose refusal would leave the failed release in place.
    pub fn all() -> Accepted {
        Accepted { is_all: true, ..Accepted::default() }
    }

    pub fn contains(&self, kind: LossKind, subject: &str) -> bool {
        self.is_all || self.names(kind, subject)
    }

    /// Whether the user has accepted this very loss, so that later deploys may rely on that.
    pub fn names(&self, kind: LossKind, subject: &str) -> bool {
        self.items.contains(&kind.item(subject))
    }
}

/// Parses the value of `--accept`.
impl FromStr for Accepted {
    type Err = String;

    fn from_str(text: &str) -> Result<Accepted, String> {
        let mut accepted = Accepted::default();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (name, subject) = item.split_once(':').unwrap_or((item, ""));
            let kind = KINDS.iter().find(|(_, known)| *known == name);
            let (Some((kind, _)), false) = (kind, subject.is_empty()) else {
                let names = KINDS.map(|(_, name)| name).join(", ");
                return Err(format!(
                    "expected KIND:SUBJECT as the refusal has printed it, such as port:3000; the kinds are {names}"
                ));
            };
            // The shell completes a directory with a slash.
            accepted.items.insert(kind.item(subject));
            accepted.items.insert(kind.item(subject.trim_end_matches('/')));
        }
        Ok(accepted)
    }
}

impl Findings {
    pub fn add_loss(&mut self, kind: LossKind, subject: impl Into<String>, problem: Problem) {
        self.losses.push(Loss { kind, subject: subject.into(), problem });
    }
}

/// Turns each loss that isn't accepted into an error.
pub fn judge(findings: &mut Findings, accepted: &Accepted) {
    let mut items = BTreeSet::new();
    for Loss { kind, subject, problem } in &findings.losses {
        if !accepted.contains(*kind, subject) {
            let item = kind.item(subject);
            findings
                .errors
                .push(problem.at.problem(format!("{}; --accept={item} accepts this", problem.message)));
            items.insert(item);
        }
    }

    if items.len() > 1 {
        let list = Vec::from_iter(items).join(",");
        findings.errors.push(
            Location::default()
                .problem(format!("to accept every loss that is named here, give --accept={list}")),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusals(accepted: &Accepted) -> Vec<String> {
        let mut findings = Findings::default();
        findings.add_loss(LossKind::Port, "3000", Location::default().problem("taken"));
        findings.add_loss(LossKind::Share, "/srv/a, b", Location::default().problem("written"));

        judge(&mut findings, accepted);
        findings.errors.into_iter().map(|error| error.message).collect()
    }

    #[test]
    fn an_item_accepts_only_its_own_loss() {
        let refused = |flag: &str| refusals(&flag.parse().unwrap());

        assert_eq!(
            refused("port:300,host:3000"),
            [
                "taken; --accept=port:3000 accepts this",
                "written; --accept=share:/srv/a__b accepts this",
                "to accept every loss that is named here, give --accept=port:3000,share:/srv/a__b"
            ]
        );
        assert_eq!(refused("share:/srv/a__b"), ["taken; --accept=port:3000 accepts this"]);
        assert!(refused("port:3000, share:/srv/a__b").is_empty());
    }

    #[test]
    fn an_automatic_rollback_is_never_refused() {
        assert!(refusals(&Accepted::all()).is_empty());
    }

    #[test]
    fn no_item_accepts_every_loss() {
        for flag in ["all", "port", "port:", "prot:3000", "true"] {
            assert!(flag.parse::<Accepted>().is_err(), "{flag}");
        }
    }
}

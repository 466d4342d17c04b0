//! Converts names of tasks and frameworks to DNS labels, by the rules of Mesos-DNS.

/// Longest label in bytes.
pub const MAX_LABEL: usize = 63;

/// Label of a task with further DNS names in its group, separated by commas.
pub use model::services::ALIASES_LABEL;
/// Maximum number of aliases of a task.
const MAX_ALIASES: usize = 32;

/// Error: the value of [`ALIASES_LABEL`] is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AliasError {
    /// An alias can't be queried.
    #[error(
        "'{0}' is not a valid alias: use letters, digits, '-' and '_', at most {MAX_LABEL} between two dots"
    )]
    Name(String),
    /// There are too many.
    #[error("a task has at most {MAX_ALIASES} aliases")]
    TooMany,
}

/// The standard that labels follow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LabelRule {
    /// Up to 63 characters, and a digit may come first.
    #[default]
    Rfc1123,
    /// Up to 24 characters, and a letter comes first.
    Rfc952,
}

impl LabelRule {
    /// Converts a name to one label; empty if it has no valid character.
    pub fn label(self, name: &str) -> String {
        let (max_length, digits_first) = match self {
            LabelRule::Rfc1123 => (MAX_LABEL, true),
            LabelRule::Rfc952 => (24, false),
        };
        let allowed: String = name.chars().filter_map(allowed).collect();
        let allowed = allowed.trim_start_matches(|c: char| c == '-' || (!digits_first && c.is_ascii_digit()));
        let (head, cut_off) = allowed.split_at(allowed.len().min(max_length));
        let mut label = head.trim_end_matches('-').to_owned();
        // Mesos-DNS: dashes at the end are replaced by the characters that were cut off.
        let room = head.len() - label.len();
        let cut_off = cut_off.trim_start_matches('-');
        label.push_str(&cut_off[..cut_off.len().min(room)]);
        label
    }

    /// Converts a dotted name label by label. Mesos-DNS does this for framework names.
    pub fn labels(self, name: &str) -> String {
        let labels = name.split('.').map(|part| self.label(part)).filter(|label| !label.is_empty());
        labels.collect::<Vec<_>>().join(".")
    }

    /// The parts of a task's names before its framework's name. Mesos-DNS: the name in its `DiscoveryInfo` is also taken
    /// unchanged, so that `pg.db.prod` is `pg.db.prod.marathon.mesos` and `pg-db-prod.marathon.mesos`.
    pub fn task_names(self, task: &str, discovery: Option<&str>) -> Vec<String> {
        let mut names = vec![self.label(discovery.unwrap_or(task))];
        names.extend(discovery.and_then(verbatim));
        names.dedup();
        names
    }
}

/// Parses the value of [`ALIASES_LABEL`]. Unlike other names, aliases keep their underscores, as in Docker.
pub fn parse_aliases(value: &str) -> Result<Vec<String>, AliasError> {
    let aliases = value.split(',').map(str::trim).filter(|alias| !alias.is_empty());
    if aliases.clone().nth(MAX_ALIASES).is_some() {
        return Err(AliasError::TooMany);
    }
    let fits = |alias: &String| alias.split('.').all(|label| (1..=MAX_LABEL).contains(&label.len()));
    let invalid = |alias: &str| AliasError::Name(alias.escape_debug().take(2 * MAX_LABEL).collect());
    aliases.map(|alias| verbatim(alias).filter(fits).ok_or_else(|| invalid(alias))).collect()
}

/// The parts of a task's aliases before its framework's name: `my_db.shop` for `my_db` and the path `/shop/db`. An
/// invalid label yields none.
pub fn alias_names(path: &str, value: &str) -> Vec<String> {
    // The groups above the task, innermost first as in DNS. The skipped segment is the task's own name.
    let group: Vec<&str> = path.rsplit('/').filter(|name| !name.is_empty()).skip(1).collect();
    let name = |alias: &String| verbatim(&[&[alias.as_str()], group.as_slice()].concat().join("."));
    parse_aliases(value).unwrap_or_default().iter().filter_map(name).collect()
}

/// Whether a label names the cluster's own servers: `leader`, `master`, `master0`, `slave` or `ns1`.
pub fn is_server_name(label: &str) -> bool {
    ["leader", "slave", "ns1"].contains(&label)
        || label.trim_end_matches(|c: char| c.is_ascii_digit()) == "master"
}

/// Maps a character to its form in a DNS label; `None` if it is dropped.
fn allowed(character: char) -> Option<char> {
    match character {
        'a'..='z' | 'A'..='Z' | '0'..='9' => Some(character.to_ascii_lowercase()),
        '-' | '.' | '_' => Some('-'),
        _ => None,
    }
}

/// The name in lower case with its dots; none if it has a character that can't be queried.
fn verbatim(name: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    name.chars().all(is_allowed).then(|| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_converted_to_dns_labels() {
        let long = "a".repeat(70);
        let dashes = format!("hello{}f", "-".repeat(56));
        let cut_at_dashes = format!("hello{}f", "-".repeat(58));
        for (name, rfc1123, rfc952) in [
            ("web", "web", "web"),
            ("Web_2.Prod", "web-2-prod", "web-2-prod"),
            ("/prod/db/pg", "proddbpg", "proddbpg"),
            ("a b\u{e9}$\u{1f980}c", "abc", "abc"),
            ("--4web--", "4web", "web"),
            ("", "", ""),
            ("-_.", "", ""),
            ("1-2", "1-2", ""),
            (long.as_str(), &long[..63], &long[..24]),
            // 62 characters.
            (dashes.as_str(), dashes.as_str(), "hellof"),
            // The 63rd would be a dash.
            (cut_at_dashes.as_str(), "hellof", "hellof"),
            (
                "0123456789-0123456789-0123456789-0123456789-0123456789-0123456789-end",
                "0123456789-0123456789-0123456789-0123456789-0123456789-01234567",
                "end",
            ),
            (
                "chronos with a space AND MIXED CASE-2.0.1",
                "chronoswithaspaceandmixedcase-2-0-1",
                "chronoswithaspaceandmixe",
            ),
            ("89ab.cde---f_7-fgs--d7fddg-xyz", "89ab-cde---f-7-fgs--d7fddg-xyz", "ab-cde---f-7-fgs--d7fddg"),
        ] {
            assert_eq!(LabelRule::Rfc1123.label(name), rfc1123, "{name}");
            assert_eq!(LabelRule::Rfc952.label(name), rfc952, "{name}");
        }
    }

    #[test]
    fn aliases_are_scoped_to_the_group() {
        assert_eq!(alias_names("/prod/shop/db", " My_DB ,, a.b"), ["my_db.shop.prod", "a.b.shop.prod"]);
        assert_eq!(alias_names("/db", "pg"), ["pg"]);
        for bad in ["a b", "a..b", "*", &"a".repeat(64)] {
            assert_eq!(parse_aliases(&format!("good,{bad}")), Err(AliasError::Name(bad.to_owned())));
        }
        assert_eq!(parse_aliases(&"a,".repeat(MAX_ALIASES)).unwrap().len(), MAX_ALIASES);
        assert_eq!(parse_aliases(&"a,".repeat(MAX_ALIASES + 1)), Err(AliasError::TooMany));
    }

    #[test]
    fn framework_names_are_split_into_labels_at_dots() {
        for (name, expected) in [
            ("marathon", "marathon"),
            ("Marathon-0.7.5", "marathon-0.7.5"),
            ("..marathon..prod.", "marathon.prod"),
            ("(@ host . com", "host.com"),
            (".", ""),
        ] {
            assert_eq!(LabelRule::Rfc1123.labels(name), expected, "{name}");
        }
        assert_eq!(LabelRule::Rfc952.labels("marathon-0.6.0-dev"), "marathon-0.dev");
    }

    #[test]
    fn valid_dns_names_are_usable_verbatim() {
        assert_eq!(verbatim("pg.DB_1.prod").as_deref(), Some("pg.db_1.prod"));
        assert_eq!(verbatim("/prod"), None);
    }
}

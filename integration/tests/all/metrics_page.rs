//! Checks that docs/reference/metrics.md matches the help texts that the servers export. `UPDATE=1` rewrites it.
//!
//! The texts come from the source code, because a running cluster exports many metrics only after their first event.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::manual::{check_generated, product_sources};

const HEAD: &str = "# Metrics

Generated from the source code. These are the JSON keys; `*` stands for any text. For
[Prometheus](../operations/monitoring.md#prometheus), punctuation becomes `_`, milliseconds become seconds, and names
other than Marathon's and Chronos' get the prefix `mesos_`: `master/elected` is `mesos_master_elected`.
";

/// Section titles by source directory.
const SECTIONS: [(&str, &str); 7] = [
    ("lib/", "All components"),
    ("master/", "Master"),
    ("agent/", "Agent"),
    ("frameworks/", "Marathon and Chronos"),
    ("services/dns/", "DNS"),
    ("services/gateway/", "Gateway"),
    ("services/ensemble/", "ZooKeeper"),
];

/// The two ways in which a table of keys and help texts begins.
const TABLE_STARTS: [&str; 2] = [": &Descriptions = &[", "DESCRIPTIONS: &[(&str, &str)] = &["];

#[test]
fn metrics_reference_is_up_to_date() {
    let mut sections: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
    let sources = product_sources();
    for (path, text) in &sources {
        let section = SECTIONS.iter().find(|(directory, _)| path.starts_with(directory));
        let title = section.map_or("Cluster", |(_, title)| title);
        for rest in TABLE_STARTS.iter().flat_map(|start| text.split(start).skip(1)) {
            let mut literals = rest.split("];").next().unwrap_or_default().split('"').skip(1).step_by(2);
            while let (Some(key), Some(help)) = (literals.next(), literals.next()) {
                sections.entry(title).or_default().insert(key, help);
            }
        }
    }
    assert_eq!(sections.len(), SECTIONS.len() + 1, "found only {:?}", sections.keys());
    let mut page = HEAD.to_owned();
    for (title, metrics) in sections {
        let _ = write!(page, "\n## {title}\n\n| Metric | Meaning |\n|---|---|\n");
        for (key, help) in metrics {
            let _ = writeln!(page, "| `{key}` | {help} |");
        }
    }
    check_generated("docs/reference/metrics.md", &page);
}

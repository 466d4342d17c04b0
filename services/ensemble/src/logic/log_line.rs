//! Parses lines of ZooKeeper's log, in the formats of slf4j, Logback and Log4j.

/// Severity of a line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    Debug,
    Info,
    Warn,
    Error,
}

const NAMES: [(&str, Severity); 5] = [
    ("TRACE", Severity::Debug),
    ("DEBUG", Severity::Debug),
    ("INFO", Severity::Info),
    ("WARN", Severity::Warn),
    ("ERROR", Severity::Error),
];
/// Maximum number of words before the severity: date, time, server, thread.
const MAX_WORDS: usize = 6;

impl Severity {
    /// Parses the value of a flag.
    pub fn named(name: &str) -> Option<Severity> {
        NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, severity)| *severity)
    }
}

/// Splits a line into its severity and its message. Lines without a severity, such as those of stack traces, belong to
/// the line before.
pub fn parse(line: &str) -> Option<(Severity, &str)> {
    let mut rest = line;
    for _ in 0..MAX_WORDS {
        let word = rest.split_whitespace().next()?;
        let start = rest.find(word)?;
        let after_word = rest.get(start + word.len()..)?;
        if let Some((_, severity)) = NAMES.iter().find(|(name, _)| *name == word) {
            return Some((*severity, after_word.trim()));
        }
        rest = after_word;
    }
    None
}

/// Whether a line merely logs one of our own health probes.
pub fn is_own_request(message: &str) -> bool {
    message.contains("Processing ") && message.contains(" command from ")
}

/// Whether a line reports that the data on disk can't be loaded.
pub fn reports_damage(message: &str) -> bool {
    message.contains("Unable to load database on disk")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn severities_are_found_in_all_formats() {
        for (line, expected) in [
            ("ERROR QuorumPeer - Unable to load", Some((Severity::Error, "QuorumPeer - Unable to load"))),
            ("[main] INFO org.apache.X - started", Some((Severity::Info, "org.apache.X - started"))),
            (
                "2024-05-01 10:00:00,123 [myid:1] - WARN  [main:o.a.X@12] - slow",
                Some((Severity::Warn, "[main:o.a.X@12] - slow")),
            ),
            ("java.io.IOException: CRC check failed", None),
            ("\tat org.apache.zookeeper.server.X.run(X.java:1)", None),
            ("", None),
        ] {
            assert_eq!(parse(line), expected, "{line}");
        }
        assert!(is_own_request("NIOServerCnxn - Processing srvr command from /127.0.0.1:1"));
        assert!(reports_damage("QuorumPeer - Unable to load database on disk"));
        assert!(Severity::named("warn") < Severity::named("error"));
        assert_eq!(Severity::named("loud"), None);
    }
}

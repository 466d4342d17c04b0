//! The cases of placement constraints on which Marathon, Chronos, `tepui apply` and `tepui volume move` must agree.

/// The host name of the agent in [`CASES`].
pub const HOST: &str = "a1.example.org";
/// Its attributes.
pub const ATTRIBUTES: [(&str, &str); 2] = [("rack", "r1"), ("level", "2.5")];

/// Constraints, each with whether the agent meets it.
pub const CASES: [([&str; 3], bool); 14] = [
    (["rack", "IS", "r1"], true),
    (["rack", "is", "r2"], false),
    (["level", "IS", "2.50"], true),
    (["hostname", "IS", HOST], true),
    (["@hostname", "UNLIKE", "a1.*"], false),
    (["hostname", "LIKE", "a[12][.].*"], true),
    (["rack", "LIKE", "r"], false),
    (["rack", "LIKE", "(?!r2).*"], true),
    (["rack", "UNLIKE", "r[12]"], false),
    (["rack", "UNLIKE", r"\Qr.\E"], true),
    (["level", "LIKE", "3.*"], false),
    (["other", "IS", "x"], false),
    (["other", "LIKE", ".*"], false),
    (["other", "UNLIKE", ".*"], true),
];

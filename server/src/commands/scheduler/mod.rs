//! What `tepui marathon` and `tepui chronos` share.

pub mod login;

/// The default place of the records for a scheduler that was called as `marathon` or `chronos`, as in those programs: in
/// ZooKeeper, beside the masters' node or else on this host.
pub fn default_store(master: &str, node: &str) -> String {
    sibling_node(master, node).unwrap_or_else(|| format!("zk://localhost:2181/{node}"))
}

/// Replaces the path of each ZooKeeper URL in `master` with `/{node}`. `None` if `master` is not such a URL.
fn sibling_node(master: &str, node_name: &str) -> Option<String> {
    // While the password is being changed there are two URLs.
    let urls = master.strip_prefix("zk://")?.split("zk://");
    let urls = urls.map(|url| Some(format!("zk://{}/{node_name}", url.split_once('/')?.0)));
    Some(urls.collect::<Option<Vec<_>>>()?.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheduler_state_is_stored_next_to_the_masters_znode() {
        let sibling_node = |master| sibling_node(master, "marathon");
        assert_eq!(
            sibling_node("zk://a:b@h1:2181,h2/mesos/x").as_deref(),
            Some("zk://a:b@h1:2181,h2/marathon")
        );
        let both = sibling_node("zk://a:new@h/mesos\nzk://a:old@h/mesos");
        assert_eq!(both.as_deref(), Some("zk://a:new@h/marathon\nzk://a:old@h/marathon"));
        assert_eq!(sibling_node("127.0.0.1:5050"), None);
    }
}

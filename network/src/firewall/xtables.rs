//! The byte offsets of fields in the C structs with which iptables describes its matches.

/// `xt_tcp` and `xt_udp`.
pub(super) mod tcp_udp {
    /// `spts` and `dpts`: the first and the last port of a range.
    pub(crate) const SOURCE_PORTS: usize = 0;
    pub(crate) const DESTINATION_PORTS: usize = 4;
    /// `flg_mask` and `flg_cmp`, only of TCP.
    pub(crate) const FLAG_MASK: usize = 9;
    pub(crate) const FLAGS: usize = 10;
    /// `invflags`, whose bits for the ports are the same in both.
    pub(crate) const TCP_INVERTED: usize = 11;
    pub(crate) const UDP_INVERTED: usize = 8;
}

/// `xt_multiport_v1`.
pub(super) mod multiport {
    /// `flags`: whether the ports are those of the source or the destination.
    pub(crate) const DIRECTION: usize = 0;
    pub(crate) const COUNT: usize = 1;
    pub(crate) const PORTS: usize = 2;
    /// `pflags`: a byte for each port, which is 1 if the port begins a range that the next one ends.
    pub(crate) const STARTS_RANGE: usize = 32;
    pub(crate) const INVERTED: usize = 47;
}

/// `xt_conntrack_mtinfo2` and `xt_conntrack_mtinfo3`.
pub(super) mod conntrack {
    /// `match_flags`, `invert_flags` and `state_mask`.
    pub(crate) const MATCHED: usize = 146;
    pub(crate) const INVERTED: usize = 148;
    pub(crate) const STATES: usize = 150;
}

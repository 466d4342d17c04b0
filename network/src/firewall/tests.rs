//! Tests against rules that nft and iptables have written.

//! Random bytes from the kernel.

pub(super) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("a host that runs containers has a source of randomness");
    bytes
}

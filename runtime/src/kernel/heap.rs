//! When mimalloc, the allocator of `tepui`, returns memory to the kernel.

use libmimalloc_sys::{mi_option_set, mi_option_t};

/// `mi_option_arena_purge_mult`, which the bindings don't name.
const ARENA_PURGE_MULTIPLIER: mi_option_t = 24;

/// Makes the thread that frees a large buffer return it to the kernel. By default any thread does that later, so the
/// master's main loop would spend over 10 ms on the buffers of `/state`. Call this before starting threads.
pub fn disable_delayed_purge() {
    // SAFETY: this stores one integer in mimalloc's table of options, after checking the index.
    unsafe { mi_option_set(ARENA_PURGE_MULTIPLIER, 0) };
}

#[cfg(test)]
mod tests {
    use libmimalloc_sys::{mi_free, mi_malloc};

    use super::*;

    const BYTES: usize = 64 << 20;

    fn resident_bytes() -> usize {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let kilobytes = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1);
        kilobytes.unwrap().parse::<usize>().unwrap() << 10
    }

    #[test]
    fn a_freed_buffer_is_returned_at_once() {
        disable_delayed_purge();
        // SAFETY: the buffer has this size, and isn't used after it is freed.
        let before = unsafe {
            let buffer = mi_malloc(BYTES);
            assert!(!buffer.is_null());
            buffer.cast::<u8>().write_bytes(1, BYTES);
            let before = resident_bytes();
            mi_free(buffer);
            before
        };
        assert!(resident_bytes() < before - BYTES / 2);
    }
}

//! Reused buffers for the pieces of blobs. One thread fills a buffer and another drops it, and mimalloc keeps up to 100
//! blocks of each thread that other threads have freed.

use std::sync::Mutex;

use locking::lock;

pub(crate) static FOR_WRITES: Pool = Pool { idle: Mutex::new(Vec::new()), max_idle: 8 };
pub(crate) static FOR_READS: Pool = Pool { idle: Mutex::new(Vec::new()), max_idle: 64 };

pub(crate) struct Pool {
    idle: Mutex<Vec<Vec<u8>>>,
    max_idle: usize,
}

impl Pool {
    /// An empty buffer, which returns when it is dropped.
    pub fn take(&'static self) -> Buffer {
        Buffer { bytes: lock(&self.idle).pop().unwrap_or_default(), pool: self }
    }
}

pub(crate) struct Buffer {
    pub bytes: Vec<u8>,
    pool: &'static Pool,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut idle = lock(&self.pool.idle);
        if idle.len() < self.pool.max_idle {
            self.bytes.clear();
            idle.push(std::mem::take(&mut self.bytes));
        }
    }
}

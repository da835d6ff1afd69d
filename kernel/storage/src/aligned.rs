//! Memory with the alignment that `O_DIRECT` requires.

use folkmoot_replication::log::BLOCK_BYTES;

/// Maximum bytes to keep between writes: enough for a transaction of maximum size and the other
/// records of a write.
const KEPT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A reusable buffer whose content is aligned to blocks.
#[derive(Debug, Default)]
pub(crate) struct AlignedBuffer {
    memory: Vec<u8>,
}

impl AlignedBuffer {
    /// Returns the first `bytes` bytes of the buffer.
    pub(crate) fn bytes_mut(&mut self, bytes: usize) -> &mut [u8] {
        if self.memory.len() < bytes + BLOCK_BYTES {
            self.memory = vec![0; bytes + BLOCK_BYTES];
        }
        let start = self.memory.as_ptr().align_offset(BLOCK_BYTES);
        let Some(aligned) = self.memory.get_mut(start..start + bytes) else {
            panic!("the buffer does not have {bytes} bytes after {start}");
        };
        aligned
    }

    /// Frees the memory after an unusually large write, such as recovery's copy of a segment.
    pub(crate) fn shrink(&mut self) {
        if self.memory.len() > KEPT_BYTES_MAX {
            self.memory = Vec::new();
        }
    }

    /// Returns a copy of `data` that is aligned to blocks.
    pub(crate) fn copy_of(&mut self, data: &[u8]) -> &[u8] {
        let aligned = self.bytes_mut(data.len());
        aligned.copy_from_slice(data);
        aligned
    }
}

//! Reads the records of a checkpoint on a second thread, so that fjall merges its tables while the
//! state takes their records.

use std::sync::mpsc::{SyncSender, sync_channel};

use folkmoot_proto::record::RecordChange;
use folkmoot_replication::checkpoint::CheckpointError;

/// The memory of the records that pass between the threads at once.
const CHUNK_BYTES: usize = 256 * 1024;
/// Maximum number of chunks that wait, so that loading needs little more memory than the state.
const CHUNKS_MAX: usize = 4;

type Record = Result<RecordChange, CheckpointError>;

/// Passes the records to `take`, in their order. Reading ends when that returns.
pub(super) fn read_ahead<T>(
    mut records: impl Iterator<Item = Record> + Send,
    mut take: impl FnMut(&mut dyn Iterator<Item = Record>) -> T,
) -> T {
    let taken = std::thread::scope(|scope| {
        let (sender, chunks) = sync_channel(CHUNKS_MAX);
        let thread = std::thread::Builder::new().name("read-ahead".to_owned());
        let reading = thread.spawn_scoped(scope, || send(&mut records, sender));
        reading.map(|_| take(&mut chunks.into_iter().flatten()))
    });
    // The lack of a thread must not look like damage.
    taken.unwrap_or_else(|_| take(&mut records))
}

fn send(records: impl Iterator<Item = Record>, sender: SyncSender<Vec<Record>>) {
    let (mut chunk, mut bytes) = (Vec::new(), 0);
    for record in records {
        bytes += size_of::<Record>();
        if let Ok(RecordChange { key, value }) = &record {
            bytes += key.len() + value.as_deref().map_or(0, <[u8]>::len);
        }
        chunk.push(record);
        if bytes >= CHUNK_BYTES {
            bytes = 0;
            if sender.send(std::mem::take(&mut chunk)).is_err() {
                return;
            }
        }
    }
    // This fails only if the receiver needs no more records.
    let _ = sender.send(chunk);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(number: u32, bytes: usize) -> Record {
        let (key, value) = (number.to_be_bytes().to_vec(), vec![0; bytes]);
        Ok(RecordChange {
            key: key.into(),
            value: Some(value.into()),
        })
    }

    #[test]
    fn all_records_and_an_error_arrive_in_their_order() {
        let records = (0..10_001).map(|number| record(number, 1000));
        let records = records.chain([Err(CheckpointError::Closed)]);
        assert!(read_ahead(records.clone(), |read| read.eq(records.clone())));
    }

    #[test]
    fn reading_stays_a_few_chunks_ahead_and_ends_with_its_taker() {
        let mut read = 0;
        let records = (0..100).map(|number| record(number, CHUNK_BYTES));
        let first = read_ahead(records.inspect(|_| read += 1), |records| records.next());
        assert_eq!(first, Some(record(0, CHUNK_BYTES)));
        // One chunk was taken, and one found no room.
        assert!(read <= CHUNKS_MAX + 2, "{read} records were read");
    }
}

//! Keeps messages for a later pass of a command: in memory while they are few, and otherwise in a temporary file, which has
//! no name and is gone with the process.

use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};

use prost::Message;
use tempfile::SpooledTempFile;

/// The most bytes that stay in memory.
const MEMORY_BYTES: usize = 32 << 20;

/// Adds what to do about a failure.
fn explained(error: &io::Error) -> io::Error {
    let message = format!("cannot use a temporary file: {error}; set TMPDIR to a directory with room for the input");
    io::Error::new(error.kind(), message)
}

pub struct Spool {
    file: BufWriter<SpooledTempFile>,
    encoded: Vec<u8>,
}

impl Default for Spool {
    fn default() -> Self {
        Self::with_memory(MEMORY_BYTES)
    }
}

impl Spool {
    fn with_memory(bytes: usize) -> Self {
        Self { file: BufWriter::new(SpooledTempFile::new(bytes)), encoded: Vec::new() }
    }

    pub fn push(&mut self, message: &impl Message) -> io::Result<()> {
        self.encoded.clear();
        self.encoded.extend(message.encoded_len().to_le_bytes());
        message.encode(&mut self.encoded).expect("a vector grows as needed");
        self.file.write_all(&self.encoded).map_err(|error| explained(&error))
    }

    pub fn into_reader(self) -> io::Result<SpoolReader> {
        let mut file = self.file.into_inner().map_err(|error| explained(error.error()))?;
        file.rewind().map_err(|error| explained(&error))?;
        Ok(SpoolReader { file: BufReader::new(file), encoded: self.encoded })
    }
}

pub struct SpoolReader {
    file: BufReader<SpooledTempFile>,
    encoded: Vec<u8>,
}

impl SpoolReader {
    /// The next message, which must have the type with which it was pushed; `None` at the end.
    pub fn pop<M: Message + Default>(&mut self) -> io::Result<Option<M>> {
        let mut read = || {
            if self.file.fill_buf()?.is_empty() {
                return Ok(None);
            }
            let mut length = [0; size_of::<usize>()];
            self.file.read_exact(&mut length)?;
            self.encoded.resize(usize::from_le_bytes(length), 0);
            self.file.read_exact(&mut self.encoded)?;
            M::decode(self.encoded.as_slice()).map(Some).map_err(io::Error::other)
        };
        read().map_err(|error| explained(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_come_back_in_order_from_memory_and_from_the_file() {
        for memory in [100, MEMORY_BYTES] {
            let mut spool = Spool::with_memory(memory);
            let texts: Vec<String> = (0..500).map(|length| "x".repeat(length)).collect();
            texts.iter().for_each(|text| spool.push(text).expect("there is room"));
            let mut reader = spool.into_reader().expect("it was written");
            let read: Vec<String> = std::iter::from_fn(|| reader.pop().expect("readable")).collect();
            assert_eq!(read, texts);
        }
    }
}

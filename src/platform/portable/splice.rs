//! Only Linux has `splice`. Opening a pipe fails, so all bytes are copied.

use std::io;

use tokio::net::TcpStream;

/// This type has no values, so its methods are never called.
#[derive(Debug)]
pub enum Pipe {}

impl Pipe {
    /// Always fails with `Unsupported`, because `splice` needs Linux. The other methods are unreachable.
    pub fn open() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Unreachable: a `Pipe` can only be opened on Linux.
    pub fn filled(&self) -> usize {
        match *self {}
    }

    /// Unreachable: a `Pipe` can only be opened on Linux.
    pub fn fill(&mut self, _source: &TcpStream) -> io::Result<usize> {
        match *self {}
    }

    /// Unreachable: a `Pipe` can only be opened on Linux.
    pub fn drain(&mut self, _sink: &TcpStream) -> io::Result<usize> {
        match *self {}
    }

    /// Unreachable: a `Pipe` can only be opened on Linux.
    pub fn into_content(self) -> io::Result<Vec<u8>> {
        match self {}
    }
}

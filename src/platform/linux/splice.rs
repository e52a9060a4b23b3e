//! Moves large transfers from socket to socket through a pipe, without copying them through our
//! memory.
//!
//! Measured on loopback, per GiB: 0.2-0.3 s of CPU, against 0.4-0.5 s with copies of 64 KiB. For
//! small messages the pipe costs more than the copy, so it is used only after a read that filled
//! the whole copy buffer.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};

use nix::fcntl::{FcntlArg, OFlag, SpliceFFlags, fcntl, splice};
use nix::unistd::pipe2;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Requested size of the pipe. All pipes of a user together may have 64 MiB by default.
const PIPE_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub struct Pipe {
    entrance: OwnedFd,
    exit: File,
    filled: usize,
}

impl Pipe {
    /// Creates a non-blocking pipe. Fails if no file descriptors are free.
    pub fn open() -> io::Result<Self> {
        let (exit, entrance) = pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK)?;
        // The kernel refuses this if all pipes of the user together have reached their limit. The
        // pipe then stays small.
        let _granted = fcntl(&entrance, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES as i32));
        Ok(Self {
            entrance,
            exit: exit.into(),
            filled: 0,
        })
    }

    /// Bytes that were read from the source and not yet written to the sink.
    pub fn filled(&self) -> usize {
        self.filled
    }

    /// Moves the available bytes from `source` into the pipe, and returns their number; 0 means the end of the stream.
    /// Fails on a socket error, or with `WouldBlock` if `source` has no data.
    ///
    /// Panics unless the pipe is empty, because a full pipe would also cause `WouldBlock`.
    pub fn fill(&mut self, source: &TcpStream) -> io::Result<usize> {
        assert!(self.filled == 0, "a pipe is filled when it is empty");
        let moved = source.try_io(Interest::READABLE, || transfer(source, &self.entrance))?;
        self.filled = moved;
        Ok(moved)
    }

    /// Writes as much to the sink as it accepts. Returns the number of bytes. Fails on a socket error, or
    /// with `WouldBlock` if the sink is full.
    pub fn drain(&mut self, sink: &TcpStream) -> io::Result<usize> {
        let moved = sink.try_io(Interest::WRITABLE, || transfer(&self.exit, sink))?;
        self.filled -= moved;
        Ok(moved)
    }

    /// Closes the pipe and returns the bytes that were still in it. Fails if the pipe cannot be read.
    pub fn into_content(mut self) -> io::Result<Vec<u8>> {
        let mut content = vec![0; self.filled];
        self.exit.read_exact(&mut content)?;
        Ok(content)
    }
}

fn transfer(from: impl AsFd, to: impl AsFd) -> io::Result<usize> {
    let flags = SpliceFFlags::SPLICE_F_MOVE | SpliceFFlags::SPLICE_F_NONBLOCK;
    Ok(splice(from, None, to, None, PIPE_BYTES, flags)?)
}

//! TCP sockets.

use std::io;

pub use tokio::net::{TcpListener, TcpStream};

/// Moves a connection that another runtime has accepted to the current one. Fails if the socket cannot be registered.
pub fn move_to_current_runtime(stream: TcpStream) -> io::Result<TcpStream> {
    TcpStream::from_std(stream.into_std()?)
}

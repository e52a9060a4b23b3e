//! Simulated TCP sockets, on the TCP stack of `turmoil-net`.
//!
//! The processes of a real cluster share the loopback address, and differ in their ports. Here each has a machine of its
//! own, so that the link between two of them can fail. A connection goes to the machine that has last
//! listened on its port.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil_net::shim::tokio::net as turmoil;

use super::world::{World, address_of};

/// A socket that the end of its process can close, although no destructor runs.
#[derive(Debug)]
struct Descriptor<S>(Arc<Mutex<Option<S>>>);

impl<S: Send + 'static> Descriptor<S> {
    fn open(socket: S) -> Self {
        let shared = Arc::new(Mutex::new(Some(socket)));
        let weak = Arc::downgrade(&shared);
        World::with(|world| world.process().sockets.add(weak));
        Self(shared)
    }

    fn with<T>(&self, call: impl FnOnce(Pin<&mut S>) -> T) -> T
    where
        S: Unpin,
    {
        let mut socket = self.0.lock().expect("a panic ends the simulation");
        call(Pin::new(socket.as_mut().expect("its process runs")))
    }
}

trait Close {
    fn close(&self);
}

impl<S> Close for Mutex<Option<S>> {
    fn close(&self) {
        *self.lock().expect("a panic ends the simulation") = None;
    }
}

/// The sockets of one process.
#[derive(Default)]
pub(super) struct OpenSockets(Vec<Weak<dyn Close>>);

impl OpenSockets {
    fn add(&mut self, socket: Weak<impl Close + 'static>) {
        self.0.retain(|socket| socket.strong_count() > 0);
        self.0.push(socket);
    }

    pub(super) fn close_all(&mut self) {
        for socket in self.0.drain(..).filter_map(|socket| socket.upgrade()) {
            socket.close();
        }
    }
}

#[derive(Debug)]
pub struct TcpListener(Descriptor<turmoil::TcpListener>);

impl TcpListener {
    /// From now on, connections to `port` reach this listener. Fails if the simulation has had too many listeners.
    pub fn bind(port: u16) -> io::Result<Self> {
        let address = World::with(|world| {
            let address = SocketAddr::new(address_of(world.current), world.unused_ports.next()?);
            world.listeners.insert(port, address);
            Some(address)
        });
        let bind = turmoil::TcpListener::bind(address.ok_or(io::ErrorKind::AddrNotAvailable)?);
        match pin!(bind).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(listener) => Ok(Self(Descriptor::open(listener?))),
            Poll::Pending => unreachable!("a bind does not wait"),
        }
    }

    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let (stream, peer) = ready!(self.0.with(|listener| listener.poll_accept(cx)))?;
        let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, peer.port()));
        Poll::Ready(Ok((TcpStream(Descriptor::open(stream)), peer)))
    }
}

#[derive(Debug)]
pub struct TcpStream(Descriptor<turmoil::TcpStream>);

impl TcpStream {
    /// Fails if no process listens on the port of `address`.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        let listener = World::with(|world| world.listeners.get(&address.port()).copied());
        let connect =
            turmoil::TcpStream::connect(listener.ok_or(io::ErrorKind::ConnectionRefused)?);
        // A process may end during the handshake.
        let connecting = Descriptor::open(Box::pin(connect));
        let stream = std::future::poll_fn(|cx| connecting.with(|connect| connect.poll(cx))).await?;
        Ok(Self(Descriptor::open(stream)))
    }

    /// Fails if the socket is invalid.
    pub fn set_nodelay(&self, is_set: bool) -> io::Result<()> {
        self.0.with(|stream| stream.set_nodelay(is_set))
    }

    /// Waits for bytes, and copies them without consuming them. Fails if the connection was reset.
    pub async fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(buffer);
        std::future::poll_fn(|cx| self.0.with(|stream| stream.poll_peek(cx, &mut buffer))).await
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.0.with(|stream| stream.poll_read(cx, buffer))
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.with(|stream| stream.poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.with(|stream| stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.with(|stream| stream.poll_shutdown(cx))
    }
}

/// A simulated process has only one runtime, so this does nothing. Never fails.
pub fn move_to_current_runtime(stream: TcpStream) -> io::Result<TcpStream> {
    Ok(stream)
}

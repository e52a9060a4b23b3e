//! Writes the requests of a connection to its socket, and hands each response to the request that waits for it.

use std::net::SocketAddr;
use std::pin::pin;

use bytes::{Buf, Bytes, BytesMut};
use chronik_model::defaults::MAX_FRAME_BYTES;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::mpsc;

use super::{CloseReason, Outgoing, QUEUE, Waiter};
use crate::error::ClientError;
use crate::tls::Stream;

/// Minimum free buffer space before a read, so that one buffer can hold many small responses.
const READ_STEP: usize = 64 << 10;
/// The buffer for a large frame grows in steps of this size while data arrives, because the length
/// field alone cannot be trusted.
const FRAME_STEP: usize = 4 << 20;
/// Small requests are buffered up to this size; larger ones are written directly.
const WRITE_BUFFER: usize = 16 << 10;

/// Runs the read loop and the write loop in one task. The first error ends both. It is stored in
/// `end` before the senders of the pending responses are dropped, so that every `PendingResponse`
/// returns it.
pub(super) async fn carry(
    addr: SocketAddr,
    stream: Stream<'static>,
    mut queue: mpsc::Receiver<Outgoing>,
    end: CloseReason,
) {
    let (awaiting, mut awaited) = mpsc::channel(QUEUE);
    let (read, write) = tokio::io::split(stream);
    let mut writing = pin!(write_loop(addr, write, &mut queue, awaiting));
    let mut reading = pin!(read_loop(addr, read, &mut awaited));
    let why = tokio::select! {
        why = &mut reading => why,
        why = &mut writing => why,
    };
    // Cannot fail: only this task sets `end`.
    let _ = end.set(why);
}

async fn write_loop(
    addr: SocketAddr,
    socket: impl AsyncWrite + Unpin,
    queue: &mut mpsc::Receiver<Outgoing>,
    awaiting: mpsc::Sender<Waiter>,
) -> ClientError {
    let mut socket = BufWriter::with_capacity(WRITE_BUFFER, socket);
    while let Some(outgoing) = queue.recv().await {
        if awaiting.send(outgoing.waiter).await.is_err() {
            break;
        }
        let mut written = socket.write_all(&outgoing.frame).await;
        if written.is_ok() && queue.is_empty() {
            written = socket.flush().await;
        }
        if let Err(error) = written {
            return ClientError::closed(addr, &error.to_string());
        }
    }
    ClientError::closed(addr, "closed by this client")
}

async fn read_loop(
    addr: SocketAddr,
    mut socket: impl AsyncRead + Unpin,
    awaited: &mut mpsc::Receiver<Waiter>,
) -> ClientError {
    let mut buffer = BytesMut::new();
    loop {
        match take_frame(&mut buffer).and_then(|frame| deliver(frame, awaited)) {
            Ok(Delivered::Frame) => continue,
            Ok(Delivered::Missing(bytes)) => buffer.reserve(bytes.clamp(READ_STEP, FRAME_STEP)),
            Err(why) => return ClientError::malformed(addr, why),
        }
        match socket.read_buf(&mut buffer).await {
            Ok(0) => return ended(addr, buffer.len()),
            Ok(_) => {}
            Err(error) => return ClientError::closed(addr, &error.to_string()),
        }
    }
}

fn ended(addr: SocketAddr, left_over: usize) -> ClientError {
    match left_over {
        0 => ClientError::closed(addr, "end of stream"),
        // A broker that is killed may have sent only a part of its response.
        _ => ClientError::closed(
            addr,
            &format!("the stream ended {left_over} bytes into a frame"),
        ),
    }
}

enum NextFrame {
    Frame(Bytes),
    Missing(usize),
}

enum Delivered {
    Frame,
    Missing(usize),
}

/// Takes the next complete frame without its length field, or returns how many bytes are missing.
fn take_frame(buffer: &mut BytesMut) -> Result<NextFrame, String> {
    let Some(prefix) = buffer.first_chunk::<4>() else {
        return Ok(NextFrame::Missing(4 - buffer.len()));
    };
    let announced = i32::from_be_bytes(*prefix);
    let length = usize::try_from(announced)
        .ok()
        .filter(|length| (4..=MAX_FRAME_BYTES).contains(length))
        .ok_or_else(|| format!("invalid frame length {announced}"))?;
    if buffer.len() < 4 + length {
        return Ok(NextFrame::Missing(4 + length - buffer.len()));
    }
    buffer.advance(4);
    Ok(NextFrame::Frame(buffer.split_to(length).freeze()))
}

fn deliver(taken: NextFrame, awaited: &mut mpsc::Receiver<Waiter>) -> Result<Delivered, String> {
    let frame = match taken {
        NextFrame::Frame(frame) => frame,
        NextFrame::Missing(bytes) => return Ok(Delivered::Missing(bytes)),
    };
    let waiter = awaited
        .try_recv()
        .map_err(|_none| "a response without a request".to_owned())?;
    let correlation = frame.first_chunk::<4>().map(|id| i32::from_be_bytes(*id));
    if correlation != Some(waiter.correlation) {
        let expected = waiter.correlation;
        return Err(format!(
            "correlation id {correlation:?}, expected {expected}"
        ));
    }
    // The caller may have stopped waiting; that is not a connection error.
    let _ = waiter.answer.send(frame);
    Ok(Delivered::Frame)
}

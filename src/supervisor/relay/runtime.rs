//! A thread on which relays run.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// A runtime of the relays, with its own thread. If other tasks shared the thread, one that waits
/// for a disk or a node would stall all connections of the cluster.
#[derive(Debug)]
pub struct RelayRuntime(Option<Runtime>);

impl RelayRuntime {
    /// Starts a tokio runtime for relays, with one worker thread. Fails if the operating system cannot provide
    /// resources such as file descriptors.
    pub fn open(thread_name: &str) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name(thread_name)
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Blocks until a preceding change to the network faults is in effect, so that no relay forwards more bytes under
    /// the old faults. Returns at once if the relay thread has ended.
    pub fn wait_until_applied(&self) {
        let (done, applied) = std::sync::mpsc::channel();
        // The channel fails only if the relay thread has ended. Then there is nothing to wait for.
        self.handle().spawn(async move {
            let _ = done.send(());
        });
        let _ = applied.recv();
    }

    /// The tokio handle for spawning relay tasks on this runtime's dedicated thread.
    pub fn handle(&self) -> &Handle {
        let runtime = self.0.as_ref();
        runtime.expect("the runtime is taken only on drop").handle()
    }
}

impl Drop for RelayRuntime {
    /// Does not wait for the thread, because the caller may be a thread that must not block.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

//! The threads of the mesh. On the runtime that serves clients, each step of a vote would queue behind their requests.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// A runtime for the links between nodes. Unlike a plain runtime, it may be dropped inside another.
pub(super) struct MeshThreads {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl MeshThreads {
    /// Starts one thread for every two workers of the current runtime.
    pub(super) fn start() -> io::Result<Self> {
        let workers = Handle::current().metrics().num_workers().div_ceil(2);
        let runtime =
            Builder::new_multi_thread().worker_threads(workers).thread_name("tokio-mesh").enable_all().build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for MeshThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

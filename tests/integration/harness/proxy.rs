//! A TCP proxy that a test can close like a firewall, or cut like a cable.

use std::pin::pin;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Passes connections on to one address. Dropping it ends them, and refuses new ones.
pub(crate) struct Proxy {
    pub(crate) address: String,
    is_cut: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Proxy {
    pub(crate) async fn to(target: &str) -> Self {
        Self::of(TcpListener::bind("127.0.0.1:0").await.expect("a free port"), target)
    }

    pub(crate) fn of(listener: TcpListener, target: &str) -> Self {
        let address = listener.local_addr().expect("it has one").to_string();
        let is_cut = watch::Sender::new(false);
        let task = tokio::spawn(serve(listener, target.to_owned(), is_cut.subscribe()));
        Self { address, is_cut, task }
    }

    /// Nothing arrives any more, and nobody is told.
    pub(crate) fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    /// What was held up since the cut arrives.
    pub(crate) fn mend(&self) {
        self.is_cut.send_replace(false);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(listener: TcpListener, target: String, is_cut: watch::Receiver<bool>) {
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((mut near, _)) = listener.accept().await {
        let Ok(mut far) = TcpStream::connect(&target).await else { continue };
        let _ = (near.set_nodelay(true), far.set_nodelay(true));
        let mut is_cut = is_cut.clone();
        connections.spawn(async move {
            let mut copying = pin!(tokio::io::copy_bidirectional(&mut near, &mut far));
            while is_cut.wait_for(|is_cut| !is_cut).await.is_ok() {
                tokio::select! {
                    biased;
                    _ = is_cut.changed() => {}
                    _ = &mut copying => return,
                }
            }
        });
    }
}

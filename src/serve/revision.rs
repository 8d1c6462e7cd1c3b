//! Tells the group which bundle this host has. A new one may arrive without a restart.

use muster_actors::context::ServerContext;
use muster_config::revisions::Revisions;

pub(super) async fn follow(server: &'static ServerContext) -> ! {
    loop {
        if let Some(file) = &server.config.revisions_file {
            let content = tokio::fs::read(file).await.unwrap_or_default();
            let text = String::from_utf8_lossy(&content);
            server.replica.set_bundle(Revisions::parse(&text).to_string());
        }
        tokio::time::sleep(server.delays().retry()).await;
    }
}

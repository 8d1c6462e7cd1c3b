//! `muster.v1.Restore`: operator requests after a restore.

use muster_actors::context::ServerContext;
use muster_log::{ConfirmRestore, RestoreCause};
use muster_proto::v1::{
    ConfirmRestoreRequest, ConfirmRestoreResponse, RestoreOrigin, RestoreStatus,
    RestoreStatusRequest, StrayCluster, restore_server,
};
use muster_state::{LogTime, State};
use tonic::{Request, Response, Status};

use crate::middleware::admission::RequestAdmission;

#[derive(Clone)]
pub(crate) struct RestoreService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

impl restore_server::Restore for RestoreService {
    async fn status(
        &self,
        request: Request<RestoreStatusRequest>,
    ) -> Result<Response<RestoreStatus>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        Ok(Response::new(restore_status(&state, self.server.now())))
    }

    async fn confirm(
        &self,
        request: Request<ConfirmRestoreRequest>,
    ) -> Result<Response<ConfirmRestoreResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.server.license.send(call, ConfirmRestore {}).await?;
        tracing::info!("restored state confirmed, rejecting heartbeats of unknown clusters");
        Ok(Response::new(ConfirmRestoreResponse {}))
    }
}

fn restore_status(state: &State, now: LogTime) -> RestoreStatus {
    let quarantine = state.quarantine();
    let origin = match quarantine.cause() {
        None | Some(RestoreCause::Unspecified) => RestoreOrigin::Unspecified,
        Some(RestoreCause::Snapshot) => RestoreOrigin::Snapshot,
        Some(RestoreCause::Survivor) => RestoreOrigin::Survivor,
        Some(RestoreCause::Rollback) => RestoreOrigin::Rollback,
    };
    let strays = quarantine.unknown_clusters().map(|(id, stray)| StrayCluster {
        id: id.to_owned(),
        beats: stray.heartbeats,
        last_beat: stray.last_heartbeat.to_proto(),
        registered: state.fleet().get(id).is_some(),
    });
    RestoreStatus {
        quarantined: quarantine.is_active(),
        origin: origin.into(),
        // A restore advances log time beyond the clock.
        since: quarantine.since().and_then(|since| since.min(now).to_proto()),
        strays: strays.collect(),
        untold_beats: quarantine.unlisted_heartbeats(),
        witness: quarantine.witness().to_owned(),
    }
}

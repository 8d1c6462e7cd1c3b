//! `muster.v1.Fleet`: the registered clusters, their health, attributes and events.

pub(super) mod attributes;
mod availability;
pub(crate) mod cluster;
mod event_details;
mod events;
pub(super) mod liveness;
mod query;
mod report;
pub(crate) mod silences;
mod version;
mod watch;

use muster_actors::context::ServerContext;
use muster_log as log;
use muster_proto::v1::{
    DeclareOutageRequest, DeclareOutageResponse, DescribeRequest, DescribeResponse,
    EndMaintenanceRequest, EndMaintenanceResponse, EndSilenceRequest, EventsRequest,
    EventsResponse, ListRequest, ListResponse, ListSilencesRequest, ListSilencesResponse,
    ReportRequest, ReportResponse, SetAttributesRequest, SetAttributesResponse, SetSilenceRequest,
    SilenceResult, StartMaintenanceRequest, StartMaintenanceResponse, SummaryRequest,
    SummaryResponse, WatchRequest, WatchResponse, fleet_server,
};
use muster_replica::StateRead;
use muster_replica::staleness::response_with_age;
use muster_replica::status::required;
use muster_state::State;
use muster_system::saturating_cast;
use tonic::{Request, Response, Status};

pub(crate) use self::cluster::fleet_cluster;
use self::events::EventFilter;
pub(crate) use self::events::event_message;
pub(crate) use self::query::Query;
use crate::dry_run::DryRun;
use crate::middleware::admission::RequestAdmission;
use crate::repetition;
use crate::stream::{ResponseStream, StreamAdmission};

#[derive(Clone)]
pub(crate) struct FleetService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
    pub(crate) watchers: StreamAdmission,
}

impl fleet_server::Fleet for FleetService {
    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let now = self.server.time_of(&state, age);
        let request = request.into_inner();
        let query = Query::new(request.filter.as_ref(), &request.id_prefix)?;
        let page = move |search: &_| query::page(search, &state, now, &query, &request);
        Ok(response_with_age(self.admission.search(&call, page).await??, age))
    }

    async fn describe(
        &self,
        request: Request<DescribeRequest>,
    ) -> Result<Response<DescribeResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let now = self.server.time_of(&state, age);
        let id = request.into_inner().id;
        let describe = move |search: &_| cluster::describe(search, &state, &id, now);
        Ok(response_with_age(self.admission.search(&call, describe).await??, age))
    }

    async fn summary(
        &self,
        request: Request<SummaryRequest>,
    ) -> Result<Response<SummaryResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let now = self.server.time_of(&state, age);
        let summary = move |search: &_| query::summary(search, &state, now);
        Ok(response_with_age(self.admission.search(&call, summary).await?, age))
    }

    async fn report(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<ReportResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let now = self.server.time_of(&state, age);
        let request = request.into_inner();
        let page = move |search: &_| report::page(search, &state, now, &request);
        Ok(response_with_age(self.admission.search(&call, page).await??, age))
    }

    type WatchStream = ResponseStream<WatchResponse>;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (stream, state) = self.watchers.admit(&request).await?;
        let request = request.into_inner();
        let query = Query::new(request.filter.as_ref(), "")?;
        let index = request.resume_token.parse().ok();
        Ok(stream.respond(|sender| watch::send(sender, state, query, index)))
    }

    type EventsStream = ResponseStream<EventsResponse>;

    async fn events(
        &self,
        request: Request<EventsRequest>,
    ) -> Result<Response<Self::EventsStream>, Status> {
        let (stream, state) = if request.get_ref().follow {
            self.watchers.admit(&request).await?
        } else {
            self.watchers.admit_read(&request).await?
        };
        let filter = EventFilter::new(request.into_inner())?;
        Ok(stream.respond(|sender| events::send(sender, state, filter)))
    }

    async fn set_attributes(
        &self,
        request: Request<SetAttributesRequest>,
    ) -> Result<Response<SetAttributesResponse>, Status> {
        let (_permit, mut call) = self.admission.admit(&request)?;
        let request = request.into_inner();
        let state =
            self.admission.current_state_under(&call, attributes::access_rule(&request)).await?;
        if let Some(response) = repetition::first_response(&mut call, &state, &request) {
            return Ok(Response::new(response));
        }

        let is_dry_run = request.dry_run;
        let rehearse = move |run: &mut DryRun<'_>| {
            let change = attributes::rehearse(run, &request)?;
            let described = |state: &State| {
                let described = if is_dry_run { attributes::DESCRIBED_MAX } else { 0 };
                let ids = change.ids.iter().take(described);
                let clusters = ids.filter_map(|id| Some((id, state.fleet().get(id)?)));
                clusters.map(|(id, it)| fleet_cluster(state, id, it, run.now)).collect()
            };
            let response = SetAttributesResponse {
                before: described(run.before),
                after: described(&run.after),
                changed: saturating_cast::<u64>(change.ids.len()),
                ids: change.ids.iter().take(attributes::SHOWN_MAX).cloned().collect(),
                time: run.now.to_proto(),
                effects: is_dry_run.then(|| run.effects_on(change.ids.iter().map(String::as_str))),
            };
            Ok((change, response))
        };
        if is_dry_run {
            call.origin.set_plain_read();
        }
        let (change, response) = self.admission.dry_run(&call, &state, rehearse).await?;

        if !is_dry_run {
            change.apply(self.server, &repetition::with_response(call, &response)).await?;
        }
        Ok(Response::new(response))
    }

    async fn list_silences(
        &self,
        request: Request<ListSilencesRequest>,
    ) -> Result<Response<ListSilencesResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let now = self.server.time_of(&state, age);
        let name = request.into_inner().name;
        let caller =
            state.caller_name(&call.caller, muster_state::rpcs::FLEET_READ).unwrap_or_default();
        let list = move |search: &_| ListSilencesResponse {
            caller,
            ..silences::stored::list(search, &state, &name, now)
        };
        Ok(response_with_age(self.admission.search(&call, list).await?, age))
    }

    async fn set_silence(
        &self,
        request: Request<SetSilenceRequest>,
    ) -> Result<Response<SilenceResult>, Status> {
        Box::pin(self.change_silence(request.get_ref().dry_run, request, silences::set)).await
    }

    async fn end_silence(
        &self,
        request: Request<EndSilenceRequest>,
    ) -> Result<Response<SilenceResult>, Status> {
        Box::pin(self.change_silence(request.get_ref().dry_run, request, silences::end)).await
    }

    async fn start_maintenance(
        &self,
        request: Request<StartMaintenanceRequest>,
    ) -> Result<Response<StartMaintenanceResponse>, Status> {
        Box::pin(self.change_silence(request.get_ref().dry_run, request, silences::whole::start))
            .await
    }

    async fn end_maintenance(
        &self,
        request: Request<EndMaintenanceRequest>,
    ) -> Result<Response<EndMaintenanceResponse>, Status> {
        Box::pin(self.change_silence(false, request, silences::whole::end)).await
    }

    async fn declare_outage(
        &self,
        request: Request<DeclareOutageRequest>,
    ) -> Result<Response<DeclareOutageResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.admission.current_state(&call).await?;
        let outage = request.into_inner().outage;
        let outage = outage.ok_or_else(|| required("DeclareOutageRequest", "outage"))?;
        let field = |name: &str, time: Option<&prost_types::Timestamp>| {
            attributes::log_time(name, time)?.ok_or_else(|| required("Outage", name))
        };
        let outage = log::Outage {
            start_us: field("start", outage.start.as_ref())?.as_micros(),
            end_us: field("end", outage.end.as_ref())?.as_micros(),
            region: outage.region,
        };
        let command = log::DeclareOutage { outage: Some(outage) };
        self.server.monitor.send(call, command).await?;
        Ok(Response::new(DeclareOutageResponse {}))
    }
}

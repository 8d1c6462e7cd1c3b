//! The simulated driver of a core: passes inputs to it and executes its outputs.

use muster_cluster::core::{Input, Output};
use muster_cluster::net::Lane;

use crate::checks::log_model::EntryDigest;
use crate::checks::membership::{MembershipChecks, is_single_voter};
use crate::checks::peer_messages::{self, DiskClaim, RaftMessageHeader};
use crate::checks::votes::Votes;
use crate::checks::{Violation, bounds, require};
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::{ApplierJob, LogWriterJob, Process, node_of, replica_id};
use crate::simulation::simulator::{ProcessEvent, Simulation};
use crate::simulation::snapshots::{ChunkToStore, ChunksToSend};

impl Simulation {
    pub(crate) fn process(&mut self, node: NodeIndex) -> Option<&mut Process> {
        self.replicas.get_mut(node)?.process.as_mut()
    }

    pub(crate) fn execute_process_event(
        &mut self,
        node: NodeIndex,
        local: ProcessEvent,
    ) -> Result<(), Violation> {
        match local {
            ProcessEvent::Tick => self.tick(node),
            ProcessEvent::Message(parcel) => {
                let now = self.now();
                self.trace.add_event(now, &[1, node as u64, parcel.from as u64]);
                self.trace.add_bytes(&parcel.payload);
                self.print_trace(|| {
                    format!(
                        "{node} <- {} {}",
                        parcel.from,
                        peer_messages::describe(&parcel.payload)
                    )
                });
                let from = replica_id(parcel.from);
                self.send_input(node, Input::Received { from, payload: parcel.payload })
            }
            ProcessEvent::PeerUp(peer) => self.send_input(node, Input::PeerUp(replica_id(peer))),
            ProcessEvent::PeerDown(peer) => {
                self.send_input(node, Input::PeerDown(replica_id(peer)))
            }
            ProcessEvent::IncarnationStored(number) => {
                self.send_input(node, Input::IncarnationStored(number))
            }
            ProcessEvent::RunCore => self.run_core(node),
            ProcessEvent::WriteDone(turn) => self.finish_write(node, turn),
            ProcessEvent::ApplyDone => self.finish_apply(node),
            ProcessEvent::WriteSnapshot(saving) => self.write_snapshot(node, &saving),
            ProcessEvent::SendChunks(sending) => self.send_chunks(node, sending),
            ProcessEvent::StoreChunk(storing) => self.store_chunk(node, &storing),
            ProcessEvent::Propose => {
                let Some(process) = self.process(node) else { return Ok(()) };
                let proposals = std::mem::take(&mut process.new_proposals);
                self.send_input(node, Input::Propose(proposals))
            }
            ProcessEvent::Crash => {
                if !self.faults_ended {
                    self.crash(node);
                }
                Ok(())
            }
            ProcessEvent::SubmitOperation(operation) => self.submit_operation(operation),
            ProcessEvent::CancelOperation(operation) => self.cancel_write(operation, node),
            ProcessEvent::RemovalReported => self.send_input(node, Input::RemovalReported),
            ProcessEvent::CheckDiskSpace => {
                self.check_disk_space(node);
                Ok(())
            }
            ProcessEvent::RequestSnapshot => {
                let ticket = self.now();
                self.send_input(node, Input::SaveSnapshot { ticket })
            }
            ProcessEvent::TransferLeadership(to) => {
                self.send_input(node, Input::TransferLeadership { to: to.map(replica_id) })
            }
        }
    }

    fn tick(&mut self, node: NodeIndex) -> Result<(), Violation> {
        let jitter = self.rng.work.between(0, self.plan.tick / 10);
        let after = self.true_duration(node, self.plan.tick + jitter);
        self.schedule_process_event(node, after, ProcessEvent::Tick);
        let mut inputs = self.check_stalled_write(node)?;
        if !inputs.is_empty() {
            inputs.insert(0, self.reported_problems(node));
        }
        let now = self.now();
        self.trace.add_event(now, &[2, node as u64]);
        self.send_inputs(node, inputs)
    }

    /// Passes an input to the core, immediately or after a delay.
    pub(crate) fn send_input(&mut self, node: NodeIndex, input: Input) -> Result<(), Violation> {
        self.send_inputs(node, vec![input])
    }

    fn send_inputs(&mut self, node: NodeIndex, inputs: Vec<Input>) -> Result<(), Violation> {
        let slow = self.plan.input_delay_max;
        let Some(process) = self.process(node) else { return Ok(()) };
        if inputs.is_empty() {
            return Ok(());
        }

        let first = process.inputs.is_empty();
        process.inputs.extend(inputs);
        if slow == 0 {
            return self.run_core(node);
        }
        if first {
            let after = self.rng.work.between(0, slow);
            self.schedule_process_event(node, after, ProcessEvent::RunCore);
        }
        Ok(())
    }

    /// Lets the core process its queued inputs, and executes its outputs.
    pub(crate) fn run_core(&mut self, node: NodeIndex) -> Result<(), Violation> {
        let clock = self.read_clocks(node);
        let mut outputs = Vec::new();
        let Some(process) = self.process(node) else { return Ok(()) };
        let inputs = std::mem::take(&mut process.inputs);
        if let Err(error) = process.core.step(clock, inputs, &mut outputs) {
            return require(false, "COR-1", || format!("core of replica {node}: {error}"));
        }
        for output in outputs {
            self.execute_output(node, output)?;
        }
        self.check_core_step(node)
    }

    /// Checks the invariants that hold after each step of a core.
    fn check_core_step(&mut self, node: NodeIndex) -> Result<(), Violation> {
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        let Some(process) = &replica.process else { return Ok(()) };
        bounds::check_queues(node, process)?;
        replica.highest_values.check_commit(node, process.core.commit_index())?;
        replica.highest_values.check_log_extent(node, process.core.log_extent())
    }

    fn execute_output(&mut self, node: NodeIndex, output: Output) -> Result<(), Violation> {
        match output {
            Output::Persist { number, batch } => {
                self.check_entries(node, &batch)?;
                self.queue_write(node, LogWriterJob::Persist { number, batch });
            }
            Output::Compact { through } => self.queue_write(node, LogWriterJob::Compact(through)),
            Output::Send { to, lane, payload } => {
                bounds::check_message(node, &payload)?;
                self.check_message(node, &payload)?;
                let lane = match lane {
                    Lane::Control => 0,
                    Lane::Bulk => 1,
                };
                self.send(node, node_of(to), lane, payload);
            }
            Output::Apply { entries, own } => {
                self.queue_apply(node, ApplierJob::Entries { entries, own });
            }
            Output::StoreIncarnation(number) => self.store_incarnation(node, number),
            Output::Install { meta } => self.queue_apply(node, ApplierJob::Install(meta)),
            Output::ReadAt { ticket, index } => return self.release_reads(node, ticket, index),
            Output::ProposalDropped { sequence, sent } => {
                return self.handle_dropped_write(node, sequence, sent);
            }
            Output::ProposalRejected { sequence } => {
                return self.handle_rejected_write(node, sequence);
            }
            Output::BuildSnapshot { conf, .. } => {
                self.samples.add_conf(&conf);
                self.queue_apply(node, ApplierJob::SaveSnapshot(conf));
            }
            Output::SendChunks { to, transfer, index, first, count } => {
                let sending = ChunksToSend { to, transfer, index, first, count };
                self.schedule_snapshot_job(node, ProcessEvent::SendChunks(sending));
            }
            Output::ReceiveSnapshot { from, transfer, meta } => {
                return self.start_receiving(node, from, transfer, meta);
            }
            Output::StoreChunk { from, transfer, last, data } => {
                self.schedule_snapshot_job(
                    node,
                    ProcessEvent::StoreChunk(ChunkToStore { from, transfer, last, data }),
                );
            }
            Output::LeadershipChanged(leadership) => {
                return self.handle_leadership(node, leadership);
            }
            Output::MembershipApplied { sequence, outcome } => {
                self.handle_membership_result(node, sequence, &outcome);
            }
            Output::MembershipChanged { record, conf } => {
                return self.handle_membership_change(node, &record, &conf);
            }
            Output::CloseSessions { at, replicas } => {
                self.oracle.remove_replicas(at, &replicas);
                self.queue_apply(node, ApplierJob::CloseSessions(at, replicas));
            }
            // Peers ask the core when they connect.
            Output::RemovalsPersisted => {}
            Output::Removed => self.handle_removal(node),
        }
        Ok(())
    }

    fn store_incarnation(&mut self, node: NodeIndex, number: u64) {
        let Some(replica) = self.replicas.get_mut(node) else { return };
        replica.stored_incarnation = number;
        self.oracle.note_renewal(replica_id(node), replica.incarnation, number);
        let after = self.rng.disk.between(self.plan.disk.sync_min, self.plan.disk.sync_max);
        self.schedule_process_event(node, after, ProcessEvent::IncarnationStored(number));
    }

    fn handle_leadership(
        &mut self,
        node: NodeIndex,
        leadership: muster_cluster::core::Leadership,
    ) -> Result<(), Violation> {
        self.print_trace(|| format!("{node} {leadership:?}"));
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        let Some(process) = &mut replica.process else { return Ok(()) };
        process.leadership = leadership;
        process.leadership_since = self.events.now();
        if leadership.role == muster_cluster::core::RaftRole::Leader {
            let agreement = &self.checks.agreement;
            self.checks.election.check_leader(
                node,
                leadership.term,
                &process.core_log,
                agreement,
            )?;
            let conf = process.core.conf();
            let votes = &self.checks.votes;
            MembershipChecks::check_leader(node, leadership.term, conf, votes)?;
        }
        Ok(())
    }

    fn check_entries(
        &mut self,
        node: NodeIndex,
        batch: &muster_cluster::log::LogBatch,
    ) -> Result<(), Violation> {
        let Some(process) = self.replicas.get(node).and_then(|replica| replica.process.as_ref())
        else {
            return Ok(());
        };
        // A single voter may win the same term again after a crash: no other replica saw its lost
        // entries.
        if is_single_voter(process.core.conf(), replica_id(node)) {
            return Ok(());
        }

        let memory = &process.core_log;
        let mut before = batch.entries.first().and_then(|first| {
            let index = first.index.checked_sub(1)?;
            let mark = batch.reset.unwrap_or(memory.compacted);
            if index == mark.index {
                Some(mark.term)
            } else {
                memory.get(index).map(|sketch| sketch.term)
            }
        });

        for entry in &batch.entries {
            let sketch = EntryDigest::of(entry);
            self.checks.agreement.check_write(node, entry.index, sketch, before)?;
            before = Some(entry.term);
        }
        Ok(())
    }

    fn check_message(&mut self, node: NodeIndex, payload: &bytes::Bytes) -> Result<(), Violation> {
        let Some(replica) = self.replicas.get(node) else { return Ok(()) };
        let Some(message) = RaftMessageHeader::decode_payload(payload) else { return Ok(()) };
        let durable = replica.log_model.durable();
        require(message.from == replica_id(node).0, "VOT-1", || {
            format!("replica {node} sends a message as {:x}", message.from)
        })?;
        match message.disk_claim() {
            Some(DiskClaim::Vote { term, to }) => {
                self.checks.votes.check_vote(node, term, to, durable)
            }
            Some(DiskClaim::Append { term, index }) => {
                Votes::check_acknowledgement(node, term, index, durable)
            }
            None => Ok(()),
        }
    }
}

//! Simulated clients. Each executes one operation at a time at any replica, with a deadline. Those
//! of unknown outcome are often retried with the same request id at another replica.

use bytes::Bytes;
use muster_cluster::core::Input;
use muster_cluster::group::{MayBeDone, NotDone as GroupNotDone, ProposeError};
use muster_cluster::state_machine::StateMachine as _;
use muster_cluster::types::RequestId;
use muster_replica::{CallError, NotDone};

use crate::checks::Violation;
use crate::checks::growth::checked_properties;
use crate::checks::heartbeats::{check_heartbeat_responses, check_local_rejections};
use crate::load::{commands, enterprise_cycle};
use crate::simulation::event_queue::MILLIS;
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::{PendingOperation, replica_id};
use crate::simulation::simulator::{Event, ProcessEvent, Simulation};

#[derive(Clone, Debug, Default)]
pub(crate) struct Client {
    /// The command to retry.
    retry: Option<Bytes>,
    pub(crate) acknowledged_writes: u64,
    /// Values of `acknowledged_writes` when the outcome of a write was unknown.
    pub(crate) unknown_after: Vec<u64>,
    /// The number of operations since the end of the faults.
    turn: usize,
}

impl Client {
    /// The next of `nodes` for the client with this number. Each client has its own count: with a
    /// shared one, clients whose operations alternate can all stay at the same replica.
    fn next_in_turn(&mut self, number: usize, nodes: &[NodeIndex]) -> Option<NodeIndex> {
        self.turn += 1;
        nodes.get((self.turn + number).checked_rem(nodes.len())?).copied()
    }
}

#[derive(Clone, Debug)]
pub(crate) enum OperationKind {
    Write(Bytes),
    Read,
}

#[derive(Clone, Debug)]
pub(crate) struct Operation {
    client: usize,
    pub(crate) node: NodeIndex,
    incarnation: u64,
    pub(crate) kind: OperationKind,
    /// The highest index in any response before this operation started.
    pub(crate) min_index: u64,
    /// The id of a write in the log, once its replica accepted it.
    pub(crate) request: Option<RequestId>,
    /// Sequence of a write or ticket of a read.
    pub(crate) sequence_or_ticket: u64,
    after_faults: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperationOutcome {
    Done,
    /// It was not applied and never will be.
    NotDone,
    Unknown,
}

impl Simulation {
    pub(crate) fn start_operation(&mut self, client: usize) {
        if self.must_wait(client) {
            return;
        }
        let Some(node) = self.choose_node(client) else { return };
        let kind = self.choose_operation(client, node);
        let Some(replica) = self.replicas.get(node) else { return };
        let alive = replica.process.is_some();

        let operation = Operation {
            client,
            node,
            incarnation: replica.incarnation,
            kind,
            min_index: self.oracle.highest_seen_index(),
            request: None,
            sequence_or_ticket: 0,
            after_faults: self.faults_ended,
        };
        self.next_operation += 1;
        let id = self.next_operation;
        self.recorder.record_request(self.events.now(), id, client, &operation.kind);
        self.operations.insert(id, operation);

        if !alive {
            self.finish_operation(id, OperationOutcome::NotDone);
            return;
        }
        self.schedule_process_event(node, 0, ProcessEvent::SubmitOperation(id));
        let timeout = self.plan.clients.timeout;
        self.events.schedule_after(timeout, Event::Deadline(id));
    }

    /// Whether the client may not start an operation now.
    fn must_wait(&mut self, client: usize) -> bool {
        if self.clients_stopped {
            return true;
        }
        if self.faults_ended && self.quorum.is_empty() {
            self.events.schedule_after(self.plan.tick, Event::NextOperation(client));
            return true;
        }
        false
    }

    fn choose_node(&mut self, client: usize) -> Option<NodeIndex> {
        if self.faults_ended {
            // All remaining replicas must serve, so clients visit them in turn.
            return self.clients.get_mut(client)?.next_in_turn(client, &self.quorum);
        }
        Some(self.rng.workload.index(self.replicas.len()))
    }

    fn choose_operation(&mut self, client: usize, node: NodeIndex) -> OperationKind {
        // LIV-1 must not depend on whether a client happens to read there.
        if self.served.get(node).is_some_and(|(writes, reads)| *writes > 2 && *reads == 0) {
            return OperationKind::Read;
        }
        let plan = &self.plan.clients;
        let again = self.clients.get_mut(client).and_then(|client| client.retry.take());
        if let Some(command) = again {
            return OperationKind::Write(command);
        }
        if self.rng.workload.permille(plan.read_permille) {
            return OperationKind::Read;
        }
        if plan.enterprise_cycle {
            let done = self.clients.get(client).map_or(0, |client| client.acknowledged_writes);
            return OperationKind::Write(enterprise_cycle::cycle_command(done));
        }
        let request = self.next_operation;
        OperationKind::Write(commands::random_command(&mut self.rng.workload, plan, request))
    }

    pub(crate) fn submit_operation(&mut self, id: u64) -> Result<(), Violation> {
        let Some(operation) = self.operations.get_mut(&id) else { return Ok(()) };
        let node = operation.node;
        let Some(replica) = self.replicas.get_mut(node) else { return Ok(()) };
        let Some(process) = &mut replica.process else { return Ok(()) };

        match operation.kind.clone() {
            OperationKind::Write(_) if process.is_disk_full => {
                self.counters.rejected_writes += 1;
                self.finish_operation(id, OperationOutcome::NotDone);
                Ok(())
            }
            OperationKind::Write(command) => {
                let properties = checked_properties(&command)?;
                check_local_rejections(&command, &process.machine.machine().view())?;

                let first = process.new_proposals.is_empty();
                let whose = (replica_id(node), replica.incarnation);
                let Some(request) = process.add_proposal(id, whose, command, properties) else {
                    self.finish_operation(id, OperationOutcome::NotDone);
                    return Ok(());
                };

                operation.request = Some(request);
                operation.sequence_or_ticket = request.sequence;
                if first {
                    let after = self.rng.work.between(0, MILLIS / 4);
                    self.schedule_process_event(node, after, ProcessEvent::Propose);
                }
                Ok(())
            }
            OperationKind::Read => {
                let Ok((ticket, told)) = process.tickets.add() else {
                    self.finish_operation(id, OperationOutcome::NotDone);
                    return Ok(());
                };
                operation.sequence_or_ticket = ticket;
                process.reads.insert(ticket, PendingOperation { operation: id, response: told });
                self.send_input(node, Input::Read { ticket })
            }
        }
    }

    pub(crate) fn handle_deadline(&mut self, id: u64) -> Result<(), Violation> {
        let Some(operation) = self.operations.get(&id) else { return Ok(()) };
        let node = operation.node;
        let incarnation = operation.incarnation;
        if matches!(operation.kind, OperationKind::Write(_)) {
            // A paused replica cannot cancel the write, so do not wait for it.
            let paused = self.replicas.get(node).is_none_or(|replica| replica.is_paused);
            self.handle_process_event(node, incarnation, ProcessEvent::CancelOperation(id))?;
            if !paused {
                return Ok(());
            }
        }
        self.finish_operation(id, OperationOutcome::Unknown);
        Ok(())
    }

    pub(crate) fn cancel_write(&mut self, id: u64, node: NodeIndex) -> Result<(), Violation> {
        let Some(process) = self.process(node) else { return Ok(()) };
        let known = process.writes.iter().find(|(_, asked)| asked.operation == id);
        let Some((sequence, _)) = known else { return Ok(()) };
        let sequence = *sequence;
        if process.new_proposals.iter().any(|proposal| proposal.sequence == sequence) {
            process.new_proposals.retain(|proposal| proposal.sequence != sequence);
            process.complete_write(sequence, Err(ProposeError::NotDone(GroupNotDone::NoLeader)));
            return self.finish_not_done(id);
        }
        self.send_input(node, Input::CancelProposal { sequence })
    }

    pub(crate) fn handle_dropped_write(
        &mut self,
        node: NodeIndex,
        sequence: u64,
        sent: bool,
    ) -> Result<(), Violation> {
        let Some(process) = self.process(node) else { return Ok(()) };
        let error = if sent {
            ProposeError::MayBeDone(MayBeDone::Timeout)
        } else {
            ProposeError::NotDone(GroupNotDone::NoLeader)
        };
        let Some((id, told)) = process.complete_write(sequence, Err(error)) else { return Ok(()) };
        if matches!(told, Err(ProposeError::NotDone(_))) {
            return self.finish_not_done(id);
        }
        if let Some(operation) = self.operations.get(&id) {
            check_heartbeat_responses(&operation.kind, Err(CallError::MayBeDone))?;
        }
        self.finish_operation(id, OperationOutcome::Unknown);
        Ok(())
    }

    /// The leader rejected a write because its disk is low.
    pub(crate) fn handle_rejected_write(
        &mut self,
        node: NodeIndex,
        sequence: u64,
    ) -> Result<(), Violation> {
        self.counters.rejected_writes += 1;
        self.handle_dropped_write(node, sequence, false)
    }

    fn finish_not_done(&mut self, id: u64) -> Result<(), Violation> {
        if let Some(operation) = self.operations.get(&id) {
            check_heartbeat_responses(&operation.kind, Err(NotDone::NoLeader.into()))?;
        }
        if let Some(request) = self.operations.get(&id).and_then(|operation| operation.request) {
            self.oracle.mark_not_done(request)?;
        }
        self.finish_operation(id, OperationOutcome::NotDone);
        Ok(())
    }

    pub(crate) fn handle_applied_write(
        &mut self,
        id: u64,
        index: u64,
        reply: &Bytes,
    ) -> Result<(), Violation> {
        let Some(operation) = self.operations.get(&id) else { return Ok(()) };
        let floor = operation.min_index;
        let node = operation.node;
        if let Some(request) = operation.request {
            self.oracle.check_write(request, floor, index, reply)?;
        }
        self.recorder.record_write(self.events.now(), id, index, reply);
        if operation.after_faults
            && let Some((writes, _)) = self.served.get_mut(node)
        {
            *writes += 1;
        }
        if let Some(operation) = self.operations.get(&id) {
            check_heartbeat_responses(&operation.kind, Ok(reply))?;
        }
        self.finish_operation(id, OperationOutcome::Done);
        Ok(())
    }

    pub(crate) fn handle_read(&mut self, id: u64, index: u64, seen: u64) -> Result<(), Violation> {
        let Some(operation) = self.operations.get(&id) else { return Ok(()) };
        let floor = operation.min_index;
        let node = operation.node;
        self.oracle.check_read(floor, index, seen)?;
        if operation.after_faults
            && let Some((_, reads)) = self.served.get_mut(node)
        {
            *reads += 1;
        }
        self.finish_operation(id, OperationOutcome::Done);
        Ok(())
    }

    /// Ends an operation. The client continues after a pause.
    fn finish_operation(&mut self, id: u64, outcome: OperationOutcome) {
        let Some(operation) = self.operations.remove(&id) else { return };
        let now = self.events.now();
        self.recorder.record_end(now, id, outcome, operation.request);
        self.trace.add_event(now, &[200, id, outcome as u64]);
        self.print_trace(|| format!("client {} operation {id}: {outcome:?}", operation.client));
        let think = self.plan.clients.pause_max.max(self.plan.clients.limited_pause_max);
        let pause = self.rng.workload.between(MILLIS, think);
        let retried = self.rng.workload.permille(self.plan.clients.retry_permille);
        let Some(client) = self.clients.get_mut(operation.client) else { return };
        if let OperationKind::Write(command) = operation.kind {
            match outcome {
                OperationOutcome::Done => client.acknowledged_writes += 1,
                OperationOutcome::NotDone => (),
                OperationOutcome::Unknown => client.unknown_after.push(client.acknowledged_writes),
            }
            if outcome != OperationOutcome::Done && retried {
                client.retry = Some(command);
            }
        }
        self.events.schedule_after(pause, Event::NextOperation(operation.client));
    }

    /// A process stopped: the outcome of its operations is unknown.
    pub(crate) fn finish_operations_of(&mut self, node: NodeIndex) {
        let orphans: Vec<_> = self
            .operations
            .iter()
            .filter(|(_, operation)| operation.node == node)
            .map(|(id, _)| *id)
            .collect();
        for id in orphans {
            self.finish_operation(id, OperationOutcome::Unknown);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_visits_every_replica_of_the_quorum() {
        let quorum = [4, 0, 2];
        let mut clients = vec![Client::default(); 3];
        let mut visited = vec![Vec::new(); 3];
        for number in [2, 1, 0].repeat(3) {
            visited[number].extend(clients[number].next_in_turn(number, &quorum));
        }
        assert_eq!(visited, [[0, 2, 4], [2, 4, 0], [4, 0, 2]]);
    }
}

package raftsched

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "raftsched/raftschedv1"
)

// harnessJournal keeps the steps, sleeps, cleanups and patches of a harness's current execution, as a node would.
type harnessJournal struct {
	harnessRound
	entries  []*pb.JournalEntry
	cleanups map[string]*pb.Job
	// The other fields describe the latest attempt. failed lists the steps that have failed since its last claim or sleep.
	failed         []*pb.JournalEntry
	resetsAttempts bool
	// next is set if the attempt has continued as new.
	next *harnessRound
}

type harnessRound struct {
	// number counts the earlier rounds.
	number  int
	payload []byte
}

// forNextAttempt returns what the execution's next attempt finds. The test's payload applies only in the first round.
func (j *harnessJournal) forNextAttempt(payload []byte) harnessJournal {
	if j.next != nil {
		return harnessJournal{harnessRound: *j.next, cleanups: j.cleanups}
	}
	if j.number > 0 {
		payload = j.payload
	}
	return harnessJournal{harnessRound: harnessRound{j.number, payload}, entries: j.entries, cleanups: j.cleanups}
}

// entry returns a call's entry, and appends it if it is new.
func (j *harnessJournal) entry(id callID) *pb.JournalEntry {
	for _, entry := range slices.Backward(j.entries) {
		if idOf(entry) == id {
			return entry
		}
	}
	entry := &pb.JournalEntry{
		Position: uint32(len(j.entries)), Type: id.entryType, Name: id.name, Repeat: id.repeat, StartTime: timestamppb.Now(),
	}
	j.entries = append(j.entries, entry)
	return entry
}

func (j *harnessJournal) step(name string, call *pb.StepCall) *pb.JournalEntry {
	entry := j.entry(callID{entryType: stepEntry, name: name, repeat: call.Repeat})
	entry.Concurrent, entry.Error = call.Concurrent, call.Error
	return entry
}

func (j *harnessJournal) goPastFailures() {
	for _, entry := range j.failed {
		entry.Handled = true
	}
	j.failed = nil
}

func (j *harnessJournal) claim(e *Execution, name string, call *pb.StepCall) *pb.ClaimResponse {
	entry := j.step(name, call)
	if entry.Outcome == entryDone {
		return &pb.ClaimResponse{Completed: true, Result: entry.Value}
	}
	j.goPastFailures()
	entry.Outcome, entry.EndTime = entryPending, nil
	first := j.entry(callID{entryType: stepEntry, name: name})
	return &pb.ClaimResponse{Claimed: true, StepKey: fmt.Sprintf("%s#%d.%d", e.RunIdempotencyKey(), j.number, first.Position)}
}

func (j *harnessJournal) setCleanup(request *pb.SetCleanupRequest) {
	j.goPastFailures()
	entry := j.entry(callID{entryType: cleanupEntry, name: request.Name, repeat: request.Repeat})
	entry.Outcome, entry.EndTime, entry.Handler = entryDone, timestamppb.Now(), request.Cleanup.GetHandler()
	j.cleanups[request.Name], j.resetsAttempts = request.Cleanup, true
	if request.Cleanup == nil {
		delete(j.cleanups, request.Name)
	}
}

// sleep suspends the first run that reaches a sleep. For the next run, the sleep is over.
func (j *harnessJournal) sleep(request *pb.CheckWaitRequest) *pb.CheckWaitResponse {
	j.goPastFailures()
	id := waitID([]string{request.Signal}, 0, false)
	id.repeat = request.Repeat
	entry := j.entry(id)
	if entry.Deadline == nil {
		entry.Name, entry.Signals, entry.Outcome = "", []string{request.Signal}, entryPending
		entry.Sleep = request.Sleep
		entry.Deadline = timestamppb.New(entry.StartTime.AsTime().Add(request.Timeout.AsDuration()))
		j.resetsAttempts = true
		if request.Timeout.AsDuration() > 0 {
			j.backdate(request.Timeout.AsDuration())
			return &pb.CheckWaitResponse{Outcome: pb.WaitOutcome_WAIT_OUTCOME_SUSPEND}
		}
	}
	entry.Outcome, entry.EndTime = entryDone, timestamppb.Now()
	return &pb.CheckWaitResponse{Outcome: pb.WaitOutcome_WAIT_OUTCOME_DONE, Entry: entry}
}

// backdate moves all entries into the past, as if a skipped time had passed.
func (j *harnessJournal) backdate(skipped time.Duration) {
	for _, entry := range j.entries {
		for _, field := range []**timestamppb.Timestamp{&entry.StartTime, &entry.EndTime, &entry.Deadline} {
			if *field != nil {
				*field = timestamppb.New((*field).AsTime().Add(-skipped))
			}
		}
	}
}

func (j *harnessJournal) complete(name string, call *pb.StepCall, result []byte) {
	entry := j.step(name, call)
	entry.EndTime, entry.EndOrder = timestamppb.Now(), call.EndOrder
	switch {
	case call.ResultLost:
		entry.Outcome = entryResultLost
	case call.Error != nil:
		entry.Outcome, j.failed = entryFailed, append(j.failed, entry)
	default:
		entry.Outcome, entry.Value, entry.Encoding = entryDone, result, asJSONBytes
		j.resetsAttempts = true
	}
}

func (j *harnessJournal) amend(request *pb.AmendJournalRequest) *pb.AmendJournalResponse {
	for _, name := range request.UnhandledSteps {
		// Only the newest entry of a name changes.
		for _, entry := range slices.Backward(j.entries) {
			if entry.Type == stepEntry && entry.Name == name {
				entry.Handled = false
				break
			}
		}
	}
	if request.Patch != "" {
		patch := j.entry(callID{entryType: patchEntry, name: request.Patch})
		patch.Outcome, patch.Concurrent = entryDone, request.Concurrent
	}
	return &pb.AmendJournalResponse{Patched: request.Patch != ""}
}

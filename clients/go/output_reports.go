package raftsched

import (
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	firstCheckpointAfter = 2 * time.Second
	checkpointInterval   = 10 * time.Second
	// A worker sends one checkpoint per checkpointSpacing on average, and has at most checkpointBurst unconfirmed.
	checkpointSpacing = 2 * time.Second
	checkpointBurst   = 5
	// The outputs of ended attempts stay for this long, within the two bounds.
	endedOutputsFor     = 10 * time.Second
	maxEndedOutputs     = 4096
	maxEndedOutputBytes = 8 << 20
)

// outputReports holds what the session needs for rules W57 to W59. The session's lock guards it.
type outputReports struct {
	// endedOutputs is sorted by age. endedOutputBytes is the sum of its sizes.
	endedOutputs     []endedOutput
	endedOutputBytes int64
	// burstAt is the uptime from which a whole burst of checkpoints is allowed again.
	burstAt time.Duration
}

type endedOutput struct {
	key    leaseKey
	output *output
	bytes  int64
	ended  time.Duration
}

// sentOutput records what the ack buffer has been given of a lease's output.
type sentOutput struct {
	// The size of the output at the latest checkpoint and at the latest final note, or 0 if there was none.
	checkpointSize, finalSize int64
	checkpointedAt            time.Time
	// discarded means that the outcome keeps no output, whatever the handler still writes.
	discarded bool
}

func (s *session) onOutputRequest(st *stream, request *pb.OutputRequest) {
	chunk := &pb.OutputChunk{Request: request.Request}
	if o := s.findOutput(leaseKey{request.Token, request.ExecutionId}); o != nil {
		chunk = o.chunk(request)
	}
	st.add(&pb.WorkerMessage{Message: &pb.WorkerMessage_OutputChunk{OutputChunk: chunk}})
}

func (s *session) findOutput(key leaseKey) *output {
	if l := s.byID[key.id]; l != nil && l.Token == key.token {
		return l.writtenOutput()
	}
	for l := range s.overstaying {
		if l.ID == key.id && l.Token == key.token {
			return l.writtenOutput()
		}
	}
	for _, ended := range s.endedOutputs {
		if ended.key == key {
			return ended.output
		}
	}
	return nil
}

// keepForViewers is called when a handler has returned.
func (s *session) keepForViewers(l *lease) {
	if o := l.writtenOutput(); o != nil {
		bytes, now := min(o.length(), outputHeadBytes+2*outputTailBytes), uptime()
		s.endedOutputs = append(s.endedOutputs, endedOutput{leaseKey{l.Token, l.ID}, o, bytes, now})
		s.endedOutputBytes += bytes
		s.expireOutputs(now)
	}
}

func (r *outputReports) expireOutputs(now time.Duration) {
	for len(r.endedOutputs) > 0 {
		oldest := r.endedOutputs[0]
		if now < oldest.ended+endedOutputsFor && len(r.endedOutputs) <= maxEndedOutputs && r.endedOutputBytes <= maxEndedOutputBytes {
			return
		}
		r.endedOutputBytes -= oldest.bytes
		r.endedOutputs[0], r.endedOutputs = endedOutput{}, r.endedOutputs[1:]
	}
}

// closingNote returns the output that goes with an outcome, or nil (rule W59). failure is nil for a success.
func (l *lease) closingNote(failure *pb.Failure, wasStopped bool) *pb.Note {
	// The snooze of a run that starts at most once counts as a failure.
	hasFailed := failure != nil && (!failure.Snooze || l.grace > 0)
	if hasFailed || wasStopped || failure == nil && l.keepsSuccessOutput.Load() {
		return l.finalNote()
	}
	if l.discarded = true; l.checkpointSize > 0 {
		return &pb.Note{OutputKind: pb.OutputKind_OUTPUT_KIND_DISCARD}
	}
	return nil
}

// finalNote returns the output, or nil if it has not grown since the previous call.
func (l *lease) finalNote() *pb.Note {
	o := l.writtenOutput()
	if o == nil || l.discarded || o.length() == l.finalSize {
		return nil
	}
	l.finalSize = o.length()
	return o.note(pb.OutputKind_OUTPUT_KIND_FINAL)
}

// queueOutput adds the output of a stopped handler to the ack buffer. It is called at the stop, because the handler may
// never return, and again when it has.
func (s *session) queueOutput(l *lease) {
	if note := l.finalNote(); note != nil {
		s.queueReport(&report{lease: l, output: note})
	}
}

func (l *lease) checkpointDue() time.Time {
	if l.checkpointSize == 0 {
		return l.began.Add(firstCheckpointAfter)
	}
	return l.checkpointedAt.Add(checkpointInterval)
}

func (l *lease) needsCheckpoint(clock time.Time) bool {
	o := l.writtenOutput()
	return o != nil && !clock.Before(l.checkpointDue()) && o.length() > l.checkpointSize
}

// queueCheckpoints adds as many checkpoints as rule W58 allows to the ack buffer, the longest overdue first.
func (s *session) queueCheckpoints(due []*lease, now time.Duration) {
	allowed := checkpointBurst - int((max(s.burstAt-now, 0)+checkpointSpacing-1)/checkpointSpacing)
	if len(due) == 0 || allowed <= 0 || !s.valid(now) {
		return
	}
	allowed = min(allowed, checkpointBurst-s.unconfirmedCheckpoints(), len(due))
	slices.SortFunc(due, func(a, b *lease) int { return a.checkpointDue().Compare(b.checkpointDue()) })
	for _, l := range due[:allowed] {
		note := l.output.Load().note(pb.OutputKind_OUTPUT_KIND_CHECKPOINT)
		l.checkpointSize, l.checkpointedAt = int64(note.OmittedBytes)+int64(len(note.Output)), time.Now()
		s.burstAt = max(s.burstAt, now) + checkpointSpacing
		s.queueReport(&report{lease: l, output: note})
	}
}

func (s *session) unconfirmedCheckpoints() (count int) {
	lists := [][]*report{s.unsent.reports, s.resends.reports}
	for _, st := range s.streams {
		for _, message := range st.unconfirmed {
			lists = append(lists, message.reports)
		}
	}
	for _, reports := range lists {
		for _, r := range reports {
			if r.output.GetOutputKind() == pb.OutputKind_OUTPUT_KIND_CHECKPOINT {
				count++
			}
		}
	}
	return count
}

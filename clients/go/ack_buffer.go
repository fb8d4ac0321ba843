package raftsched

import (
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// A heartbeat waits behind the data on its stream. So messages are kept small, and few are in flight per stream.
	reportBytes    = 32 << 10
	maxReports     = 1000
	maxUnconfirmed = 8
	confirmTimeout = 6 * time.Second
	retryPause     = 100 * time.Millisecond
)

// ackBuffer holds the reports that have yet to be sent. Sent reports stay in stream.unconfirmed until a node confirms
// them, and return to the buffer if it does not.
type ackBuffer struct {
	unsent   []*report
	sequence uint64
	// pausedUntil is the uptime before which nothing is sent, because a node has asked for a retry.
	pausedUntil time.Duration
}

// report is the outcome of an attempt. If ended is zero, it is only a progress report.
type report struct {
	lease    *lease
	ended    time.Time
	result   encoded
	failure  *pb.Failure
	progress *pb.ProgressReport
}

type sentReports struct {
	reports []*report
	sent    time.Duration
}

func (s *session) allConfirmed() bool {
	return len(s.unsent) == 0 && !slices.ContainsFunc(s.streams, func(st *stream) bool { return len(st.unconfirmed) > 0 })
}

// logUnconfirmed is called when a session ends, and its reports are given up.
func (s *session) logUnconfirmed() {
	count := 0
	for _, l := range s.byID {
		if l.ended {
			count++
		}
	}
	if count > 0 {
		s.Logger.Warn("outcomes were dropped, because no node has confirmed them; their executions may run again", "count", count)
	}
}

func (s *session) sendReports() {
	for full := 0; len(s.unsent) > 0 && full < len(s.streams) && uptime() >= s.pausedUntil; {
		stream := s.nextStream(&s.reportCursor)
		if stream == nil || len(stream.unconfirmed) >= maxUnconfirmed {
			full++
			continue
		}
		reports := s.takeReports()
		s.sequence++
		stream.unconfirmed[s.sequence] = sentReports{reports, uptime()}
		stream.send(reportMessage(s.sequence, reports))
	}
}

// takeReports removes the reports for one message from the buffer. A Fail message carries only failures, and an Ack
// message only successes and progress. The oldest report decides which kind is taken.
func (s *session) takeReports() (taken []*report) {
	failures, bytes := s.unsent[0].failure != nil, 0
	s.unsent = slices.DeleteFunc(s.unsent, func(r *report) bool {
		if (r.failure != nil) != failures || bytes >= reportBytes || len(taken) == maxReports {
			return false
		}
		bytes += len(r.result.bytes) + len(r.failure.GetError()) + len(r.progress.GetValue()) + len(r.progress.GetMessage())
		taken = append(taken, r)
		return true
	})
	return taken
}

func reportMessage(sequence uint64, reports []*report) *pb.WorkerMessage {
	var notes []*pb.Note
	var failures []*pb.Failure
	var completed []*pb.Completed
	byToken := map[uint64]*pb.Completed{}
	for _, r := range reports {
		l := r.lease
		if r.progress != nil {
			notes = append(notes, &pb.Note{Token: l.Token, ExecutionId: l.ID, Progress: r.progress})
		}
		if r.failure != nil {
			failures = append(failures, r.failure)
		} else if !r.ended.IsZero() {
			if byToken[l.Token] == nil {
				byToken[l.Token] = &pb.Completed{Token: l.Token}
				completed = append(completed, byToken[l.Token])
			}
			c := byToken[l.Token]
			c.ExecutionIds, c.Results = append(c.ExecutionIds, l.ID), append(c.Results, r.result.bytes)
			c.ResultEncodings = append(c.ResultEncodings, r.result.encoding)
			c.StartedMs, c.EndedMs = append(c.StartedMs, l.began.UnixMilli()), append(c.EndedMs, r.ended.UnixMilli())
		}
	}
	if len(failures) > 0 {
		return &pb.WorkerMessage{Message: &pb.WorkerMessage_Fail{Fail: &pb.Fail{Sequence: sequence, Failures: failures, Notes: notes}}}
	}
	for _, c := range completed {
		// An empty string is a value too, so the encodings decide whether the columns are needed.
		if slices.Max(c.ResultEncodings) == unspecified {
			c.Results, c.ResultEncodings = nil, nil
		}
	}
	return &pb.WorkerMessage{Message: &pb.WorkerMessage_Ack{Ack: &pb.Ack{Sequence: sequence, Leases: completed, Notes: notes}}}
}

func (s *session) onConfirm(st *stream, confirm *pb.Confirm) {
	reports := st.unconfirmed[confirm.Sequence].reports
	delete(st.unconfirmed, confirm.Sequence)
	if confirm.Retry {
		s.unsent, s.pausedUntil = slices.Concat(reports, s.unsent), uptime()+retryPause
		return
	}
	if stale := confirm.StaleExecutionIds; len(stale) > 0 {
		s.Logger.Warn("outcomes were dropped, because their leases had ended", "count", len(stale), "execution", stale[0])
	}
	for _, r := range reports {
		if !r.ended.IsZero() {
			s.forget(r.lease)
		}
	}
}

// requeueReports returns unconfirmed reports to the ack buffer, if they were sent on the stream at or before sentUntil.
func (s *session) requeueReports(st *stream, sentUntil time.Duration) {
	for sequence, message := range st.unconfirmed {
		if message.sent <= sentUntil {
			delete(st.unconfirmed, sequence)
			s.unsent = slices.Concat(message.reports, s.unsent)
		}
	}
}

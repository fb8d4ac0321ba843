package raftsched

import (
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// A heartbeat cannot overtake data, so messages stay small and few are unconfirmed on a stream.
	reportBytes     = 32 << 10
	mostReports     = 1000
	mostUnconfirmed = 8
	confirmTimeout  = 6 * time.Second
	retryPause      = 100 * time.Millisecond
)

// outbox holds a session's reports until a node has confirmed them.
type outbox struct {
	unsent   []*report
	sequence uint64
	// Nothing is sent before this uptime, after a node has asked for a retry.
	pausedUntil time.Duration
}

// report is the outcome of an attempt, or only its progress if ended is zero.
type report struct {
	lease    *lease
	ended    time.Time
	result   []byte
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

func (s *session) sendReports() {
	for full := 0; len(s.unsent) > 0 && full < len(s.streams) && uptime() >= s.pausedUntil; {
		stream := s.nextStream(&s.reportTurn)
		if stream == nil || len(stream.unconfirmed) >= mostUnconfirmed {
			full++
			continue
		}
		reports := s.takeReports()
		s.sequence++
		stream.unconfirmed[s.sequence] = sentReports{reports, uptime()}
		stream.send(reportMessage(s.sequence, reports))
	}
}

// takeReports removes the reports for one message: failures, or else others, as the oldest report decides.
func (s *session) takeReports() (taken []*report) {
	failures, bytes := s.unsent[0].failure != nil, 0
	s.unsent = slices.DeleteFunc(s.unsent, func(r *report) bool {
		if (r.failure != nil) != failures || bytes >= reportBytes || len(taken) == mostReports {
			return false
		}
		bytes += len(r.result) + len(r.failure.GetError()) + len(r.progress.GetValue()) + len(r.progress.GetMessage())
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
			c.ExecutionIds, c.Results = append(c.ExecutionIds, l.ID), append(c.Results, r.result)
			c.StartedMs, c.EndedMs = append(c.StartedMs, l.began.UnixMilli()), append(c.EndedMs, r.ended.UnixMilli())
		}
	}
	if len(failures) > 0 {
		return &pb.WorkerMessage{Message: &pb.WorkerMessage_Fail{Fail: &pb.Fail{Sequence: sequence, Failures: failures, Notes: notes}}}
	}
	for _, c := range completed {
		if !slices.ContainsFunc(c.Results, func(result []byte) bool { return len(result) > 0 }) {
			c.Results = nil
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
	for _, r := range reports {
		if !r.ended.IsZero() {
			s.forget(r.lease)
		}
	}
}

// takeBackReports has the reports sent again that went out over the stream up to that uptime.
func (s *session) takeBackReports(st *stream, sentUntil time.Duration) {
	for sequence, message := range st.unconfirmed {
		if message.sent <= sentUntil {
			delete(st.unconfirmed, sequence)
			s.unsent = slices.Concat(message.reports, s.unsent)
		}
	}
}

package raftsched

import (
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// A heartbeat waits behind the data on its stream. So messages are kept small, and few are in flight per stream.
	reportBytes         = 32 << 10
	maxReports          = 1000
	maxUnconfirmed      = 16
	maxUnconfirmedBytes = 8 * reportBytes
	confirmTimeout      = 6 * time.Second
	retryPause          = 100 * time.Millisecond
	// With this much waiting to be sent, the worker takes no further work.
	fullBytes = 32 << 20
	// An outcome should reach the cluster at least this long before its run timeout ends.
	deadlineMargin = 250 * time.Millisecond
	// The oldest report counts as stalled after stalledAfter without progress. After it has given up reports, the worker
	// says so for stalledShownFor, because its next large report will stall too.
	stalledAfter, stalledShownFor = 30 * time.Second, 2 * time.Minute
	// A report of this size may not fit into a packet.
	largeReportBytes = 1000
)

// ackBuffer holds the reports that have yet to be sent. Sent reports stay in stream.unconfirmed until a node confirms
// them, and return to the buffer if it does not.
type ackBuffer struct {
	// unsent goes through the home. resends goes through the stream after failedOver, which has not confirmed them.
	unsent, resends reportQueue
	failedOver      *stream
	// reportAt is the uptime of the home's next routine exchange, as of the loop's last step.
	reportAt time.Duration
	// confirmTime is the smoothed time from a report to its Confirm.
	confirmTime time.Duration
	sequence    uint64
	// pausedUntil is the uptime before which no report is sent, because a node has asked for a retry.
	pausedUntil time.Duration
	// oldest is the oldest unconfirmed report at the last renewal, which had then made no progress for oldestWaited.
	oldest       *report
	oldestWaited time.Duration
	// stalledUntil is the uptime until which heartbeats say that reports were given up.
	stalledUntil time.Duration
}

func (b *ackBuffer) isFull() bool { return b.unsent.bytes+b.resends.bytes >= fullBytes }

// report is the outcome of an attempt. If ended is zero, it has only progress or output.
type report struct {
	lease    *lease
	ended    time.Time
	result   encoded
	failure  *pb.Failure
	progress *pb.ProgressReport
	// output has only the fields about the output.
	output *pb.Note
	// made is the uptime of the loop's last check before the report was made.
	made time.Duration
}

func (s *session) queueReport(r *report) {
	r.made = s.checkedAt
	s.unsent.push(r)
}

func (r *report) bytes() int {
	return len(r.result.bytes) + len(r.failure.GetError()) + len(r.progress.GetValue()) + len(r.progress.GetMessage()) +
		len(r.output.GetOutputHead()) + len(r.output.GetOutput())
}

type reportQueue struct {
	reports []*report
	bytes   int
	// deadline is the earliest end of a run timeout among the outcomes since the queue was last empty, or zero.
	deadline time.Time
}

func (q *reportQueue) push(r *report) {
	q.reports, q.bytes = append(q.reports, r), q.bytes+r.bytes()
	if end := r.lease.deadline; !end.IsZero() && !r.ended.IsZero() && (q.deadline.IsZero() || end.Before(q.deadline)) {
		q.deadline = end
	}
}

// take removes the reports for one exchange: successes and notes for its Ack, and failures for its Fail.
func (q *reportQueue) take() (acks, failures []*report) {
	count, bytes := 0, 0
	acks = make([]*report, 0, min(len(q.reports), maxReports))
	for ; count < min(len(q.reports), maxReports) && bytes < reportBytes; count++ {
		r := q.reports[count]
		if bytes += r.bytes(); r.failure == nil {
			acks = append(acks, r)
		} else {
			failures = append(failures, r)
		}
	}
	if q.reports, q.bytes = slices.Delete(q.reports, 0, count), q.bytes-bytes; len(q.reports) == 0 {
		q.deadline = time.Time{}
	}
	return acks, failures
}

type sentReports struct {
	sequence uint64
	reports  []*report
	bytes    int
	sent     time.Duration
}

func (s *session) allConfirmed() bool {
	return len(s.unsent.reports)+len(s.resends.reports) == 0 &&
		!slices.ContainsFunc(s.streams, func(st *stream) bool { return len(st.unconfirmed) > 0 })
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

func (st *stream) takesReports() bool {
	bytes := 0
	for _, message := range st.unconfirmed {
		bytes += message.bytes
	}
	return len(st.unconfirmed) < maxUnconfirmed && bytes < maxUnconfirmedBytes
}

// reportsAreUrgent reports whether the unsent reports fill a message, or would miss a run timeout by waiting for the
// uptime routineAt.
func (s *session) reportsAreUrgent(routineAt time.Duration) bool {
	q := &s.unsent
	return len(q.reports) >= maxReports || q.bytes >= reportBytes ||
		!q.deadline.IsZero() && uptime()+time.Until(q.deadline)-2*s.confirmTime-deadlineMargin < routineAt
}

// wakeForReports is called when a handler has returned. In a paced worker, the timer is usually set already.
func (s *session) wakeForReports() {
	if s.draining || s.reportsAreUrgent(s.reportAt) {
		s.wakeBy(0)
	} else {
		s.wakeBy(s.reportAt)
	}
}

// addReports moves reports from the queue into the stream's exchange. If they need several exchanges, it sends all but
// the last.
func (s *session) addReports(st *stream, queue *reportQueue, now time.Duration) {
	for len(queue.reports) > 0 && st.takesReports() && s.reached(s.pausedUntil, now) {
		if st.hasReports {
			st.sendParts()
		}
		acks, failures := queue.take()
		for _, reports := range [][]*report{acks, failures} {
			if len(reports) > 0 {
				bytes := 0
				for _, r := range reports {
					bytes += r.bytes()
				}
				s.sequence++
				st.unconfirmed = append(st.unconfirmed, sentReports{s.sequence, reports, bytes, now})
				st.addReport(reportMessage(s.sequence, reports), bytes, queue == &s.resends)
			}
		}
		st.hasReports = true
		s.wakeBy(now + probeAfter)
	}
}

func reportMessage(sequence uint64, reports []*report) *pb.WorkerMessage {
	var notes []*pb.Note
	var failures []*pb.Failure
	var completed []*pb.Completed
	// An empty string is a value too, so the encodings decide whether the columns of results are needed.
	hasResults := slices.ContainsFunc(reports, func(r *report) bool { return r.result.encoding != unspecified })
	byToken, sizes := map[uint64]*pb.Completed{}, map[uint64]int{}
	for _, r := range reports {
		sizes[r.lease.Token]++
	}
	for _, r := range reports {
		l := r.lease
		if r.progress != nil || r.output != nil {
			notes = append(notes, &pb.Note{
				Token: l.Token, ExecutionId: l.ID, Progress: r.progress, OutputKind: r.output.GetOutputKind(),
				OutputHead: r.output.GetOutputHead(), OmittedBytes: r.output.GetOmittedBytes(), Output: r.output.GetOutput(),
			})
		}
		if r.failure != nil {
			failures = append(failures, r.failure)
		} else if !r.ended.IsZero() {
			c := byToken[l.Token]
			if c == nil {
				size := sizes[l.Token]
				c = &pb.Completed{Token: l.Token, ExecutionIds: make([]uint64, 0, size)}
				c.StartedMs, c.EndedMs = make([]int64, 0, size), make([]int64, 0, size)
				if hasResults {
					c.Results, c.ResultEncodings = make([][]byte, 0, size), make([]pb.ResultEncoding, 0, size)
				}
				byToken[l.Token], completed = c, append(completed, c)
			}
			c.ExecutionIds = append(c.ExecutionIds, l.ID)
			if hasResults {
				c.Results, c.ResultEncodings = append(c.Results, r.result.bytes), append(c.ResultEncodings, r.result.encoding)
			}
			c.StartedMs, c.EndedMs = append(c.StartedMs, l.began.UnixMilli()), append(c.EndedMs, r.ended.UnixMilli())
		}
	}
	if len(failures) > 0 {
		return &pb.WorkerMessage{Message: &pb.WorkerMessage_Fail{Fail: &pb.Fail{Sequence: sequence, Failures: failures, Notes: notes}}}
	}
	for _, c := range completed {
		if hasResults && slices.Max(c.ResultEncodings) == unspecified {
			c.Results, c.ResultEncodings = nil, nil
		}
	}
	return &pb.WorkerMessage{Message: &pb.WorkerMessage_Ack{Ack: &pb.Ack{Sequence: sequence, Leases: completed, Notes: notes}}}
}

func (s *session) onConfirm(st *stream, confirm *pb.Confirm) {
	i := slices.IndexFunc(st.unconfirmed, func(sent sentReports) bool { return sent.sequence == confirm.Sequence })
	if i < 0 {
		return
	}
	now, message := uptime(), st.unconfirmed[i]
	if confirm.Retry {
		s.requeueReports(st, i)
		s.pausedUntil, st.suspect, s.oldestWaited = now+retryPause, true, 0
		s.probe(st, now)
		return
	}
	st.unconfirmed = slices.Delete(st.unconfirmed, i, i+1)
	s.confirmTime += (min(now-message.sent, longestConfirmWait) - s.confirmTime) / 4
	if stale := confirm.StaleExecutionIds; len(stale) > 0 {
		s.Logger.Warn("outcomes were dropped, because their leases had ended", "count", len(stale), "execution", stale[0])
	}
	for _, r := range message.reports {
		if !r.ended.IsZero() {
			s.forget(r.lease)
		}
	}
}

// requeueReports returns the stream's unconfirmed message i to the ack buffer, to be sent through another node.
func (s *session) requeueReports(st *stream, i int) {
	for _, r := range st.unconfirmed[i].reports {
		s.resends.push(r)
	}
	st.unconfirmed, s.failedOver = slices.Delete(st.unconfirmed, i, i+1), st
}

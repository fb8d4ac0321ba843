package raftsched

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	progressInterval = time.Second
	// A batch that a cancel has overtaken arrives within this time, or never.
	declinedFor         = 5 * time.Minute
	unknownHandlerDelay = 5 * time.Second
)

// leases holds a session's executions, from their arrival until the cluster has confirmed their outcome.
type leases struct {
	byID    map[uint64]*lease
	batches map[uint64]*batch
	// waiting is empty, unless the session waits for a renewal or more has arrived than was asked for.
	waiting []*lease
	// running counts the handlers that have not returned, also those whose lease is over.
	running int
	// declined holds the leases that a cancel has overtaken, each with the uptime of that cancel.
	declined map[leaseKey]time.Duration
}

type leaseKey struct{ token, id uint64 }

// batch keeps a token in the heartbeats while any of its executions is held.
type batch struct {
	held int
	// The executions that were given back, and the stream that carried the news.
	released     []uint64
	releasedOver *stream
}

type lease struct {
	*Execution
	payload []byte
	// deadline is zero without a run timeout.
	deadline time.Time
	// began and stop are set when the handler begins.
	began time.Time
	stop  context.CancelCauseFunc
	// ended: the outcome is reported, or no longer counts.
	ended bool
	// startedOver is the stream that carried Started.
	startedOver  *stream
	sentProgress *pb.ProgressReport
	progressDue  time.Duration
}

func (l *lease) timedOut() bool { return !l.deadline.IsZero() && !time.Now().Before(l.deadline) }

func (s *session) onBatch(st *stream, message *pb.LeaseBatch) {
	if message.WantsReceipt {
		st.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_Receipt{Receipt: &pb.Receipt{Token: message.Token}}})
	}
	st.received += len(message.ExecutionIds)
	st.granted, st.announced = max(st.granted, st.received), max(st.announced, st.received)
	upstreams := map[uint64][]*pb.UpstreamExecution{}
	for _, entry := range message.Upstreams {
		upstreams[entry.ExecutionId] = slices.Concat(entry.Executions, entry.Others)
	}
	for i, id := range message.ExecutionIds {
		if earlier := s.byID[id]; earlier != nil {
			if earlier.Token >= message.Token {
				continue
			}
			s.abandon(earlier, ErrLeaseLost)
			s.forget(earlier)
		}
		if _, declined := s.declined[leaseKey{message.Token, id}]; declined {
			s.release(message.Token, id)
			continue
		}
		kind := message.Kinds[column(message.KindIndexes, i, 0)]
		l := &lease{payload: column(message.Payloads, i, nil), Execution: &Execution{
			ID:           id,
			JobID:        message.JobIds[i],
			ScheduledFor: time.UnixMilli(message.ScheduledForMs[i]).UTC(),
			Attempt:      int(column(message.Attempts, i, 1)),
			MaxAttempts:  int(kind.MaxAttempts),
			Token:        message.Token,
			Handler:      kind.Handler,
			Namespace:    kind.Namespace,
			Queue:        kind.Queue,
			Tenant:       kind.Tenant,
			ContentType:  kind.ContentType,
			Upstreams:    upstreams[id],
			LastProgress: message.Progress[id].GetValue(),
			client:       s.client,
		}}
		if kind.RunTimeoutMs > 0 {
			l.deadline = time.Now().Add(time.Duration(kind.RunTimeoutMs) * time.Millisecond)
		}
		s.batch(l.Token).held++
		s.byID[id] = l
		s.waiting = append(s.waiting, l)
	}
	s.startWaiting()
}

// column reads a column that is empty if all its values are the usual one.
func column[T any](values []T, i int, usual T) T {
	if len(values) == 0 {
		return usual
	}
	return values[i]
}

func (s *session) batch(token uint64) *batch {
	if s.batches[token] == nil {
		s.batches[token] = &batch{}
	}
	return s.batches[token]
}

func (s *session) startWaiting() {
	for len(s.waiting) > 0 && (s.draining || s.running < s.Concurrency && s.valid()) {
		l := s.waiting[0]
		s.waiting = s.waiting[1:]
		switch {
		case l.ended:
		case s.draining:
			s.release(l.Token, l.ID)
			s.abandon(l, ErrShutdown)
		default:
			s.start(l)
		}
	}
}

func (s *session) start(l *lease) {
	ctx, stop := context.WithCancelCause(s.base)
	l.began, l.stop = time.Now(), stop
	s.running++
	go func() {
		var result []byte
		// runtime.Goexit leaves this error in place.
		err := errors.New("the handler has ended its goroutine")
		defer func() {
			s.change(func() { s.running--; s.finish(l, result, err); s.startWaiting() })
			stop(nil)
		}()
		if !l.deadline.IsZero() {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadlineCause(ctx, l.deadline, ErrRunTimeout)
			defer cancel()
		}
		if function := s.handlers[l.Handler]; function != nil {
			result, err = function(ctx, l.Execution, l.payload)
		} else {
			err = snooze(fmt.Errorf("this worker has no handler %q", l.Handler), unknownHandlerDelay)
		}
	}()
}

// finish reports the outcome, unless the lease has ended before.
func (s *session) finish(l *lease, result []byte, err error) {
	if l.ended {
		return
	}
	l.ended = true
	if l.timedOut() {
		err = ErrRunTimeout
	}
	outcome := &report{lease: l, ended: time.Now(), result: result, progress: l.progress.Load()}
	if err != nil {
		failure := failureOf(err)
		failure.Token, failure.ExecutionId = l.Token, l.ID
		failure.StartedMs, failure.EndedMs = l.began.UnixMilli(), outcome.ended.UnixMilli()
		if outcome.failure = failure; !failure.Snooze {
			s.Logger.Warn("an attempt has failed", "handler", l.Handler, "job", l.JobID, "attempt", l.Attempt, "error", err)
		}
	}
	s.unsent = append(s.unsent, outcome)
}

// abandon ends a lease without a report, and returns whether it was still open.
func (s *session) abandon(l *lease, cause error) bool {
	if l.ended {
		return false
	}
	l.ended = true
	if l.stop != nil {
		l.stop(cause)
	}
	s.forget(l)
	return true
}

// dropLeases abandons all leases, and returns whether there were any. Outcomes are still reported.
func (s *session) dropLeases(cause error) (dropped bool) {
	for _, l := range s.byID {
		dropped = s.abandon(l, cause) || dropped
	}
	s.waiting = nil
	return dropped
}

func (s *session) forget(l *lease) {
	if s.byID[l.ID] == l {
		delete(s.byID, l.ID)
		s.batches[l.Token].held--
	}
}

func (s *session) release(token, id uint64) {
	batch := s.batch(token)
	batch.released, batch.releasedOver = append(batch.released, id), nil
}

// sendReleases gives executions back, and forgets the batches that have nothing left.
func (s *session) sendReleases() {
	var released []*pb.LeasedExecutions
	stream := s.nextStream(new(int))
	for token, batch := range s.batches {
		if len(batch.released) > 0 && batch.releasedOver == nil && stream != nil {
			released = append(released, &pb.LeasedExecutions{Token: token, ExecutionIds: slices.Clone(batch.released)})
			batch.releasedOver = stream
		}
		if batch.held == 0 {
			delete(s.batches, token)
		}
	}
	if len(released) > 0 {
		stream.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_Release{Release: &pb.Release{Leases: released}}})
	}
}

// forgetToldOver has Started and Release sent again, since they have no answer that would prove their arrival.
func (s *session) forgetToldOver(st *stream) {
	for _, l := range s.byID {
		if l.startedOver == st {
			l.startedOver = nil
		}
	}
	for _, batch := range s.batches {
		if batch.releasedOver == st {
			batch.releasedOver = nil
		}
	}
}

func (s *session) onCancel(st *stream, message *pb.CancelExecution) {
	l := s.byID[message.ExecutionId]
	if l != nil && l.Token != message.Token {
		l = nil
	}
	begun := l != nil && l.stop != nil
	requested := message.Reason == pb.CancelReason_CANCEL_REASON_REQUESTED
	switch {
	case !begun:
		s.declined[leaseKey{message.Token, message.ExecutionId}] = uptime()
		if l != nil && s.abandon(l, ErrCancelled) && requested && message.Question == 0 {
			s.release(l.Token, l.ID)
		}
	case message.Question != 0:
	case requested:
		l.stop(ErrCancelled)
	case message.Reason == pb.CancelReason_CANCEL_REASON_RUN_TIMEOUT:
		s.abandon(l, ErrRunTimeout)
	case message.Reason == pb.CancelReason_CANCEL_REASON_REPLACED:
		s.abandon(l, ErrReplaced)
	default:
		s.abandon(l, ErrLeaseLost)
	}
	if message.Question != 0 {
		answer := &pb.CancelAnswer{Question: message.Question, Begun: begun}
		st.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_CancelAnswer{CancelAnswer: answer}})
	}
}

// checkLeases looks after the running handlers: their timeouts, their progress, and Started.
func (s *session) checkLeases(now time.Duration) {
	maps.DeleteFunc(s.declined, func(_ leaseKey, at time.Duration) bool { return now-at > declinedFor })
	stream := s.nextStream(new(int))
	// Handlers that began within the same 10 ms share a message, and its time.
	started := map[int64][]*pb.LeasedExecutions{}
	for _, l := range s.byID {
		if l.stop == nil || l.ended {
			continue
		}
		if l.timedOut() {
			s.finish(l, nil, ErrRunTimeout)
			continue
		}
		if progress := l.progress.Load(); progress != l.sentProgress && now >= l.progressDue {
			l.sentProgress, l.progressDue = progress, now+progressInterval
			s.unsent = append(s.unsent, &report{lease: l, progress: progress})
		}
		if l.startedOver == nil && stream != nil && time.Since(l.began) >= s.startedAfter {
			l.startedOver = stream
			beganMs := l.began.Truncate(10 * time.Millisecond).UnixMilli()
			started[beganMs] = append(started[beganMs], &pb.LeasedExecutions{Token: l.Token, ExecutionIds: []uint64{l.ID}})
		}
	}
	for beganMs, all := range started {
		for some := range slices.Chunk(all, mostReports) {
			stream.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_Started{Started: &pb.Started{Leases: some, StartedMs: beganMs}}})
		}
	}
}

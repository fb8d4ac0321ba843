package raftsched

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	progressInterval = time.Second
	// A cancel can arrive before its lease, on another stream. The worker remembers it for this long, after which the
	// LeaseBatch can no longer arrive.
	declinedFor         = 5 * time.Minute
	unknownHandlerDelay = 5 * time.Second
	// Handlers that began within this time share one Started message, with one start time.
	startedPrecision = 50 * time.Millisecond
)

// leases holds a session's executions, from their arrival until the cluster has confirmed their outcome.
type leases struct {
	byID    map[uint64]*lease
	batches map[uint64]*batch
	// waiting lists the leases whose handlers have not started. They are prefetched, or the session awaits a renewal.
	waiting []*lease
	// running counts the handlers that have not returned, including those whose lease has ended.
	running int
	// longRunning counts the handlers that had run for longestWait at the last check. Their slots get no prefetch.
	longRunning int
	// lastBegun is the uptime at which the latest handler began.
	lastBegun time.Duration
	// shortestWait is the shortest time that a recent lease was allowed to wait for a slot. That lease arrived at the
	// uptime shortestWaitAt.
	shortestWait, shortestWaitAt time.Duration
	// unannounced lists the leases that were due for a Started message at the last check.
	unannounced []*lease
	// hasReleases means that a batch has a Release message to send.
	hasReleases bool
	// declined holds the leases that were cancelled before their handlers started, each with the uptime of the cancel.
	declined map[leaseKey]time.Duration
}

type leaseKey struct{ token, id uint64 }

// batch tracks the executions that were leased under one fencing token. Heartbeats list the token while held, the
// number of its executions in leases.byID, is above zero.
type batch struct {
	held int
	// released lists the executions that the worker has returned to the cluster without running them. releasedOver is
	// the stream on which the Release message was sent, or nil if it has yet to be sent.
	released     []uint64
	releasedOver *stream
}

func (b *batch) hasRelease() bool { return len(b.released) > 0 && b.releasedOver == nil }

type lease struct {
	*Execution
	payload []byte
	// limits holds the task's limits that the worker must enforce, or nil. The other fields include them.
	limits *taskLimits
	// deadline is the end of the run timeout, or zero if the job has none.
	deadline time.Time
	// startBy is the uptime after which the lease is released instead of started: never, if a slot was free for it.
	startBy time.Duration
	// began, Execution.stop and Execution.ctx are set when the lease takes a slot. From then on, it counts as begun.
	began time.Time
	// claiming means that the handler must wait for a start claim. Once it may be called, began moves on by claimTime.
	claiming  bool
	claimTime time.Duration
	// ended means that the outcome is in the ack buffer, or that the lease was abandoned.
	ended bool
	// awaited means that the lease has ended, and that the cluster waits for its handler to return (rule W48). returned
	// means that it has.
	awaited, returned bool
	// cancelled means that a caller has asked for the handler to stop, and interrupted that the grace period is over.
	// In both cases, the lease stays open for the handler's cleanup.
	cancelled, interrupted bool
	// failed is the error for OnError, if the attempt has failed.
	failed error
	// startedOver is the stream on which the Started message was sent, or nil if it has yet to be sent.
	startedOver  *stream
	sentProgress *pb.ProgressReport
	progressDue  time.Duration
	sentOutput
}

func (l *lease) timedOut() bool { return !l.deadline.IsZero() && !time.Now().Before(l.deadline) }

func (s *session) onBatch(st *stream, message *pb.LeaseBatch) {
	if int(message.KnownKinds) > len(st.kinds) {
		st.cancel(errors.New("the node refers to job kinds that it has not sent"))
		return
	}
	st.kinds = append(st.kinds[:message.KnownKinds], message.Kinds...)
	if message.WantsReceipt {
		st.add(&pb.WorkerMessage{Message: &pb.WorkerMessage_Receipt{Receipt: &pb.Receipt{Token: message.Token}}})
	}
	st.useCredit(len(message.ExecutionIds))
	if !message.AllowsLargeSteps {
		s.awaitUpgrade(message)
		return
	}
	upstreams := map[uint64][]*pb.UpstreamExecution{}
	for _, entry := range message.Upstreams {
		upstreams[entry.ExecutionId] = slices.Concat(entry.Executions, entry.Others)
	}
	arrived, now, only := time.Now(), uptime(), s.onlyNamespace()
	st.lastBatch, s.waiting = now, slices.Grow(s.waiting, len(message.ExecutionIds))
	for i, id := range message.ExecutionIds {
		if earlier := s.byID[id]; earlier != nil {
			if earlier.Token >= message.Token {
				continue
			}
			s.abandon(earlier, ErrLeaseLost)
			s.forget(earlier)
		}
		kind := st.kinds[column(message.KindIndexes, i, 0)]
		if _, declined := s.declined[leaseKey{message.Token, id}]; declined || only != "" && kind.Namespace != only {
			s.release(message.Token, id)
			continue
		}
		kind, limits := s.registered[kind.Handler].limits.applyTo(kind)
		l := &lease{startBy: never, limits: limits, payload: column(message.Payloads, i, nil), Execution: &Execution{
			ID:           id,
			JobID:        message.JobIds[i],
			ScheduledFor: time.UnixMilli(message.ScheduledForMs[i]).UTC(),
			Attempt:      int(column(message.Attempts, i, 1)),
			MaxAttempts:  int(kind.MaxAttempts),
			Token:        message.Token,
			Handler:      kind.Handler,
			Namespace:    kind.Namespace,
			Queue:        kind.Queue,
			Tenant:       column(message.Tenants, i, kind.Tenant),
			ContentType:  kind.ContentType,
			Upstreams:    upstreams[id],
			LastProgress: message.Progress[id].GetValue(),
			client:       s.client,
			draining:     s.drainBegun,
			hasEntries:   message.JournalEntries[id] > 0,
			round:        message.Rounds[id],
			retry:        kind.Retry,
		}}
		if slices.Contains(message.WithCleanups, id) {
			l.hasCleanup.Store(true)
		}
		// Without a claim, the snooze for an unknown handler uses up no attempt.
		if kind.AtMostOnceGraceMs > 0 && s.handlers[l.Handler] != nil {
			l.grace, l.claiming = time.Duration(kind.AtMostOnceGraceMs)*time.Millisecond, true
		}
		wait := longestWait
		if timeout := time.Duration(kind.RunTimeoutMs) * time.Millisecond; timeout > 0 {
			l.deadline, wait = arrived.Add(timeout), min(wait, timeout/runTimeoutParts)
		}
		if s.running+len(s.waiting) >= s.Concurrency {
			l.startBy = now + wait
			s.checkBy(min(l.startBy, now+s.stats.stallTime()))
		}
		if wait <= s.shortestWait || s.shortestWait == 0 || now > s.shortestWaitAt+halfLife {
			s.shortestWait, s.shortestWaitAt = wait, now
		}
		s.batch(l.Token).held++
		s.byID[id] = l
		s.waiting = append(s.waiting, l)
	}
	s.keepChecking(now)
	s.startWaiting()
}

// awaitUpgrade releases a lease that lacks features on which handlers rely, and asks for no work for a while (rule J2).
func (s *session) awaitUpgrade(message *pb.LeaseBatch) {
	const wait = 10 * time.Second
	if s.awaitsUpgradeUntil == 0 {
		s.Logger.Error("NODE_TOO_OLD: this worker runs nothing until every node is upgraded and none has [upgrade] hold = true")
	}
	s.awaitsUpgradeUntil = uptime() + wait
	for _, id := range message.ExecutionIds {
		s.release(message.Token, id)
	}
}

// onlyNamespace returns the namespace outside which executions are released (rule W64), or "" if the node decides. A
// token or a client certificate may give the worker another namespace than "default".
func (s *session) onlyNamespace() string {
	config := s.client.config
	if s.Namespace == "*" || s.Namespace == "default" && (config.tokens.get() != "" || config.security.Info().SecurityProtocol == "tls") {
		return ""
	}
	return s.Namespace
}

// column returns item i of a repeated field of a LeaseBatch. The node omits the field if all items equal the default.
func column[T any](values []T, i int, fallback T) T {
	if len(values) == 0 {
		return fallback
	}
	return values[i]
}

func (s *session) batch(token uint64) *batch {
	if s.batches[token] == nil {
		s.batches[token] = &batch{}
	}
	return s.batches[token]
}

// releaseWaiting returns the leases whose handlers have not started to the cluster.
func (s *session) releaseWaiting() {
	for _, l := range s.waiting {
		if s.abandon(l, nil) {
			s.release(l.Token, l.ID)
		}
	}
	s.waiting = nil
}

// abandon ends a lease and stops its handler, without reporting an outcome. It returns false if the lease had ended.
func (s *session) abandon(l *lease, cause error) bool {
	if l.ended {
		return false
	}
	l.ended = true
	if l.stop != nil {
		l.stopAfterTries(cause)
		s.overstaying[l] = uptime()
		s.queueProgress(l)
		s.queueOutput(l)
	}
	s.forget(l)
	return true
}

// dropLeases abandons all open leases.
func (s *session) dropLeases() {
	for _, l := range s.byID {
		s.abandon(l, ErrLeaseLost)
	}
	s.waiting = nil
}

func (s *session) forget(l *lease) {
	if s.byID[l.ID] == l {
		delete(s.byID, l.ID)
		s.releaseIfStopped(l)
		batch := s.batches[l.Token]
		if batch.held--; batch.held == 0 && !batch.hasRelease() {
			delete(s.batches, l.Token)
		}
	}
}

// releaseIfStopped tells the cluster that an awaited handler has returned. It waits until the lease's failure is
// confirmed, because a Release that overtook it would undo the attempt.
func (s *session) releaseIfStopped(l *lease) {
	if l.awaited && l.returned && s.byID[l.ID] != l {
		l.awaited = false
		s.release(l.Token, l.ID)
		s.wakeBy(uptime())
	}
}

func (s *session) release(token, id uint64) {
	batch := s.batch(token)
	batch.released, batch.releasedOver = append(batch.released, id), nil
	s.hasReleases = true
}

// addReleases adds the pending Release messages, and forgets the batches that hold no more executions.
func (s *session) addReleases(st *stream) {
	if !s.hasReleases {
		return
	}
	s.hasReleases = false
	var released []*pb.LeasedExecutions
	for token, batch := range s.batches {
		if batch.hasRelease() {
			released = append(released, &pb.LeasedExecutions{Token: token, ExecutionIds: slices.Clone(batch.released)})
			batch.releasedOver = st
		}
		if batch.held == 0 {
			delete(s.batches, token)
		}
	}
	for len(released) > 0 {
		batches, count := 1, len(released[0].ExecutionIds)
		for ; batches < len(released) && count+len(released[batches].ExecutionIds) <= maxReports; batches++ {
			count += len(released[batches].ExecutionIds)
		}
		st.add(&pb.WorkerMessage{Message: &pb.WorkerMessage_Release{Release: &pb.Release{Leases: released[:batches]}}})
		released = released[batches:]
	}
}

// resendUnconfirmable causes the Started and Release messages that were sent on a closed stream to be sent again. Nodes
// do not confirm these messages, so they may have been lost.
func (s *session) resendUnconfirmable(st *stream) {
	for _, l := range s.byID {
		if l.startedOver == st {
			l.startedOver = nil
		}
	}
	for _, batch := range s.batches {
		if batch.releasedOver == st {
			batch.releasedOver, s.hasReleases = nil, true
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
		if l != nil && s.abandon(l, ErrCancelled) && (requested || message.AwaitsStop) && message.Question == 0 {
			s.release(l.Token, l.ID)
		}
	case message.Question != 0:
	case requested:
		l.cancelled = true
		l.stopAfterTries(ErrCancelled)
	case message.Reason == pb.CancelReason_CANCEL_REASON_RUN_TIMEOUT:
		if s.abandon(l, ErrRunTimeout) {
			l.awaited = message.AwaitsStop
			s.noteFailure(l, ErrRunTimeout)
		}
	default:
		cause := ErrLeaseLost
		if message.Reason == pb.CancelReason_CANCEL_REASON_REPLACED {
			cause = ErrReplaced
		}
		if s.abandon(l, cause) && message.AwaitsStop {
			l.awaited = true
		}
	}
	if message.Question != 0 {
		response := &pb.CancelAnswer{Question: message.Question, Begun: begun}
		st.add(&pb.WorkerMessage{Message: &pb.WorkerMessage_CancelAnswer{CancelAnswer: response}})
	}
}

// queueProgress adds the handler's latest progress to the ack buffer, unless it has been added before.
func (s *session) queueProgress(l *lease) {
	if progress := l.progress.Load(); progress != l.sentProgress {
		l.sentProgress, l.progressDue = progress, uptime()+progressInterval
		s.queueReport(&report{lease: l, progress: progress})
	}
}

// checkLeases enforces the run timeouts of running handlers, queues their progress reports and checkpoints, and finds
// those that are due for Started.
func (s *session) checkLeases(now time.Duration) {
	maps.DeleteFunc(s.declined, func(_ leaseKey, at time.Duration) bool { return now-at > declinedFor })
	clear(s.unannounced)
	s.unannounced, s.longRunning = s.unannounced[:0], len(s.overstaying)
	clock := time.Now()
	var checkpoints []*lease
	for _, l := range s.byID {
		if l.stop == nil || l.ended {
			continue
		}
		if l.timedOut() {
			l.awaited = true
			s.finish(l, encoded{}, ErrRunTimeout)
			s.overstaying[l] = now
			continue
		}
		// Reports would pile up during an outage.
		if now >= l.progressDue && s.valid(now) {
			s.queueProgress(l)
		}
		if l.needsCheckpoint(clock) {
			checkpoints = append(checkpoints, l)
		}
		if !l.deadline.IsZero() {
			s.checkBy(now + l.deadline.Sub(clock))
		}
		age := clock.Sub(l.began)
		if age >= longestWait {
			s.longRunning++
		}
		if l.startedOver == nil && !l.claiming && age >= s.startedAfter {
			s.unannounced = append(s.unannounced, l)
		}
	}
	s.queueCheckpoints(checkpoints, now)
}

// addStarted adds the Started messages for the handlers that are still running.
func (s *session) addStarted(st *stream) {
	started := map[int64][]*lease{}
	for _, l := range s.unannounced {
		if !l.ended {
			l.startedOver = st
			beganMs := l.began.Truncate(startedPrecision).UnixMilli()
			started[beganMs] = append(started[beganMs], l)
		}
	}
	s.unannounced = nil
	for _, all := range started {
		slices.SortFunc(all, func(a, b *lease) int { return cmp.Compare(a.Token, b.Token) })
		for some := range slices.Chunk(all, maxReports) {
			message := &pb.Started{}
			var last *pb.LeasedExecutions
			for _, l := range some {
				if last == nil || last.Token != l.Token {
					last = &pb.LeasedExecutions{Token: l.Token}
					message.Leases = append(message.Leases, last)
				}
				last.ExecutionIds = append(last.ExecutionIds, l.ID)
				message.StartedMs = max(message.StartedMs, l.began.UnixMilli())
			}
			st.add(&pb.WorkerMessage{Message: &pb.WorkerMessage_Started{Started: message}})
		}
	}
}

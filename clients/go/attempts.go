package raftsched

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Runners are dismissed after this long, so that the goroutines of a burst do not stay forever.
const runnerLifetime = time.Minute

var errGoexit = errors.New("the handler has ended its goroutine")

// runners holds the state of the goroutines that call handlers. A runner runs one handler after another, and waits
// while it finds no lease, because growing a new goroutine's stack costs more than a short handler. The session's lock
// guards the fields.
type runners struct {
	// spare means that a runner has been started or woken, and has yet to look for a lease.
	spare bool
	// wakeRunner is the unbuffered channel on which idle runners wait. It is closed at the first step after the uptime
	// dismissAt, and is then nil until the next runner starts.
	wakeRunner chan struct{}
	dismissAt  time.Duration
}

// startWaiting ensures that a runner looks for a lease if one can begin. Each runner calls it before it calls a handler,
// so blocking handlers soon fill all slots, while short ones share a few goroutines.
func (s *session) startWaiting() {
	if s.draining {
		s.releaseWaiting()
	} else if !s.spare && len(s.waiting) > 0 && s.running < s.Concurrency {
		s.spare = true
		select {
		case s.wakeRunner <- struct{}{}:
		default:
			if s.wakeRunner == nil {
				s.wakeRunner, s.dismissAt = make(chan struct{}), uptime()+runnerLifetime
			}
			go s.runLeases(s.wakeRunner)
		}
	}
}

// runLeases is the body of a runner.
func (s *session) runLeases(wake <-chan struct{}) {
	for woken := true; woken; _, woken = <-wake {
		for l := s.take(true); l != nil; l = s.take(false) {
			s.run(l)
		}
	}
}

// expireRunners dismisses the runners if they are old, or if the worker is draining. Each ends when it finds no lease.
func (s *session) expireRunners(now time.Duration) {
	if s.wakeRunner != nil && (now >= s.dismissAt || s.draining) {
		close(s.wakeRunner)
		s.wakeRunner = nil
	}
}

// take gives the next waiting lease a slot, or returns nil. The runner itself checks the session, just before each
// handler, because it may have waited long for a processor.
func (s *session) take(wasSpare bool) *lease {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spare = s.spare && !wasSpare
	for len(s.waiting) > 0 && s.running < s.Concurrency && !s.draining {
		l, now := s.waiting[0], uptime()
		if !s.valid(now) {
			break
		}
		if now > l.startBy || l.startBy != never && s.isFull() {
			s.endPrefetch()
			s.wakeBy(now)
			break
		}
		s.waiting[0], s.waiting = nil, s.waiting[1:]
		if !l.ended {
			l.began, s.lastBegun = time.Now(), now
			l.ctx, l.stop = context.WithCancelCause(s.base)
			if s.running++; s.running == s.Concurrency {
				s.checkBy(now + s.stats.stallTime())
			}
			if !l.deadline.IsZero() {
				s.checkBy(now + l.deadline.Sub(l.began))
			}
			s.startWaiting()
			return l
		}
	}
	return nil
}

func (s *session) run(l *lease) {
	ctx := l.ctx
	// These values are reported if the handler calls runtime.Goexit, and so never returns.
	result, err := encoded{}, errGoexit
	defer func() { s.onReturn(l, result, err) }()
	if !l.deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, l.deadline, ErrRunTimeout)
		defer cancel()
	}
	if refusal := l.refuseSurplusAttempt(); refusal != nil {
		err = refusal
		return
	}
	if l.grace > 0 {
		// After the claim, the snooze for an unknown field would fail the attempt.
		if refusal := s.registered[l.Handler].checkPayload(l.Execution, l.payload); refusal != nil {
			err = refusal
			return
		}
		if refusal := s.claimStart(ctx, l); refusal != nil {
			err = refusal
			return
		}
	}
	if function := s.handlers[l.Handler]; function != nil {
		result, err = function(ctx, l.Execution, l.payload)
	} else {
		err = snooze(fmt.Errorf("this worker has no handler %q", l.Handler), unknownHandlerDelay)
	}
}

// onReturn reports what a handler has returned, calls OnError if the attempt has failed, and frees the slot.
func (s *session) onReturn(l *lease, result encoded, err error) {
	l.stop(nil)
	busy := time.Since(l.began) + l.claimTime
	free := func() {
		s.running--
		delete(s.overstaying, l)
		if l.failed == nil || s.stats.isSlow(busy) {
			s.stats.record(busy, len(l.payload))
		}
	}
	var failed error
	s.locked(func() {
		s.finish(l, result, err)
		l.returned = true
		s.keepForViewers(l)
		s.releaseIfStopped(l)
		s.wakeForReports()
		if l.failed == nil || s.OnError == nil {
			free()
		} else {
			failed, s.overstaying[l] = l.failed, uptime()
		}
	})
	if failed != nil {
		defer s.locked(func() {
			busy = time.Since(l.began) + l.claimTime
			free()
			s.wakeForReports()
		})
		s.callOnError(s.base, l.Execution, failed)
	}
}

// finish adds an attempt's outcome to the ack buffer. If the lease has already ended, it adds only progress and output.
func (s *session) finish(l *lease, result encoded, err error) {
	if l.ended {
		s.queueProgress(l)
		s.queueOutput(l)
		return
	}
	l.ended, l.sentProgress = true, l.progress.Load()
	tokens := s.client.config.tokens
	switch {
	case l.timedOut():
		err = ErrRunTimeout
	case l.interrupted && (err == nil || !failureOf(err, tokens).Snooze):
		err = errReleased
	}
	outcome := &report{lease: l, ended: time.Now(), result: result, progress: l.sentProgress}
	if err != nil {
		failure := failureOf(err, tokens)
		if s.draining && failure.Snooze && failure.RetryAfterMs == 1 && err != ErrSuspended {
			// The handler has yielded to the drain, which is an orderly release too.
			failure.ErrorClass = shutdownClass
		}
		failure = l.enforceLimits(failure, tokens)
		failure.Token, failure.ExecutionId, failure.StillRuns = l.Token, l.ID, l.awaited
		failure.StartedMs, failure.EndedMs = l.began.UnixMilli(), outcome.ended.UnixMilli()
		if outcome.failure = failure; !failure.Snooze {
			s.noteFailure(l, err)
		}
	}
	outcome.output = l.closingNote(outcome.failure, l.interrupted || err == errHandedBack)
	s.queueReport(outcome)
}

func (s *session) noteFailure(l *lease, err error) {
	s.Logger.Warn("an attempt has failed", "handler", l.Handler, "job", l.JobID, "attempt", l.Attempt, "error", err)
	if !l.cancelled {
		l.failed = err
	}
}

// interruptHandlers stops the handlers at the end of the grace period. Each lease is released when its handler returns.
func (s *session) interruptHandlers() {
	for _, l := range s.byID {
		if l.stop != nil && !l.ended {
			l.interrupted = true
			l.stop(ErrShutdown)
		}
	}
}

// releaseInterrupted releases the leases of the handlers that have not cleaned up in time.
func (s *session) releaseInterrupted() {
	for _, l := range s.byID {
		if l.interrupted && !l.ended {
			s.Logger.Warn("a handler ignores the shutdown; its lease is released", "handler", l.Handler, "job", l.JobID)
			s.finish(l, encoded{}, errReleased)
		}
	}
}

package raftsched

import (
	"context"
	"errors"
	"fmt"
	"time"
)

var errGoexit = errors.New("the handler has ended its goroutine")

// start gives the lease a slot, and a goroutine that runs its handler.
func (s *session) start(l *lease) {
	ctx, stop := context.WithCancelCause(s.base)
	l.began, l.stop = time.Now(), stop
	s.running++
	go s.run(ctx, l)
}

func (s *session) run(ctx context.Context, l *lease) {
	// These values are reported if the handler calls runtime.Goexit, and so never returns.
	result, err := encoded{}, errGoexit
	defer func() { s.onReturn(l, result, err) }()
	if !s.mayBegin(l) {
		return
	}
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
}

// mayBegin checks the lease again in the handler's goroutine, which may have waited long for a processor.
func (s *session) mayBegin(l *lease) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checkExpiry()
	return !l.ended && !l.interrupted
}

// onReturn reports what a handler has returned, calls OnError if the attempt has failed, and frees the slot.
func (s *session) onReturn(l *lease, result encoded, err error) {
	l.stop(nil)
	free := func() {
		s.running--
		delete(s.lingering, l)
		s.startWaiting()
	}
	var failed error
	s.change(func() {
		s.finish(l, result, err)
		if l.failed == nil || s.OnError == nil {
			free()
		} else {
			failed, s.lingering[l] = l.failed, uptime()
		}
	})
	if failed != nil {
		defer s.change(free)
		s.callOnError(s.base, l.Execution, failed)
	}
}

// finish adds an attempt's outcome to the ack buffer. If the lease has already ended, it adds only the progress.
func (s *session) finish(l *lease, result encoded, err error) {
	if l.ended {
		s.queueProgress(l)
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
		failure.Token, failure.ExecutionId = l.Token, l.ID
		failure.StartedMs, failure.EndedMs = l.began.UnixMilli(), outcome.ended.UnixMilli()
		if outcome.failure = failure; !failure.Snooze {
			s.noteFailure(l, err)
		}
	}
	s.unsent = append(s.unsent, outcome)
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

package raftsched

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

// A run frees its slot for a pause of longPause, once the handler has had idleTime to make another call (J20).
const longPause, idleTime = 30 * time.Second, time.Second

// These errors lead from one try of a step to its loop of tries. No handler gets them.
var (
	errPaused     = errors.New("the try's failure is recorded with a pause")
	errUnrecorded = errors.New("the step snoozes in place, and its next try has the same entry")
)

// errAbandoned goes to a goroutine that has outlived its handler. No step records it, so the step stays open (J14).
var errAbandoned = errors.New("the handler has returned, so the step gets no further try in this run")

// RunStepWithRetry is like [RunStep], with a retry policy that replaces the job's whole policy for this step. It
// consists of the options [Retry], [MaxBackoff] and [NonRetryable], or of any other [Option] that sets only Job.Retry.
// It has a job's defaults. A panic of the last try arrives as an error of the class "panic".
func RunStepWithRetry[T any](ctx context.Context, e *Execution, name string, work func() (T, error), policy ...Option) (result T, err error) {
	checked, err := newStepPolicy(policy)
	if err != nil {
		return result, Permanent(err)
	}
	return runStep(ctx, e, name, checked, func() (result T, err error) {
		defer func() {
			if value := recover(); value != nil {
				err = panicError(value)
			}
		}()
		return work()
	})
}

// tries is the state of one call of a step, over all its tries (J14). Only the call's goroutine uses it.
type tries struct {
	// policy is nil for a step that follows its job's.
	policy *stepPolicy
	// failed counts the tries that have failed, in this run and in the journal, and spared those of them that have used
	// up no try. began is the start of the first.
	failed, spared uint32
	began          time.Time
	// last is the error of the latest try that was followed by a pause, and pause is what is left of that.
	last  *StepError
	pause time.Duration
}

// step returns the step's result as JSON, after as many tries as the journal and then the policy call for.
func (c *call) step(ctx context.Context, policy *stepPolicy, work func() (any, error)) ([]byte, error) {
	t := &tries{policy: policy, began: time.Now()}
	if pausedError(c.entry) != nil {
		t.began = c.entry.StartTime.AsTime()
	}
	for {
		failure := pausedError(c.entry)
		if failure != nil {
			t.notePause(failure, time.Since(c.entry.EndTime.AsTime()))
		} else if isSettled(c.entry) {
			return c.recall()
		} else if stored, err := c.attempt(ctx, t, work); err == errUnrecorded {
			if err := c.pauseInPlace(ctx, t, false); err != nil {
				return nil, err
			}
			continue
		} else if err != errPaused {
			return stored, err
		}
		if err := c.awaitNextTry(ctx, t); err != nil {
			return nil, err
		}
	}
}

// notePause counts a failure that is recorded with a pause, of which some time has passed.
func (t *tries) notePause(failure *StepError, passed time.Duration) {
	t.last, t.pause = failure, time.Duration(*failure.details.PauseMs)*time.Millisecond-max(passed, 0)
	if t.failed++; failure.details.Spared {
		t.spared++
	}
}

// pausedError returns an entry's error if another try follows it, and otherwise nil.
func pausedError(entry *pb.JournalEntry) *StepError {
	if entry.GetType() == stepEntry && entry.Outcome == entryFailed {
		if failure := rebuildError(entry.Name, entry.Error); failure.details.PauseMs != nil {
			return failure
		}
	}
	return nil
}

// failTry decides whether another try follows an error, and records that.
func (c *call) failTry(ctx context.Context, t *tries, err error, panicked, isSpared bool) error {
	e, tokens, policy := c.e, c.e.client.config.tokens, t.policy
	if policy == nil && e.retry != nil {
		policy = stepPolicyOf(e.retry)
	}
	if policy == nil || ctx.Err() != nil || e.stoppedBy() != nil || e.endedBy() != nil {
		return c.fail(err, panicked)
	}
	failure := failureOf(err, tokens)
	if failure.Snooze {
		if c.beginPause(ctx) {
			return c.end(err)
		}
		t.pause = time.Duration(failure.RetryAfterMs) * time.Millisecond
		t.last = cmp.Or(t.last, &StepError{Step: c.id.name, Class: "raftsched.Snooze", Message: failure.Error})
		return errUnrecorded
	}
	isSpared = isSpared && e.grace == 0
	pause, goesOn := policy.pauseAfter(failure, t, isSpared)
	if !goesOn || c.givesUp {
		c.isLastTry, c.isExhausted = true, policy.mayRetry(failure)
		return c.fail(err, panicked)
	}
	e.client.logger.Warn("a try of a step has failed", "handler", e.Handler, "job", e.JobID, "step", c.id.name,
		"try", t.failed+1, "pause", pause, "error", failure.Error)
	// From here on, no call can make this entry concurrent if a sleep follows it.
	c.beginPause(ctx)
	pauseMs, step := pause.Milliseconds(), c.stepCall()
	step.Error = recordError(err, errorDetails{Panicked: panicked, PauseMs: &pauseMs, Spared: isSpared}, tokens)
	step.IsRetried = true
	t.notePause(rebuildError(c.id.name, step.Error), 0)
	return cmp.Or(c.complete(nil, step), errPaused)
}

// beginPause reports whether the execution may be suspended for the step's pause. If so, it holds back new calls.
func (c *call) beginPause(ctx context.Context) bool {
	_, isBounded := c.e.ownDeadline(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.e.mayStartAgain() || c.hasOverlapped() || isBounded {
		c.endPause()
		return false
	}
	c.pausing = c
	return true
}

// endPause lets other calls begin, if this call holds them back. The caller holds the lock.
func (c *call) endPause() {
	if c.pausing == c {
		c.pausing = nil
		c.changed.Broadcast()
	}
}

// awaitNextTry follows a failure that is recorded with a pause, and moves the call to the next try's entry. An error
// ends the run, so that the handler cannot mistake it for the step's.
func (c *call) awaitNextTry(ctx context.Context, t *tries) error {
	signal, next := sleepSignal+"/"+c.id.name, c.id
	sleep := &call{flow: c.flow, id: waitID([]string{signal}, 0, false)}
	sleep.id.repeat = c.id.repeat
	next.repeat++
	var hasNext bool
	c.locked(func() {
		sleep.entry = c.journal.reach(sleep.id)
		_, hasNext = c.journal.positions[next]
	})
	switch {
	case hasNext || isSettled(sleep.entry):
	case sleep.entry != nil || c.beginPause(ctx):
		if c.hasReturned() {
			return errAbandoned
		}
		if err := c.compareSend(sleep.id); err != nil {
			return err
		}
		if _, err := sleep.checkWait(c.e.ctx, c.e.sleepRequest(signal, t.pause)); err != nil {
			return c.end(err)
		}
	default:
		if err := c.pauseInPlace(ctx, t, true); err != nil {
			return err
		}
	}
	c.locked(func() {
		c.id = next
		c.repeats[callID{entryType: stepEntry, name: c.id.name}]++
		c.overlaps, c.entry = c.hasOverlapped(), c.journal.reach(c.id)
		c.failures.calls++
		if pausedError(c.entry) == nil {
			c.endPause()
		}
	})
	switch {
	case isSettled(c.entry):
		return nil
	case c.hasReturned():
		return errAbandoned
	}
	return c.compareSend(c.id)
}

// pauseInPlace blocks for the pause after a try. It returns nil if the step may be claimed again.
func (c *call) pauseInPlace(ctx context.Context, t *tries, isRecorded bool) error {
	e, pause := c.e, t.pause
	// A job's default policy would hold a test up for most of an hour.
	if c.givesUp || e.client.harness != nil && t.policy == nil {
		pause = 0
	}
	var draining <-chan struct{}
	if e.mayStartAgain() {
		draining = e.draining
	}
	wake := make(chan struct{})
	if _, isBounded := e.ownDeadline(ctx); isRecorded && !isBounded && e.client.harness == nil {
		c.locked(func() {
			if c.pauseEnd, c.wake = time.Now().Add(pause), wake; c.idle == nil {
				c.idle = time.AfterFunc(idleTime, c.leavePauses)
			}
			c.idle.Reset(idleTime)
		})
	}
	select {
	case <-time.After(pause):
	case <-wake:
	case <-ctx.Done():
	case <-e.ctx.Done():
	case <-c.over:
	case <-c.returned:
	case <-draining:
	}
	c.locked(func() { c.pauseEnd = time.Time{} })
	switch cause := cmp.Or(e.endedBy(), e.stoppedBy()); {
	case c.hasReturned():
		return errAbandoned
	case cause != nil:
		return c.end(cause)
	case draining != nil && e.isDraining():
		c.locked(c.handOver)
		return c.end(errReleased)
	}
	return nil
}

// leavePauses applies J20: if all steps are in long pauses, it ends the run with a snooze until the first pause ends. A
// run that was woken early ends that pause instead.
func (f *flow) leavePauses() {
	f.mu.Lock()
	defer f.mu.Unlock()
	// A call that waits may be a compensation, which a later run could begin before these steps (J19).
	if len(f.steps) == 0 || f.held+f.active[spawnEntry] > 0 || !f.e.mayStartAgain() || f.hasReturned() {
		return
	}
	first := slices.MinFunc(slices.Collect(maps.Keys(f.steps)), func(a, b *call) int { return a.pauseEnd.Compare(b.pauseEnd) })
	switch left := time.Until(first.pauseEnd); {
	case left < longPause:
	case f.hasClaimed:
		name := first.id.name
		f.endLocked(annotate(snooze(ErrSuspended, left), func(failure *pb.Failure) {
			failure.Error, failure.ErrorClass, failure.ErrorBases = name, pausedClass, []string{waitingClass}
		}))
	default:
		first.pauseEnd = time.Time{}
		close(first.wake)
	}
}

package raftsched

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	pb "raftsched/raftschedv1"
)

// These errors lead from one try of a step to its loop of tries. No handler gets them.
var (
	errPaused  = errors.New("the try's failure is recorded with a pause")
	errDrained = errors.New("a drain has ended the step's pause")
)

// errAbandoned goes to a goroutine that has outlived its handler. No step records it, so the step stays open (J14).
var errAbandoned = errors.New("the handler has returned, so the step gets no further try in this run")

// RunStepWithRetry is like [RunStep], and tries the step again by its own retry policy before the handler gets an error.
// The policy consists of the options [Retry], [MaxBackoff] and [NonRetryable], or of any other [Option] that sets only
// Job.Retry. It has a job's defaults.
//
// Between two tries the execution sleeps, so the call returns [ErrSuspended] as [Execution.Sleep] does. Beside concurrent
// steps and with [AtMostOnce], the call blocks during the pause instead, and keeps its slot.
//
// An error with [RetryAfter] uses a try and sets the next pause. A [Snooze] sets the pause and uses no try. A panic
// counts as an error of the class "panic". If the handler returns the last try's error, the job's policy adds no tries.
//
// No try begins after ctx has ended or the handler has returned. To limit the time of each try, derive a context
// inside work.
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
	// policy is nil for a step without one, which still follows the pauses in its journal.
	policy *stepPolicy
	// failed counts the tries that have failed, in this run and in the journal. began is the start of the first.
	failed uint32
	began  time.Time
	// pause follows the try that has returned errPaused.
	pause time.Duration
}

// step returns the step's result as JSON, after as many tries as the journal and then the policy call for.
func (c *call) step(ctx context.Context, policy *stepPolicy, work func() (any, error)) ([]byte, error) {
	t := &tries{policy: policy, began: time.Now()}
	if isSettled(c.entry) {
		t.began = c.entry.StartTime.AsTime()
	}
	for {
		if pause, found := recordedPause(c.entry); found {
			t.pause = pause
			t.failed++
		} else if isSettled(c.entry) {
			return c.recall()
		} else if stored, err := c.attempt(ctx, t, work); err == errDrained {
			return nil, c.leaveForDrain()
		} else if err != errPaused {
			return stored, err
		}
		if err := c.sleepBeforeNextTry(t.pause); err != nil {
			return nil, err
		}
		if c.hasReturned() {
			return nil, errAbandoned
		}
	}
}

// recordedPause returns the pause after a settled failure, if the journal has one.
func recordedPause(entry *pb.JournalEntry) (time.Duration, bool) {
	if entry.GetOutcome() != entryFailed || !entry.Handled {
		return 0, false
	}
	pauseMs := rebuildError(entry.Name, entry.Error).details.PauseMs
	if pauseMs == nil {
		return 0, false
	}
	return time.Duration(*pauseMs) * time.Millisecond, true
}

// tryUnderClaim calls the step's function, and calls it again after each pause in place. It records the last error.
func (c *call) tryUnderClaim(ctx context.Context, t *tries, work func() (any, error)) (any, error) {
	e, tokens := c.e, c.e.client.config.tokens
	for {
		value, err := c.perform(work)
		if err == nil {
			return value, nil
		}
		if t.policy == nil || ctx.Err() != nil || e.stoppedBy() != nil || e.endedBy() != nil {
			return nil, c.fail(err, false)
		}
		failure := failureOf(err, tokens)
		pause, goesOn := time.Duration(failure.RetryAfterMs)*time.Millisecond, true
		if !failure.Snooze {
			t.failed++
			pause, goesOn = t.policy.pauseAfter(failure, t.failed, time.Since(t.began))
		}
		if goesOn && !failure.Snooze {
			e.client.logger.Warn("a try of a step has failed", "handler", e.Handler, "job", e.JobID, "step", c.id.name,
				"try", t.failed, "pause", pause, "error", failure.Error)
		}
		switch {
		case !goesOn:
			// Whether the error is permanent depends on the handler's later calls; see comesFromLastTry.
			c.isLastTry = true
			return nil, c.fail(err, false)
		case c.hasReturned():
			return nil, errAbandoned
		case !c.beginPause():
			if err := c.pauseInPlace(ctx, pause, err); err != nil {
				return nil, err
			}
		case failure.Snooze:
			return nil, c.end(err)
		default:
			t.pause = pause
			return nil, cmp.Or(c.complete(nil, c.stepCall(recordPausedError(err, pause, tokens), false)), errPaused)
		}
	}
}

// beginPause reports whether the execution may be suspended for the step's pause. If so, it holds back new calls.
func (c *call) beginPause() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.e.grace > 0 || c.hasOverlapped() {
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

// sleepBeforeNextTry follows a failure that is recorded with a pause, and moves the call to the next try's entry. An
// error ends the run, so that the handler cannot mistake it for the step's.
func (c *call) sleepBeforeNextTry(pause time.Duration) error {
	signal := sleepSignal + "/" + c.id.name
	sleep := &call{flow: c.flow, id: waitID([]string{signal}, 0, false)}
	sleep.id.repeat = c.id.repeat
	c.locked(func() { sleep.entry = c.journal.reach(sleep.id) })
	if !isSettled(sleep.entry) {
		if err := c.compareSend(sleep.id); err != nil {
			return err
		}
		if _, err := sleep.checkWait(c.e.ctx, c.e.sleepRequest(signal, pause)); err != nil {
			return c.end(err)
		}
	}
	c.locked(func() {
		c.id.repeat++
		c.repeats[callID{entryType: stepEntry, name: c.id.name}]++
		c.entry = c.journal.reach(c.id)
		c.failures.calls++
		if _, found := recordedPause(c.entry); !found {
			c.endPause()
		}
	})
	if isSettled(c.entry) {
		return nil
	}
	return c.compareSend(c.id)
}

// pauseInPlace blocks for the pause after a try's error. It returns nil if the next try may begin.
func (c *call) pauseInPlace(ctx context.Context, pause time.Duration, last error) error {
	e := c.e
	var draining <-chan struct{}
	// A run that starts at most once cannot move to another worker.
	if e.grace == 0 {
		draining = e.draining
	}
	select {
	case <-time.After(pause):
	case <-ctx.Done():
	case <-e.ctx.Done():
	case <-c.over:
	case <-c.returned:
	case <-draining:
	}
	switch cause := cmp.Or(e.endedBy(), e.stoppedBy()); {
	case c.hasReturned():
		return errAbandoned
	case cause != nil:
		return c.end(cause)
	case draining != nil && e.isDraining():
		return errDrained
	case ctx.Err() != nil:
		return c.fail(fmt.Errorf("%w in the pause after: %v", ctx.Err(), last), false)
	}
	return nil
}

// leaveForDrain ends the run for a step that is no longer working (J5).
func (c *call) leaveForDrain() error {
	c.locked(c.handOver)
	return c.end(errReleased)
}

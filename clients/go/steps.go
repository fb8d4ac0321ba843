package raftsched

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const jsonNull = "null"

// RunStep calls work, and remembers its result as JSON. When the handler starts again after a wait, a failure or a
// replay, RunStep returns that result instead. Work that was interrupted is called again.
//
// Work that fails or panics is tried again by the job's retry policy, and the handler gets only the last try's error, as
// a [*StepError]. An error that is [Permanent] or [NonRetryable] arrives at once. If the handler then goes on to another
// step, spawn, wait or cancel, later runs get the same error. Otherwise a replay calls work once more.
//
// Between two tries the execution sleeps, so the call returns [ErrSuspended] as [Execution.Sleep] does. It blocks during
// the pause instead beside concurrent steps, with [AtMostOnce], after the handler has created a job outside a step, and
// if the handler has given ctx a deadline. Concurrent steps do return [ErrSuspended] once all of them have pauses of 30 s
// or more ahead. No try begins after ctx has ended or the handler has returned. To limit the time of each try, derive a
// context inside work.
//
// An error with [RetryAfter] uses a try and sets the next pause. A [Snooze] sets the pause and uses no try.
//
// Each step of a handler needs its own name. Spawns and waits are refused during a step. No step begins after a stop,
// while the worker drains, or inside another step or spawn. RunStep then ends the run, as it does if the
// step's outcome cannot be stored: further calls return the same error, and the worker reports it whatever the handler
// returns.
//
// To give a step its own policy, use [RunStepWithRetry].
func RunStep[T any](ctx context.Context, e *Execution, name string, work func() (T, error)) (result T, err error) {
	return runStep(ctx, e, name, nil, work)
}

func runStep[T any](ctx context.Context, e *Execution, name string, policy *stepPolicy, work func() (T, error)) (result T, err error) {
	if err := checkEntryName(name); err != nil {
		return result, err
	}
	err = e.inFlow(callID{entryType: stepEntry, name: name}, func(c *call) error {
		defer c.awaitTurn()
		stored, err := c.step(ctx, policy, func() (any, error) {
			value, err := work()
			// Behind a pointer, a string or a []byte is JSON too.
			return &value, err
		})
		if failure, ok := err.(*StepError); ok && failure.details.Panicked {
			panic(failure)
		}
		if err != nil {
			return err
		}
		c.locked(func() { delete(c.latest, subjectOf(c.id)) })
		// A stored journal may have null for a lost result, which decode would give to a string as text.
		if _, isText := any(&result).(*string); isText && string(stored) == jsonNull {
			return nil
		}
		// The first run decodes the value too, so that it sees what later runs will see.
		if result, err = decodeStored[T](encoded{stored, asJSONBytes}, "step", name); err != nil {
			return c.end(err)
		}
		return nil
	})
	if err != nil {
		// At this error, an errgroup would cancel the other steps.
		e.ensureFlow().finishBeforeCleanup()
	}
	return result, err
}

// attempt claims the step, calls its function and stores the outcome. It returns the result as JSON.
func (c *call) attempt(ctx context.Context, t *tries, work func() (any, error)) ([]byte, error) {
	e := c.e
	release, err := c.admitStep()
	if err != nil {
		return nil, err
	}
	defer release()
	if ctx.Err() == context.Canceled && t.last == nil {
		// The handler has given the step up, perhaps for another step's error. A claim would flag that error as handled.
		return nil, ctx.Err()
	}
	claim, err := c.claim()
	if c.isUnclaimed {
		// A try that snoozes has no completion.
		defer c.sendUnsentClaim()
	}
	if err := cmp.Or(e.stoppedBy(), permanentIfRefused(err)); err != nil {
		return nil, c.end(err)
	}
	c.locked(func() { c.journal.confirm(c.id); c.hasClaimed = true })
	switch {
	case claim.Completed:
		return claim.Result, nil
	case !claim.Claimed:
		return nil, c.end(fmt.Errorf("%w %q", ErrKeyBusy, c.stepKey()))
	case t.last != nil && c.givesUp:
		// This entry tells later runs that no try follows the pause.
		c.isLastTry, c.isExhausted = true, true
		return nil, c.fail(t.last, t.last.details.Panicked)
	case t.last != nil && ctx.Err() != nil:
		return nil, c.fail(fmt.Errorf("%w in the pause after: %v", ctx.Err(), t.last), false)
	case ctx.Err() != nil:
		return nil, c.fail(ctx.Err(), false)
	}
	value, panicked, err := c.perform(claim.StepKey, work)
	if err != nil {
		return nil, c.failTry(ctx, t, err, panicked, claim.IsSpared)
	}
	stored, err := encodeResult(value, maxStepBytes)
	if step := c.stepCall(); err != nil {
		step.Error, step.ResultLost = recordError(err, errorDetails{}, e.client.config.tokens), true
		return nil, c.end(cmp.Or(c.complete([]byte(jsonNull), step), c.resultLost(err)))
	}
	return stored.bytes, c.completeLast(stored.bytes, nil)
}

// recall answers a step from its settled entry.
func (c *call) recall() ([]byte, error) {
	c.takeRememberedTurn()
	if c.entry.Outcome == entryDone {
		return c.entry.Value, nil
	}
	err := rebuildError(c.id.name, c.entry.Error)
	if c.entry.Outcome == entryResultLost {
		return nil, c.end(c.resultLost(err))
	}
	c.isLastTry, c.isExhausted = err.details.LastTry, err.details.Exhausted
	c.noteStepError(err)
	return nil, err
}

// perform calls a step's function, with the step's idempotency key.
func (c *call) perform(key string, work func() (any, error)) (value any, panicked bool, err error) {
	goroutine := goroutineID()
	c.locked(func() { c.performing[goroutine] = key })
	defer func() {
		c.locked(func() { delete(c.performing, goroutine) })
		if thrown := recover(); thrown != nil {
			panicked, err = true, panicError(thrown)
		}
	}()
	value, err = work()
	return value, false, err
}

// fail records a step's error, and returns the error for the handler.
func (c *call) fail(err error, panicked bool) error {
	e, tokens := c.e, c.e.client.config.tokens
	if e.stoppedBy() != nil || e.endedBy() != nil || e.isSnooze(err) {
		return err
	}
	record := recordError(err, errorDetails{Panicked: panicked, LastTry: c.isLastTry, Exhausted: c.isExhausted}, tokens)
	if err := c.completeLast(nil, record); err != nil {
		return err
	}
	rebuilt := rebuildError(c.id.name, record)
	c.noteStepError(rebuilt)
	return rebuilt
}

func (c *call) noteStepError(err error) {
	outcome := callOutcome{step: c.id.name, err: err, concurrent: c.isConcurrent(), remembered: isSettled(c.entry)}
	outcome.isLastTry, outcome.isExhausted = c.isLastTry, c.isExhausted
	c.locked(func() {
		c.hasFailed = true
		c.repeats[callID{entryType: stepEntry, name: c.id.name}]++
		c.latest[subjectOf(c.id)] = c.failures.add(outcome)
	})
}

// completeLast stores the outcome that the handler will get.
func (c *call) completeLast(result []byte, failure *pb.StepError) error {
	order, step := c.takeNewTurn(), c.stepCall()
	step.Error, step.Concurrent = failure, order > 0
	step.EndOrder, step.ClaimsNext = order, failure == nil && order == 0
	return c.complete(result, step)
}

// complete stores a try's outcome, even if the handler was stopped. An error ends the run.
func (c *call) complete(result []byte, step *pb.StepCall) error {
	e := c.e
	request := &pb.CompleteRequest{Namespace: e.Namespace, Key: c.stepKey(), Token: e.Token, Result: result, Step: step}
	if step.IsUnclaimed = c.isUnclaimed; c.isUnclaimed {
		c.locked(c.dropUnsentClaim)
	}
	response, err := pb.NewDedupServiceClient(e.client).Complete(context.WithoutCancel(e.ctx), request)
	if err != nil {
		return c.end(err)
	}
	c.locked(func() {
		if !c.hasOverlapped() {
			c.next = nextClaim{response.StepKeySeed, time.Now().Add(atOnce)}
		}
	})
	return nil
}

func (c *call) resultLost(why error) error {
	return Permanent(fmt.Errorf("%s has taken effect, but its result is lost; a replay with --from calls it again: %w", c.id, why))
}

func (c *call) stepKey() string { return c.e.stepKeyPrefix() + c.id.name }

func (e *Execution) stepKeyPrefix() string { return e.RunIdempotencyKey() + "/step/" }

func (c *call) stepCall() *pb.StepCall {
	return &pb.StepCall{ExecutionId: c.e.ID, Repeat: c.id.repeat, Concurrent: c.isConcurrent()}
}

// admitStep applies J5: it either ends the run, or counts a step as working until release is called.
//
// Go cannot tell which step has started a goroutine. So a draining worker admits all steps for as long as a step from
// before the drain is working.
func (f *flow) admitStep() (release func(), err error) {
	if cause := f.e.stoppedBy(); cause != nil {
		return nil, f.end(cause)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	beforeDrain := 0
	if !f.e.mayStartAgain() || !f.e.isDraining() {
		beforeDrain = 1
	} else if f.workingBeforeDrain == 0 {
		f.handOver()
	}
	if f.ended != nil {
		return nil, f.ended
	}
	f.working++
	f.workingBeforeDrain += beforeDrain
	return func() {
		f.locked(func() {
			f.workingBeforeDrain -= beforeDrain
			if f.working--; f.working == 0 && f.stopping != nil {
				f.e.stop(f.stopping)
			}
		})
		f.changed.Broadcast()
	}, nil
}

// mayStartAgain reports whether the worker may end the run in order to continue it later or on another worker.
func (e *Execution) mayStartAgain() bool { return e.grace == 0 && e.looseSend.Load() == nil }

// handOver ends the run once no step is working, since an earlier error could make the handler cancel those steps. The
// caller holds the lock.
func (f *flow) handOver() {
	f.awaitWorking()
	f.endLocked(errReleased)
}

// awaitWorking waits until no step is working, or the handler's context has ended. The caller holds the lock.
func (f *flow) awaitWorking() {
	stop := context.AfterFunc(f.e.ctx, func() { f.locked(f.changed.Broadcast) })
	defer stop()
	for f.working > 0 && f.e.ctx.Err() == nil {
		f.changed.Wait()
	}
}

// isInside reports whether one of these functions is on this goroutine's stack.
func isInside(functions ...any) bool {
	var names []string
	for _, function := range functions {
		names = append(names, runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name())
	}
	callers := make([]uintptr, 1024)
	for frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)]); ; {
		frame, more := frames.Next()
		if found := slices.Contains(names, frame.Function); found || !more {
			return found
		}
	}
}

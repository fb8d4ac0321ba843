package raftsched

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"

	pb "raftsched/raftschedv1"
)

const jsonNull = "null"

// RunStep calls work, and remembers its result as JSON. When the handler starts again after a wait, a failure or a
// replay, RunStep returns that result instead. Work that was interrupted is called again.
//
// Work that has failed is called again too, unless the handler went on to another step, spawn, wait or cancel. Later
// runs then get the error again. It is a [*StepError] in every run.
//
// Each step of a handler needs its own name. Spawns and waits are refused during a step. No step begins after a stop,
// while the worker drains, or inside another step or spawn. RunStep then ends the run, as it does if the
// step's outcome cannot be stored: further calls return the same error, and the worker reports it whatever the handler
// returns.
//
// To try a step again before the handler gets its error, use [RunStepWithRetry].
func RunStep[T any](ctx context.Context, e *Execution, name string, work func() (T, error)) (result T, err error) {
	return runStep(ctx, e, name, nil, work)
}

func runStep[T any](ctx context.Context, e *Execution, name string, policy *stepPolicy, work func() (T, error)) (result T, err error) {
	if err := checkEntryName(name); err != nil {
		return result, err
	}
	err = e.inFlow(callID{entryType: stepEntry, name: name}, func(c *call) error {
		stored, err := c.step(ctx, policy, func() (any, error) {
			value, err := work()
			// Behind a pointer, a string or a []byte is JSON too.
			return &value, err
		})
		if err != nil {
			return err
		}
		c.locked(func() { delete(c.latest, subjectOf(c.id)) })
		// A lost result is null, which decode would give to a string as text.
		if _, isText := any(&result).(*string); isText && string(stored) == jsonNull {
			return nil
		}
		// The first run decodes the value too, so that it sees what later runs will see.
		if result, err = decodeStored[T](encoded{stored, asJSONBytes}, "step", name); err != nil {
			return c.end(err)
		}
		return nil
	})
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
	if ctx.Err() == context.Canceled {
		// The handler has given the step up, perhaps for another step's error. A claim would flag that error as handled.
		return nil, ctx.Err()
	}
	// The handler's own deadline must fail the step, and not its claim.
	claim, err := pb.NewDedupServiceClient(e.client).Claim(e.ctx, &pb.ClaimRequest{
		Namespace: e.Namespace, Key: c.stepKey(), Token: e.Token, ExecutionId: e.ID, KeepWhileUnfinished: true,
		Step: c.stepCall(nil, false),
	})
	if err := cmp.Or(e.stoppedBy(), permanentIfRefused(err)); err != nil {
		return nil, c.end(err)
	}
	c.locked(func() { c.journal.confirm(c.id) })
	switch {
	case claim.Completed:
		return claim.Result, nil
	case !claim.Claimed:
		return nil, c.end(fmt.Errorf("%w %q", ErrKeyBusy, c.stepKey()))
	case ctx.Err() != nil:
		return nil, c.fail(ctx.Err(), false)
	}
	value, err := c.tryUnderClaim(ctx, t, work)
	if err != nil {
		return nil, err
	}
	stored, err := encodeResult(value, maxStepBytes)
	if err != nil {
		record := recordError(err, false, false, e.client.config.tokens)
		return nil, c.end(cmp.Or(c.complete([]byte(jsonNull), c.stepCall(record, true)), c.resultLost(err)))
	}
	return stored.bytes, c.complete(stored.bytes, c.stepCall(nil, false))
}

// recall answers a step from its settled entry.
func (c *call) recall() ([]byte, error) {
	if c.entry.Outcome == entryDone {
		return c.entry.Value, nil
	}
	err := rebuildError(c.id.name, c.entry.Error)
	if c.entry.Outcome == entryResultLost {
		return nil, c.end(c.resultLost(err))
	}
	c.isLastTry = err.details.LastTry
	c.noteStepError(err)
	if err.details.Panicked {
		panic(err)
	}
	return nil, err
}

// perform calls a step's function. It records a panic, since the handler may recover and go on.
func (c *call) perform(work func() (any, error)) (any, error) {
	defer func() {
		if value := recover(); value != nil {
			// If the panic cannot be recorded, that error ends the run.
			_ = c.fail(panicError(value), true)
			panic(value)
		}
	}()
	return work()
}

// fail records a step's error, and returns the error for the handler.
func (c *call) fail(err error, panicked bool) error {
	e, tokens := c.e, c.e.client.config.tokens
	if e.stoppedBy() != nil || e.endedBy() != nil || e.isSnooze(err) || errors.Is(err, errAbandoned) {
		return err
	}
	record := recordError(err, panicked, c.isLastTry, tokens)
	if err := c.complete(nil, c.stepCall(record, false)); err != nil {
		return err
	}
	rebuilt := rebuildError(c.id.name, record)
	c.noteStepError(rebuilt)
	return rebuilt
}

func (c *call) noteStepError(err error) {
	outcome := callOutcome{step: c.id.name, err: err, concurrent: c.isConcurrent(), remembered: isSettled(c.entry)}
	outcome.isLastTry = c.isLastTry
	c.locked(func() {
		c.repeats[callID{entryType: stepEntry, name: c.id.name}]++
		c.latest[subjectOf(c.id)] = c.failures.add(outcome)
	})
}

// complete stores a step's outcome, even if the handler was stopped. An error ends the run.
func (c *call) complete(result []byte, step *pb.StepCall) error {
	e := c.e
	request := &pb.CompleteRequest{Namespace: e.Namespace, Key: c.stepKey(), Token: e.Token, Result: result, Step: step}
	if _, err := pb.NewDedupServiceClient(e.client).Complete(context.WithoutCancel(e.ctx), request); err != nil {
		return c.end(err)
	}
	return nil
}

func (c *call) resultLost(why error) error {
	return Permanent(fmt.Errorf("%s has taken effect, and a replay continues without its result: %w", c.id, why))
}

func (c *call) stepKey() string { return c.e.stepKeyPrefix() + c.id.name }

func (e *Execution) stepKeyPrefix() string { return e.IdempotencyKey() + "/step/" }

func (c *call) stepCall(failure *pb.StepError, resultLost bool) *pb.StepCall {
	return &pb.StepCall{
		ExecutionId: c.e.ID, Repeat: c.id.repeat, Concurrent: c.isConcurrent(), Error: failure, ResultLost: resultLost,
	}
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
	// A run that starts at most once cannot move to another worker.
	if f.e.grace > 0 || !f.e.isDraining() {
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
		f.locked(func() { f.working--; f.workingBeforeDrain -= beforeDrain })
		f.changed.Broadcast()
	}, nil
}

// handOver ends the run once no step is working, since an earlier error could make the handler cancel those steps. The
// caller holds the lock.
func (f *flow) handOver() {
	stop := context.AfterFunc(f.e.ctx, func() { f.locked(f.changed.Broadcast) })
	defer stop()
	for f.working > 0 && f.e.ctx.Err() == nil {
		f.changed.Wait()
	}
	f.endLocked(errReleased)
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

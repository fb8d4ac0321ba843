package raftsched

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "raftsched/raftschedv1"
)

const maxStepName = 150

var (
	// ErrSuspended means that a wait is not over. Return it: the handler starts again from its first line when the wait
	// is over. The worker suspends the execution whatever the handler returns. Middleware should not count it as a
	// failure.
	ErrSuspended = WithClass(snooze(errors.New("the execution is suspended in a wait"), 0), "raftsched.Waiting")
	// ErrWaitTimeout means that a wait has reached its [WaitTimeout]. It is permanent if the handler returns it.
	ErrWaitTimeout = Permanent(WithClass(errors.New("the wait has timed out"), "raftsched.WaitTimeout"))
)

// flow records the spawns, steps and waits of one run of a handler. The first such call allocates it. A handler that
// starts again and makes the same calls sends the same requests, which is how the cluster recognizes its waits.
type flow struct {
	mu sync.Mutex
	// used holds the spawns and steps that are in progress or have succeeded.
	used map[call]bool
	// active counts the calls in progress. A wait overlaps with no other call, and no spawn begins during a step.
	active map[callKind]int
	// uploads counts the spawns that have begun.
	uploads uint32
	// The next wait for children covers the spawns with afterSpawn < number <= throughSpawn.
	afterSpawn, throughSpawn uint32
	// repeats counts the waits that have had an outcome.
	repeats map[waitTarget]uint32
	// suspended means that the cluster has recorded a wait. It is never reset.
	suspended bool
}

type callKind string

const spawnCall, stepCall, waitCall callKind = "spawn", "step", "wait"

type call struct {
	kind callKind
	name string
}

type waitTarget struct {
	throughSpawn uint32
	failFast     bool
	signal       string
}

func (f *flow) locked(action func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	action()
}

func (e *Execution) isSuspended() (suspended bool) {
	if f := e.flow.Load(); f != nil {
		f.locked(func() { suspended = f.suspended })
	}
	return suspended
}

// inFlow runs the body of a call, unless the run's other calls forbid it.
func (e *Execution) inFlow(c call, body func(*flow) error) error {
	if e.flow.Load() == nil {
		e.flow.CompareAndSwap(nil, &flow{used: map[call]bool{}, active: map[callKind]int{}, repeats: map[waitTarget]uint32{}})
	}
	f, succeeded := e.flow.Load(), false
	if err := f.begin(c); err != nil {
		return permanentIfRefused(err)
	}
	defer f.locked(func() {
		f.active[c.kind]--
		f.used[c] = succeeded && c.kind != waitCall
	})
	err := body(f)
	succeeded = err == nil
	return err
}

func (f *flow) begin(c call) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.suspended:
		return ErrSuspended
	case c.kind != stepCall && f.active[stepCall] > 0:
		return invalid(string(c.kind), "is not allowed during a step, because later runs skip the step")
	case f.active[waitCall] > 0 || c.kind == waitCall && f.active[spawnCall] > 0:
		return invalid("wait", "must not overlap with a spawn, a step or another wait")
	case f.used[c] && c.kind == spawnCall:
		return invalid("key", "%q is used twice; a key stands for one list of children, so give each spawn its own", c.name)
	case f.used[c]:
		return invalid("name", "%q is used twice; a name stands for one result, so give each step its own", c.name)
	}
	f.used[c] = true
	f.active[c.kind]++
	return nil
}

// permanentIfRefused makes an error permanent if the next attempt would get it too.
func permanentIfRefused(err error) error {
	var typed *Error
	if !errors.As(err, &typed) || typed.retryable() || typed.Reason == "LEASE_OVER" || typed.Reason == "NODE_TOO_OLD" {
		return err
	}
	if typed.Code == codes.InvalidArgument || typed.Code == codes.FailedPrecondition {
		return Permanent(err)
	}
	return err
}

// A WaitOption configures [Execution.Wait] or [WaitSignal].
type WaitOption func(*pb.CheckWaitRequest)

// WaitTimeout ends a wait with [ErrWaitTimeout], this long after the first run reached it.
// Later runs get the same error, so a timeout of zero cannot be used to poll.
func WaitTimeout(timeout time.Duration) WaitOption {
	return func(r *pb.CheckWaitRequest) { r.Timeout = durationpb.New(max(timeout, 0)) }
}

// FailFast ends a wait for children as soon as one has failed. The others continue; see [Children.Cancel].
func FailFast() WaitOption { return func(r *pb.CheckWaitRequest) { r.FailFast = true } }

// Wait returns nil if the children that the handler has spawned so far have ended, with or without success. Otherwise
// it returns [ErrSuspended]. A suspended execution uses no slot and no attempt.
//
// The code before a wait runs again after it, so put its side effects into [RunStep].
func (e *Execution) Wait(ctx context.Context, options ...WaitOption) error {
	_, err := e.wait(ctx, "", options)
	return err
}

// WaitSignal returns the value of a signal from [Client.Signal]. Until the signal has come, it suspends the execution
// as [Execution.Wait] does.
func WaitSignal[T any](ctx context.Context, e *Execution, name string, options ...WaitOption) (value T, err error) {
	if name == "" {
		return value, Permanent(invalid("name", "must not be empty"))
	}
	stored, err := e.wait(ctx, name, options)
	if err != nil {
		return value, err
	}
	return decodeStored[T](stored, "signal", name)
}

func (e *Execution) wait(ctx context.Context, signal string, options []WaitOption) (value encoded, err error) {
	request := &pb.CheckWaitRequest{ExecutionId: e.ID, Token: e.Token, Signal: signal}
	for _, option := range options {
		option(request)
	}
	err = e.inFlow(call{kind: waitCall}, func(f *flow) error {
		// No other call is in progress, so only the flag for the worker needs the lock.
		if signal == "" {
			request.AfterSpawn, request.ThroughSpawn = f.afterSpawn, f.throughSpawn
		}
		target := waitTarget{request.ThroughSpawn, request.FailFast, signal}
		request.Repeat = f.repeats[target]
		response, err := pb.NewChildServiceClient(e.client).CheckWait(ctx, request)
		if err != nil {
			return permanentIfRefused(err)
		}
		f.repeats[target]++
		switch response.Outcome {
		case pb.WaitOutcome_WAIT_OUTCOME_SUSPEND:
			f.locked(func() { f.suspended = true })
			return ErrSuspended
		case pb.WaitOutcome_WAIT_OUTCOME_TIMED_OUT:
			if signal != "" {
				return fmt.Errorf("%w before the signal %q came", ErrWaitTimeout, signal)
			}
			return fmt.Errorf("%w before all children ended", ErrWaitTimeout)
		}
		if response.Children.GetUnfinished() == 0 {
			f.afterSpawn = max(f.afterSpawn, request.ThroughSpawn)
		}
		value = encoded{response.Value, response.Encoding}
		return nil
	})
	return value, err
}

// RunStep calls work, and remembers its result as JSON. When the handler starts again after a wait, a failure or a
// replay, RunStep returns that result instead. As with [Dedup], work that was interrupted or has failed is called again.
//
// Each step of a handler needs its own name. Spawns and waits are refused during a step.
func RunStep[T any](ctx context.Context, e *Execution, name string, work func() (T, error)) (result T, err error) {
	if name == "" || utf8.RuneCountInString(name) > maxStepName {
		return result, Permanent(invalid("name", "must have 1 to %d characters", maxStepName))
	}
	claim := &pb.ClaimRequest{Key: e.IdempotencyKey() + "/step/" + name, KeepWhileUnfinished: true}
	err = e.inFlow(call{stepCall, name}, func(*flow) error {
		stored, err := dedup(ctx, e, claim, func() ([]byte, error) {
			value, err := work()
			if err != nil {
				return nil, err
			}
			// Behind a pointer, a string or a []byte is JSON too.
			stored, err := encodeResult(&value)
			return stored.bytes, err
		})
		if err == nil {
			// The first run decodes the value too, so that it sees what later runs will see.
			result, err = decodeStored[T](encoded{stored, asJSONBytes}, "step", name)
		}
		return err
	})
	return result, err
}

// decodeStored decodes a value that is the same for every attempt, so its error is permanent.
func decodeStored[T any](stored encoded, kind string, name any) (T, error) {
	value, err := decode[T](stored)
	if err != nil {
		err = Permanent(fmt.Errorf("the value of %s %v does not fit %T: %w", kind, name, value, err))
	}
	return value, err
}

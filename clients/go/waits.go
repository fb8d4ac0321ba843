package raftsched

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	pb "raftsched/raftschedv1"
)

var (
	// ErrSuspended means that a wait is not over. Return it: the handler starts again from its first line when the wait
	// is over. The worker suspends the execution whatever the handler returns. Middleware should not count it as a
	// failure.
	ErrSuspended = WithClass(snooze(errors.New("the execution is suspended in a wait"), 0), waitingClass)
	// ErrWaitTimeout means that a wait has reached its [WaitTimeout]. It is permanent if the handler returns it.
	ErrWaitTimeout = Permanent(WithClass(errors.New("the wait has timed out"), "raftsched.WaitTimeout"))
)

// A WaitOption configures [Execution.Wait], [WaitSignal] or [WaitAny].
type WaitOption func(*pb.CheckWaitRequest)

// WaitTimeout ends a wait with [ErrWaitTimeout], this long after the first run reached it.
// Later runs get the same error, so a timeout of zero cannot be used to poll.
func WaitTimeout(timeout time.Duration) WaitOption {
	return func(r *pb.CheckWaitRequest) { r.Timeout = durationOf(max(timeout, 0)) }
}

// FailFast ends a wait for children as soon as one has failed. The others continue; see [Children.Cancel].
func FailFast() WaitOption { return func(r *pb.CheckWaitRequest) { r.FailFast = true } }

// AllowFailures lets a wait return nil although children have failed.
func AllowFailures() WaitOption {
	// An option can only change the request. The wait reads this field, and replaces it before sending.
	return func(r *pb.CheckWaitRequest) { r.Strict = proto.Bool(false) }
}

// Wait returns [ErrSuspended] until the children that the handler has spawned so far have ended. A suspended execution
// uses no slot and no attempt. If a child has failed, the error is then a [*ChildError], unless the handler gives
// [AllowFailures].
//
// The code before a wait runs again after it, so put its side effects into [RunStep].
func (e *Execution) Wait(ctx context.Context, options ...WaitOption) error {
	_, err := e.wait(ctx, nil, options)
	return err
}

// WaitSignal returns the value of a signal from [Client.Signal]. Until the signal has come, it suspends the execution
// as [Execution.Wait] does.
func WaitSignal[T any](ctx context.Context, e *Execution, name string, options ...WaitOption) (value T, err error) {
	_, value, err = WaitAny[T](ctx, e, []string{name}, options...)
	return value, err
}

// WaitAny is like [WaitSignal], and returns the name and the value of whichever signal comes first. If the values have
// different types, let T be any.
func WaitAny[T any](ctx context.Context, e *Execution, names []string, options ...WaitOption) (name string, value T, err error) {
	if len(names) == 0 || slices.Contains(names, "") {
		return "", value, Permanent(invalid("name", "must not be empty"))
	}
	if slices.ContainsFunc(names, isSleepSignal) {
		return "", value, Permanent(invalid("name", "%s is reserved for sleeps; choose another name", sleepSignal))
	}
	entry, err := e.wait(ctx, names, options)
	if err != nil {
		return "", value, err
	}
	value, err = decodeStored[T](encoded{entry.Value, entry.Encoding}, "signal", entry.Signal)
	return entry.Signal, value, err
}

func (e *Execution) wait(ctx context.Context, signals []string, options []WaitOption) (entry *pb.JournalEntry, err error) {
	f, request := e.ensureFlow(), &pb.CheckWaitRequest{ExecutionId: e.ID, Token: e.Token}
	if len(signals) > 0 {
		request.Signal, request.OtherSignals = signals[0], signals[1:]
	} else {
		f.locked(func() { request.AfterSpawn, request.ThroughSpawn = f.afterSpawn, f.throughSpawn })
	}
	for _, option := range options {
		option(request)
	}
	allowsFailures, id := request.Strict != nil, waitID(signals, request.ThroughSpawn, request.FailFast)
	err = e.inFlow(id, func(c *call) (err error) {
		if entry = c.entry; !isSettled(entry) {
			if entry, err = c.checkWait(ctx, request); err != nil {
				return err
			}
		}
		f.locked(func() {
			f.repeats[id]++
			delete(f.latest, subjectOf(id))
			if entry.Outcome == entryTimedOut {
				err = waitTimeout(signals)
				f.latest[subjectOf(id)] = f.failures.add(callOutcome{err: err, remembered: entry.Handled})
			} else if entry.Children.GetUnfinished() == 0 {
				f.afterSpawn = max(f.afterSpawn, request.ThroughSpawn)
			}
		})
		if entry.Outcome == entryFailed && !allowsFailures {
			err = f.waitFailure(ctx, entry.FailedSpawns)
			f.locked(func() { f.latest[subjectOf(id)] = callOutcome{remembered: entry.Handled, calls: f.failures.calls} })
		}
		return err
	})
	return entry, err
}

// checkWait asks the cluster for a wait's outcome. It ends the run if the wait is not over.
func (c *call) checkWait(ctx context.Context, request *pb.CheckWaitRequest) (*pb.JournalEntry, error) {
	if task := c.e.looseSend.Load(); task != nil {
		return nil, c.end(looseSendError(*task))
	}
	request.Repeat, request.Strict = c.id.repeat, proto.Bool(true)
	response, err := pb.NewChildServiceClient(c.e.client).CheckWait(ctx, request)
	switch {
	case err != nil:
		return nil, c.clusterError(err)
	case response.Outcome == pb.WaitOutcome_WAIT_OUTCOME_SUSPEND:
		deadline, isBounded := c.e.ownDeadline(ctx)
		if isBounded && (request.Timeout == nil || request.Timeout.AsDuration() > time.Until(deadline)) {
			return nil, c.end(Permanent(invalid("ctx", "has a deadline, which cannot end a wait or a sleep because the handler "+
				"does not run meanwhile; pass the handler's own context, and limit a wait with WaitTimeout")))
		}
		return nil, c.end(ErrSuspended)
	}
	c.locked(func() { c.journal.confirm(idOf(response.Entry)) })
	c.hasProgressed.Store(true)
	return response.Entry, nil
}

// ownDeadline returns the deadline that the handler's function has added to a context, if it has. Each run would set
// that deadline anew.
func (e *Execution) ownDeadline(ctx context.Context) (time.Time, bool) {
	deadline, isBounded := ctx.Deadline()
	if !isBounded || e.given == nil {
		return deadline, false
	}
	inherited, isInherited := e.given.Deadline()
	return deadline, !isInherited || deadline.Before(inherited)
}

func waitTimeout(signals []string) error {
	switch len(signals) {
	case 0:
		return fmt.Errorf("%w before all children ended", ErrWaitTimeout)
	case 1:
		return fmt.Errorf("%w before the signal %q came", ErrWaitTimeout, signals[0])
	}
	return fmt.Errorf("%w before any of the signals %q came", ErrWaitTimeout, signals)
}

// waitFailure returns the error of a wait whose outcome is FAILED.
func (f *flow) waitFailure(ctx context.Context, spawns []uint32) error {
	for _, spawn := range spawns {
		if err := f.firstFailure(ctx, spawn); err != nil {
			return err
		}
	}
	// The wait's outcome stands, so that every run takes the same branch.
	return f.childFailure(0, &pb.Child{Error: "the child has been replayed since the wait"})
}

package raftsched

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	pb "raftsched/raftschedv1"
)

// The cluster waits ten minutes for a stopped handler, and then starts the cleanups anyway.
const longestFinish = 570 * time.Second

// nextRound stands for the call of ContinueAsNew, which is a wait without an entry.
var nextRound = callID{entryType: waitEntry, name: "the next round"}

// OnCancel names a job that starts as a child if the execution is cancelled, once the handler and the other children
// have stopped. Another job under the same name replaces it, and the zero JobSpec withdraws it.
//
// Name a cleanup before the step that it undoes, since a cancel may come during that step:
//
//	err := e.OnCancel(ctx, "refund", Refund.Spec(order))
//
// From then on, a cancel ends the handler's context only after the steps in progress, or after 570 s. Those
// learn of it from [Execution.Cancelled].
//
// Like a wait, the call must not overlap with another. It is sent even if ctx has ended. Any error ends the run, so that
// no step follows without its cleanup.
func (e *Execution) OnCancel(ctx context.Context, name string, cleanup JobSpec) (err error) {
	f, id := e.ensureFlow(), callID{entryType: cleanupEntry, name: name}
	request := &pb.SetCleanupRequest{ExecutionId: e.ID, Token: e.Token, Name: name}
	if err := checkEntryName(name); err != nil {
		return f.end(err)
	}
	if cleanup.Handler != "" || cleanup.Payload != nil || cleanup.Options != nil {
		if request.Cleanup, err = childJob(cleanup); err != nil {
			return f.end(Permanent(fmt.Errorf("%s: %w", id, err)))
		}
		e.hasCleanup.Store(true)
	}
	err = e.inFlow(id, func(c *call) error {
		if !isSettled(c.entry) {
			request.Repeat = c.id.repeat
			if _, err := pb.NewChildServiceClient(e.client).SetCleanup(context.WithoutCancel(ctx), request); err != nil {
				return c.endAfter(err)
			}
		}
		c.locked(func() { c.journal.confirm(c.id); c.repeats[id]++ })
		return nil
	})
	if err != nil {
		return f.end(err)
	}
	return nil
}

// stopAfterTries ends the handler's context. If a cleanup will follow, it does so only after the tries in progress, since
// a try that is cut off may take effect after its cleanup (J21).
func (e *Execution) stopAfterTries(cause error) {
	f := e.flow.Load()
	if f == nil || !e.hasCleanup.Load() || cause != ErrCancelled && cause != ErrReplaced {
		e.stop(cause)
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.working == 0 {
		e.stop(cause)
	} else if f.stopping == nil && e.ctx.Err() == nil {
		f.stopping = cause
		e.Cancelled()
		e.notify()
		limit := time.AfterFunc(longestFinish, func() { e.stop(cause) })
		context.AfterFunc(e.ctx, func() { limit.Stop() })
	}
}

// heldStop returns the cause for which stopAfterTries has let tries finish, or nil.
func (e *Execution) heldStop() (cause error) {
	if f := e.flow.Load(); f != nil {
		f.locked(func() { cause = f.stopping })
	}
	return cause
}

// finishBeforeCleanup waits for the tries in progress, if the run is cancelled and has a cleanup. The cluster's refusal
// of a call may be the first sign of the cancel.
func (f *flow) finishBeforeCleanup() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.working == 0 || !f.e.hasCleanup.Load() || isInside((*call).perform) {
		return
	}
	var refusal *Error
	if f.stopping != nil || errors.As(f.ended, &refusal) && refusal.Code == codes.FailedPrecondition {
		f.awaitWorking()
	}
}

// ContinueAsNew ends the flow's current round. The handler starts again with the payload of next, which must be a job
// of the same handler, and with an empty journal. The job, its settings and its cleanups stay, and so do the signals
// that no wait has returned.
//
//	return "", e.ContinueAsNew(ctx, Follow.Spec(cursor))
//
// It always ends the run, and returns [ErrSuspended] if it succeeds. It fails permanently while a child is unfinished,
// or has a failure that no wait has reported. Like a wait, the call must not overlap with another.
func (e *Execution) ContinueAsNew(ctx context.Context, next JobSpec) error {
	f := e.ensureFlow()
	if next.Handler != e.Handler {
		return f.end(Permanent(invalid("next", "is a job of %q; a flow continues with its own task, %q", next.Handler, e.Handler)))
	}
	if text, isText := next.Payload.(string); isText && encodingOf(e.ContentType) == asJSON {
		// The job keeps its content type. Behind a pointer, a string is JSON too.
		next.Payload = &text
	}
	payload, err := encodePayload(next.Payload)
	if err != nil {
		return f.end(Permanent(err))
	}
	return f.end(e.inFlow(nextRound, func(*call) error {
		if err := f.compareReturn(); err != nil {
			return err
		}
		request := &pb.ContinueAsNewRequest{ExecutionId: e.ID, Token: e.Token, Payload: payload.bytes}
		if _, err := pb.NewChildServiceClient(e.client).ContinueAsNew(ctx, request); err != nil {
			return f.endAfter(err)
		}
		return f.end(ErrSuspended)
	}))
}

// endAfter ends the run for the error of a call to the cluster.
func (f *flow) endAfter(err error) error {
	if hasFullDisks(err) {
		return f.end(snooze(err, fullDisksSnooze))
	}
	return f.end(permanentIfRefused(err))
}

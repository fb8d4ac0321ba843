package raftsched

import (
	"context"
	"fmt"

	pb "raftsched/raftschedv1"
)

// checkLooseSend applies J17 to any request of a client. A loose send creates a job from a handler, outside steps and
// without a request id of the caller's, so every run of the handler would create that job again. Only the context
// tells that a handler makes the call.
func checkLooseSend(ctx context.Context, request any) error {
	switch request.(type) {
	case *pb.CreateJobRequest, *pb.BatchCreateJobsRequest, *pb.CreateWorkflowRequest, *pb.BulkCreateJobsRequest:
	default:
		return nil
	}
	e, _ := ctx.Value(runningKey{}).(*Execution)
	if e == nil || e.deduplicating.Load() > 0 || e.isInMiddleware.Load() {
		return nil
	}
	job := jobWithoutRequestID(request)
	if job == nil {
		return e.refuseIfSuspended()
	}
	task := job.Handler
	if e.hasEntries || e.flow.Load() != nil {
		f := e.ensureFlow()
		if f.hasReturned() || f.mayBeInCall() {
			return nil
		}
		// A handler that ignores ErrSuspended must not send either.
		if err := f.read(); err != nil {
			return err
		}
		var isRepeat bool
		f.locked(func() { isRepeat = f.journal.hasEntriesAhead(false) })
		if isRepeat {
			return f.end(looseSendError(task))
		}
	}
	e.looseSend.CompareAndSwap(nil, &task)
	return nil
}

// refuseIfSuspended precedes a send or a Dedup, lest a handler act on a suspension that it takes for a step's error.
func (e *Execution) refuseIfSuspended() error {
	ended := e.endedBy()
	if ended == nil || !e.isSnooze(ended) || e.deduplicating.Load() > 0 || e.isInMiddleware.Load() {
		return nil
	}
	if f := e.flow.Load(); f.hasReturned() || f.mayBeInCall() {
		return nil
	}
	return ended
}

// jobWithoutRequestID returns the first job that a request creates without a request id, or nil.
func jobWithoutRequestID(request any) *pb.Job {
	switch request := request.(type) {
	case *pb.CreateJobRequest:
		if request != nil && request.RequestId == nil {
			return request.Job
		}
	case *pb.BatchCreateJobsRequest:
		if len(request.GetJobs()) > 0 && request.RequestId == nil {
			return request.Jobs[0]
		}
	case *pb.CreateWorkflowRequest:
		if len(request.GetNodes()) > 0 && request.RequestId == nil {
			return request.Nodes[0].GetJob()
		}
	case *pb.BulkCreateJobsRequest:
		for _, create := range request.GetRequests() {
			if job := jobWithoutRequestID(create); job != nil {
				return job
			}
		}
	}
	return nil
}

// mayBeInCall reports whether this goroutine may work for a step's function or a spawn's sequence.
func (f *flow) mayBeInCall() bool {
	var isBusy bool
	f.locked(func() { isBusy = len(f.performing)+f.active[spawnEntry] > 0 })
	return isBusy && (isInside((*call).perform, (*call).upload) || !isInside(handler.recovering))
}

// afterLooseSend makes an error permanent if a retry would repeat a loose send.
func (f *flow) afterLooseSend(err error) error {
	var hasCalls bool
	f.locked(func() { hasCalls = f.failures.calls > 0 })
	if task := f.e.looseSend.Load(); task != nil && hasCalls {
		return f.finalError(err, fmt.Sprintf("the handler sends the task %q outside a step, which a retry would repeat", *task))
	}
	return err
}

func looseSendError(task string) error {
	return Permanent(fmt.Errorf("the handler sends the task %q outside a step, and would send it again after each wait, "+
		"retry or restart: send it inside a step, with RunStep, or give it a RequestID", task))
}

package raftsched

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	pb "raftsched/raftschedv1"
)

const (
	maxPageJobs = 1000
	// This leaves room for framing within 1 MiB.
	maxPageBytes = 1_000_000
	// A parent that finds the disks nearly full tries again after this time.
	fullDisksSnooze = 30 * time.Second
)

// ErrChildUnfinished means that a child's result was read before the child had ended. It is permanent if the handler
// returns it.
var ErrChildUnfinished = Permanent(errors.New("a child is unfinished: call Wait before reading the results"))

// A ChildError is the error of [Children.Results] at a child that has ended without success. Get it with [errors.As].
type ChildError struct{ Child *pb.Child }

func (e *ChildError) Error() string {
	return fmt.Sprintf("child job %d (%s) has failed: %s", e.Child.JobId, e.Child.Handler, e.Child.Error)
}

// Children are the jobs of one spawn, whose results have the type Out.
type Children[Out any] struct {
	parent       *Execution
	spawn, count uint32
}

// Spawn starts jobs as children of the execution: all of them, or none if the sequence yields an error. It holds only
// one page of jobs in memory. For the jobs of one task, [Task.Spawn] is shorter.
//
// The first spawn for a key wins: later runs of the handler get the same children, and do not read the sequence. So
// each spawn of a handler needs its own key, which may be empty.
func Spawn[Out any](ctx context.Context, e *Execution, key string, jobs iter.Seq2[JobSpec, error]) (children *Children[Out], err error) {
	err = e.inFlow(call{spawnCall, key}, func(f *flow) error {
		page := &pb.SpawnChildrenRequest{ExecutionId: e.ID, Token: e.Token, Key: key}
		f.locked(func() { f.uploads++; page.Upload = f.uploads })
		response, err := upload(ctx, e.client, page, jobs)
		if err == nil {
			f.locked(func() { f.throughSpawn = max(f.throughSpawn, response.Spawn) })
			children = &Children[Out]{e, response.Spawn, response.Count}
		}
		return err
	})
	return children, err
}

// upload sends pages until the spawn exists. The first page is empty, and asks whether it exists already.
func upload(ctx context.Context, client *Client, page *pb.SpawnChildrenRequest, jobs iter.Seq2[JobSpec, error]) (*pb.SpawnChildrenResponse, error) {
	pageBytes := 0
	send := func() (*pb.SpawnChildrenResponse, error) {
		response, err := pb.NewChildServiceClient(client).SpawnChildren(ctx, page)
		page.Offset, page.Jobs, pageBytes = page.Offset+uint32(len(page.Jobs)), nil, 0
		var typed *Error
		if errors.As(err, &typed) && typed.Reason == "DISKS_NEARLY_FULL" {
			return nil, snooze(err, fullDisksSnooze)
		}
		return response, permanentIfRefused(err)
	}
	if response, err := send(); err != nil || response.Spawn != 0 {
		return response, err
	}
	for spec, err := range jobs {
		if err != nil {
			return nil, err
		}
		job, err := childJob(spec)
		if err != nil {
			return nil, Permanent(fmt.Errorf("jobs[%d]: %w", int(page.Offset)+len(page.Jobs), err))
		}
		size := proto.Size(job)
		if len(page.Jobs) == maxPageJobs || len(page.Jobs) > 0 && pageBytes+size > maxPageBytes {
			if response, err := send(); err != nil || response.Spawn != 0 {
				return response, err
			}
		}
		page.Jobs, pageBytes = append(page.Jobs, job), pageBytes+size
	}
	page.Last = true
	return send()
}

func childJob(spec JobSpec) (*pb.Job, error) {
	request, err := createRequest(spec.Handler, spec.Payload, spec.Options)
	if err != nil {
		return nil, err
	}
	if request.RequestId != nil {
		return nil, invalid("RequestID", "does not apply to a child: the key makes a spawn idempotent")
	}
	// The sequence may reuse its buffer, as a bufio.Scanner does.
	request.Job.Payload = slices.Clone(request.Job.Payload)
	return request.Job, nil
}

// Len returns the number of children.
func (c *Children[Out]) Len() int { return int(c.count) }

// Results yields the results in the order of spawning, and fetches further pages as needed. An error ends the sequence.
// It is a [*ChildError] at a failed child, and [ErrChildUnfinished] at an unfinished one. Both are permanent.
func (c *Children[Out]) Results(ctx context.Context) iter.Seq2[Out, error] {
	return func(yield func(Out, error) bool) {
		var none Out
		listed := 0
		for child, err := range c.list(ctx, false) {
			result := none
			if err == nil {
				result, err = childResult[Out](child)
			}
			if !yield(result, err) || err != nil {
				return
			}
			listed++
		}
		// The jobs of a large spawn are counted before they are listed.
		if listed < c.Len() {
			yield(none, ErrChildUnfinished)
		}
	}
}

func childResult[Out any](child *pb.Child) (none Out, _ error) {
	switch child.State {
	case pb.JobState_JOB_STATE_SUCCEEDED:
		return decodeStored[Out](encoded{child.Result, child.Encoding}, "child job", child.JobId)
	case pb.JobState_JOB_STATE_DEAD_LETTER, pb.JobState_JOB_STATE_CANCELLED:
		return none, Permanent(WithClass(&ChildError{child}, "raftsched.ChildFailed"))
	}
	return none, ErrChildUnfinished
}

// Failed yields the children that have ended without success, with their positions and errors. An error of the call
// itself ends the sequence.
func (c *Children[Out]) Failed(ctx context.Context) iter.Seq2[*pb.Child, error] {
	return c.list(ctx, true)
}

// Cancel cancels the unfinished children, with their descendants. These children can then no longer fail the parent.
func (c *Children[Out]) Cancel(ctx context.Context) error {
	if c.parent.isSuspended() {
		// A deferred Cancel also runs when the handler leaves for a wait.
		return ErrSuspended
	}
	request := &pb.CancelChildrenRequest{ExecutionId: c.parent.ID, Token: c.parent.Token, Spawn: c.spawn}
	_, err := pb.NewChildServiceClient(c.parent.client).CancelChildren(ctx, request)
	return permanentIfRefused(err)
}

func (c *Children[Out]) list(ctx context.Context, failedOnly bool) iter.Seq2[*pb.Child, error] {
	return paged(func(token string) ([]*pb.Child, string, error) {
		page, err := pb.NewChildServiceClient(c.parent.client).ListChildren(ctx, &pb.ListChildrenRequest{
			ExecutionId: c.parent.ID, Spawn: c.spawn, FailedOnly: failedOnly, WithResults: !failedOnly,
			PageSize: maxPageJobs, PageToken: token,
		})
		return page.GetChildren(), page.GetNextPageToken(), err
	})
}

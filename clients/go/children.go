package raftsched

import (
	"cmp"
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

// A ChildError is the error of [Children.Results], and of [Execution.Wait], for a child that has
// ended without success. Get it with [errors.As].
type ChildError struct{ Child *pb.Child }

func (e *ChildError) Error() string {
	return fmt.Sprintf("child job %d (%s) has failed: %s", e.Child.JobId, e.Child.Handler, e.Child.Error)
}

// Children are the jobs of one spawn, whose results have the type Out.
type Children[Out any] struct {
	parent *flow
	key    string
	// entry has the spawn's number and size, and perhaps all its results.
	entry *pb.JournalEntry
}

// Spawn starts jobs as children of the execution: all of them, or none if the sequence yields an error. That error
// ends the run, even if the handler ignores it.
//
// Spawn holds only one page of jobs in memory. For the jobs of one task, [Task.Spawn] is shorter.
//
// The first spawn for a key wins: later runs of the handler get the same children, and do not read the sequence. So
// each spawn of a handler needs its own key, which may be empty.
func Spawn[Out any](ctx context.Context, e *Execution, key string, jobs iter.Seq2[JobSpec, error]) (children *Children[Out], err error) {
	err = e.inFlow(callID{entryType: spawnEntry, name: key}, func(c *call) error {
		entry := c.entry
		if !isSettled(entry) {
			response, err := c.upload(ctx, jobs)
			if err != nil {
				return err
			}
			entry = &pb.JournalEntry{Spawn: response.Spawn, Children: &pb.ChildCounts{Total: response.Count}}
		}
		c.locked(func() {
			c.journal.confirm(c.id)
			c.throughSpawn = max(c.throughSpawn, entry.Spawn)
		})
		children = &Children[Out]{c.flow, key, entry}
		return nil
	})
	return children, err
}

// upload sends pages until the spawn exists. The first page is empty, and asks whether it exists already.
func (c *call) upload(ctx context.Context, jobs iter.Seq2[JobSpec, error]) (*pb.SpawnChildrenResponse, error) {
	page := &pb.SpawnChildrenRequest{ExecutionId: c.e.ID, Token: c.e.Token, Key: c.id.name, Upload: c.number}
	pageBytes := 0
	send := func() (*pb.SpawnChildrenResponse, error) {
		// A step inside the sequence may have ended the run, and the list may then be incomplete.
		if err := c.e.endedBy(); err != nil {
			return nil, err
		}
		page.Concurrent = c.isConcurrent()
		response, err := pb.NewChildServiceClient(c.e.client).SpawnChildren(ctx, page)
		page.Offset, page.Jobs, pageBytes = page.Offset+uint32(len(page.Jobs)), nil, 0
		if hasFullDisks(err) {
			return nil, snooze(err, fullDisksSnooze)
		}
		return response, c.clusterError(err)
	}
	if response, err := send(); err != nil || response.Spawn != 0 {
		return response, err
	}
	for spec, err := range jobs {
		if errors.As(err, new(*ChildError)) || errors.Is(err, ErrChildUnfinished) {
			return nil, err
		} else if err != nil {
			// The journal has no record of this error, so a later run could not take the same path after it.
			return nil, c.end(c.afterLooseSend(err))
		}
		job, err := childJob(spec)
		if err != nil {
			return nil, c.end(Permanent(fmt.Errorf("jobs[%d]: %w", int(page.Offset)+len(page.Jobs), err)))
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

func hasFullDisks(err error) bool {
	var typed *Error
	return errors.As(err, &typed) && typed.Reason == "DISKS_NEARLY_FULL"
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
func (c *Children[Out]) Len() int { return int(c.entry.Children.GetTotal()) }

// Results yields the results in the order of spawning, and fetches further pages as needed. An error ends the sequence.
// It is a [*ChildError] at a failed child. At an unfinished child, it is the ChildError of a later child if one has
// failed, and otherwise [ErrChildUnfinished]. Both are permanent.
func (c *Children[Out]) Results(ctx context.Context) iter.Seq2[Out, error] {
	return func(yield func(Out, error) bool) {
		var none Out
		listed := 0
		for child, err := range c.list(ctx, false) {
			result := none
			if err == nil {
				result, err = c.result(ctx, child)
			}
			if !yield(result, err) || err != nil {
				return
			}
			listed++
		}
		// The jobs of a large spawn are counted before they are listed.
		if listed < c.Len() {
			yield(none, c.withoutResult(ctx))
		}
	}
}

func (c *Children[Out]) result(ctx context.Context, child *pb.Child) (none Out, _ error) {
	switch child.State {
	case pb.JobState_JOB_STATE_SUCCEEDED:
		return decodeStored[Out](encoded{slices.Clone(child.Result), child.Encoding}, "child job", child.JobId)
	case pb.JobState_JOB_STATE_DEAD_LETTER:
		return none, c.parent.childFailure(c.entry.Spawn, child)
	}
	return none, c.withoutResult(ctx)
}

// withoutResult returns the error at a cancelled or unfinished child.
func (c *Children[Out]) withoutResult(ctx context.Context) error {
	return cmp.Or(c.parent.firstFailure(ctx, c.entry.Spawn), ErrChildUnfinished)
}

// firstFailure returns the error for a spawn's first failed child, or nil if it has none. It prefers a dead letter,
// so that later runs do not name a child which the handler has cancelled because of this error.
func (f *flow) firstFailure(ctx context.Context, spawn uint32) error {
	var cancelled *pb.Child
	for child, err := range f.listChildren(ctx, spawn, true) {
		if err != nil {
			return err
		}
		if child.State == pb.JobState_JOB_STATE_DEAD_LETTER {
			return f.childFailure(spawn, child)
		}
		cancelled = cmp.Or(cancelled, child)
	}
	if cancelled == nil {
		return nil
	}
	return f.childFailure(spawn, cancelled)
}

func (f *flow) childFailure(spawn uint32, child *pb.Child) error {
	err := &ChildError{child}
	f.locked(func() { f.failures.add(callOutcome{spawn: spawn, err: err}) })
	return Permanent(WithClass(err, "raftsched.ChildFailed"))
}

// Failed yields the children that have ended without success, with their positions and errors. An error of the call
// itself ends the sequence.
func (c *Children[Out]) Failed(ctx context.Context) iter.Seq2[*pb.Child, error] {
	return c.list(ctx, true)
}

// Cancel cancels the unfinished children, with their descendants. These children can then no longer fail the parent.
func (c *Children[Out]) Cancel(ctx context.Context) error {
	e, spawn := c.parent.e, c.entry.Spawn
	// A deferred Cancel also runs when the handler leaves for a wait, or after its context has ended.
	if err := cmp.Or(e.endedBy(), ctx.Err()); err != nil {
		return err
	}
	return e.inFlow(callID{entryType: cancelEntry, name: c.key}, func(cancel *call) error {
		if !isSettled(cancel.entry) {
			request := &pb.CancelChildrenRequest{ExecutionId: e.ID, Token: e.Token, Spawn: spawn}
			if _, err := pb.NewChildServiceClient(e.client).CancelChildren(ctx, request); err != nil {
				return cancel.clusterError(err)
			}
		}
		cancel.locked(func() { cancel.journal.confirm(cancel.id) })
		return nil
	})
}

func (c *Children[Out]) list(ctx context.Context, failedOnly bool) iter.Seq2[*pb.Child, error] {
	return func(yield func(*pb.Child, error) bool) {
		if len(c.entry.Results) < c.Len() {
			c.parent.listChildren(ctx, c.entry.Spawn, failedOnly)(yield)
			return
		}
		// The journal has results only if all children have succeeded.
		for _, child := range c.entry.Results {
			if failedOnly || !yield(child, nil) {
				return
			}
		}
	}
}

func (f *flow) listChildren(ctx context.Context, spawn uint32, failedOnly bool) iter.Seq2[*pb.Child, error] {
	return paged(func(token string) ([]*pb.Child, string, error) {
		f.forgetNextClaim()
		page, err := pb.NewChildServiceClient(f.e.client).ListChildren(ctx, &pb.ListChildrenRequest{
			ExecutionId: f.e.ID, Spawn: spawn, FailedOnly: failedOnly, WithResults: !failedOnly,
			PageSize: maxPageJobs, PageToken: token,
		})
		// A read that the handler itself has cancelled does not end the run.
		if ctx.Err() != context.Canceled {
			err = f.clusterError(err)
		}
		return page.GetChildren(), page.GetNextPageToken(), err
	})
}

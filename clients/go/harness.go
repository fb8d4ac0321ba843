package raftsched

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	pb "raftsched/raftschedv1"
)

const (
	defaultMaxAttempts = 3
	defaultGrace       = time.Hour
)

// A Harness runs a worker's handlers in a test, without a cluster. Each call of [Task.Test] is one attempt, with the
// real encoding, middleware and error hook. After an error, the next call is the next attempt of the same execution,
// whatever the retry policy says. After a success or a permanent error, it begins a new execution. Each execution has a
// journal for its steps, sleeps, cleanups and patches. To test a deployment, replace Worker between two attempts.
//
// A sleep, or a step's pause between two tries, ends the call with [ErrSuspended]. The next call continues after it at
// once, and the journal's times move back as if it had passed. After [Execution.ContinueAsNew], the next call begins
// the new round, and the round's payload replaces that call's own.
//
// Dedup keys last as long as the harness. [Execution.Client] records the jobs that a handler creates without checking
// or running them, and refuses other calls. Attempts must not overlap, but the methods may be called during one.
type Harness struct {
	// Worker has the handlers. It need not run.
	Worker *Worker
	// Upstreams holds the values for [UpstreamResult], by the names of the steps.
	Upstreams map[string]any
	// LastProgress is the progress that the first attempt of an execution finds.
	LastProgress json.RawMessage

	mu sync.Mutex
	// latest is the latest attempt, and failure is its outcome: nil for a success.
	latest  *Execution
	failure *pb.Failure
	// draining belongs to the running attempt, or else to the next one.
	draining chan struct{}
	// results holds the encoded Upstreams. An upstream's execution id is its index plus 1.
	results   []encoded
	completed map[dedupKey][]byte
	created   []*pb.Job
	journal   harnessJournal
}

type dedupKey struct{ namespace, name string }

// Test runs one attempt of the task in the harness, and returns its result or its error. To test a stop, cancel ctx
// with a cause such as [ErrShutdown]; Test still returns what the handler returns.
func (t Task[In, Out]) Test(ctx context.Context, h *Harness, payload In) (output Out, err error) {
	request, err := createRequest(t.name, payload, t.options)
	if err != nil {
		return output, err
	}
	result, err := h.run(ctx, request.Job)
	if err != nil {
		return output, err
	}
	return decode[Out](result)
}

// Drain closes [Execution.Draining] for the running attempt, or else for the next one.
func (h *Harness) Drain() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.draining = cmp.Or(h.draining, make(chan struct{}))
	select {
	case <-h.draining:
	default:
		close(h.draining)
	}
}

// Progress returns the last report of the latest attempt, or nil.
func (h *Harness) Progress() *pb.ProgressReport {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.latest == nil {
		return nil
	}
	return h.latest.progress.Load()
}

// Output returns what the latest attempt has written to [Execution.Output] so far, whatever its outcome. As in a
// worker, secrets are masked, and the middle of a long output is omitted.
func (h *Harness) Output() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.latest == nil || h.latest.writtenOutput() == nil {
		return ""
	}
	note := h.latest.writtenOutput().note(pb.OutputKind_OUTPUT_KIND_FINAL)
	if note.OmittedBytes == 0 {
		return note.Output
	}
	return fmt.Sprintf("%s\n[%d bytes omitted]\n%s", note.OutputHead, note.OmittedBytes, note.Output)
}

// Failure describes the latest attempt's error as a cluster would see it: its class, its delay, and whether it is
// permanent or a snooze. It is nil after a success.
func (h *Harness) Failure() *pb.Failure {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.failure
}

// Created returns the jobs that the handlers have created, in order.
func (h *Harness) Created() []*pb.Job {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.created)
}

// Cleanups returns the jobs that a cancel of the latest execution would start, by their names in [Execution.OnCancel].
func (h *Harness) Cleanups() map[string]*pb.Job {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.journal.cleanups)
}

// Journal returns the steps, sleeps, cleanups and patches of the latest execution's round, with their outcomes.
func (h *Harness) Journal() []*pb.JournalEntry {
	h.mu.Lock()
	defer h.mu.Unlock()
	return proto.CloneOf(&pb.GetJournalResponse{Entries: h.journal.entries}).Entries
}

func (h *Harness) run(ctx context.Context, job *pb.Job) (encoded, error) {
	worker, err := h.Worker.complete()
	if err != nil {
		return encoded{}, err
	}
	function := worker.handlers[job.Handler]
	if function == nil {
		return encoded{}, invalid("Worker", "has no handler %q: call Handle first", job.Handler)
	}
	e, err := h.nextAttempt(job, worker.Logger)
	if err != nil {
		return encoded{}, err
	}
	attemptCtx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	e.stop = stop
	if timeout := job.RunTimeout.AsDuration(); timeout > 0 {
		var cancel context.CancelFunc
		attemptCtx, cancel = context.WithTimeoutCause(attemptCtx, timeout, ErrRunTimeout)
		defer cancel()
	}
	result, err := function(attemptCtx, e, slices.Clone(h.journal.payload))
	if context.Cause(attemptCtx) == ErrRunTimeout {
		err = ErrRunTimeout
	}
	var failure *pb.Failure
	if err != nil {
		failure = failureOf(err, &tokenSource{})
		if !failure.Snooze && worker.OnError != nil && ctx.Err() == nil {
			worker.callOnError(ctx, e, err)
		}
	}
	if context.Cause(attemptCtx) == ErrShutdown && !failure.GetSnooze() {
		failure = failureOf(errReleased, &tokenSource{})
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.failure, h.draining = failure, nil
	return result, err
}

func (h *Harness) nextAttempt(job *pb.Job, logger *slog.Logger) (*Execution, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.draining = cmp.Or(h.draining, make(chan struct{}))
	last := cmp.Or(h.latest, &Execution{})
	attempts := cmp.Or(withDefault(job.Retry).MaxAttempts, defaultMaxAttempts)
	if job.AtMostOnce {
		attempts = cmp.Or(job.Retry.GetMaxAttempts(), 1)
	}
	e := &Execution{
		ID:           last.ID + 1,
		JobID:        last.JobID + 1,
		ScheduledFor: time.Now().UTC().Truncate(time.Millisecond),
		Attempt:      1,
		MaxAttempts:  int(attempts),
		Token:        last.Token + 1,
		Handler:      job.Handler,
		Namespace:    cmp.Or(job.Namespace, "default"),
		Queue:        cmp.Or(job.Queue, "default"),
		Tenant:       job.Tenant,
		ContentType:  cmp.Or(job.ContentType, "application/octet-stream"),
		LastProgress: h.LastProgress,
		client:       &Client{harness: h, logger: logger, config: Config{tokens: &tokenSource{}}},
		draining:     h.draining,
		retry:        proto.CloneOf(withDefault(job.Retry)),
	}
	e.retry.MaxAttempts = attempts
	if job.AtMostOnce {
		e.grace = cmp.Or(job.AtMostOnceGrace.AsDuration(), defaultGrace)
	}
	journal := harnessJournal{harnessRound: harnessRound{payload: job.Payload}, cleanups: map[string]*pb.Job{}}
	if h.failure != nil && !h.failure.Permanent && last.Handler == e.Handler {
		e.ID, e.JobID, e.ScheduledFor = last.ID, last.JobID, last.ScheduledFor
		e.Attempt, e.LastProgress = last.Attempt, last.LastProgress
		journal = h.journal.forNextAttempt(job.Payload)
		if h.journal.resetsAttempts {
			e.Attempt = 1
		}
		if !h.failure.Snooze || job.AtMostOnce {
			e.Attempt++
		}
		if progress := last.progress.Load(); progress != nil {
			e.LastProgress = progress.Value
		}
	}
	h.results = nil
	for _, step := range slices.Sorted(maps.Keys(h.Upstreams)) {
		result, err := encodeResult(h.Upstreams[step], maxResultBytes)
		if err != nil {
			return nil, invalid("Upstreams", "%q: %v", step, err)
		}
		h.results = append(h.results, result)
		e.Upstreams = append(e.Upstreams, &pb.UpstreamExecution{
			Node: step, ExecutionId: uint64(len(h.results)), State: pb.UpstreamState_UPSTREAM_STATE_SUCCEEDED,
		})
	}
	e.hasEntries, e.round = len(journal.entries) > 0, uint64(journal.number)
	h.latest, h.journal = e, journal
	return e, nil
}

// respond stands in for a node.
func (h *Harness) respond(method string, request, response any) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	var reply proto.Message
	switch request := proto.Clone(request.(proto.Message)).(type) {
	case *pb.GetJournalRequest:
		if request.ExecutionId != h.latest.ID {
			return needsCluster(method)
		}
		reply = &pb.GetJournalResponse{Entries: h.journal.entries}
	case *pb.AmendJournalRequest:
		reply = h.journal.amend(request)
	case *pb.CheckWaitRequest:
		if !isSleepSignal(request.Signal) {
			return needsCluster(method)
		}
		if h.latest.grace > 0 {
			return invalid("execution_id", "cannot sleep, because its job has AtMostOnce and a handler starts again after each sleep")
		}
		reply = h.journal.sleep(request)
	case *pb.SetCleanupRequest:
		h.journal.setCleanup(request)
		reply = &pb.SetCleanupResponse{}
	case *pb.ContinueAsNewRequest:
		if h.latest.grace > 0 {
			return invalid("execution_id", "cannot continue as new, because its job has AtMostOnce and the handler would start again")
		}
		h.journal.next, h.journal.resetsAttempts = &harnessRound{h.journal.number + 1, request.Payload}, true
		reply = &pb.ContinueAsNewResponse{}
	case *pb.ClaimRequest:
		if request.Step != nil {
			reply = h.journal.claim(h.latest, strings.TrimPrefix(request.Key, h.latest.stepKeyPrefix()), request.Step)
			break
		}
		result, completed := h.completed[dedupKey{request.Namespace, request.Key}]
		reply = &pb.ClaimResponse{Claimed: !completed, Completed: completed, Result: result}
	case *pb.CompleteRequest:
		reply = &pb.CompleteResponse{}
		if request.Step != nil {
			h.journal.complete(strings.TrimPrefix(request.Key, h.latest.stepKeyPrefix()), request.Step, request.Result)
			break
		}
		if h.completed == nil {
			h.completed = map[dedupKey][]byte{}
		}
		h.completed[dedupKey{request.Namespace, request.Key}] = request.Result
	case *pb.GetResultRequest:
		if request.ExecutionId == 0 || request.ExecutionId > uint64(len(h.results)) {
			return needsCluster(method)
		}
		result := h.results[request.ExecutionId-1]
		reply = &pb.GetResultResponse{Result: result.bytes, Encoding: result.encoding}
	case *pb.CreateJobRequest:
		h.record(request.Job)
		reply = &pb.CreateJobResponse{Job: request.Job}
	case *pb.BatchCreateJobsRequest:
		reply = &pb.BatchCreateJobsResponse{JobIds: h.record(request.Jobs...)}
	case *pb.CreateWorkflowRequest:
		var ids []uint64
		for _, step := range request.Nodes {
			ids = append(ids, h.record(step.Job)...)
		}
		reply = &pb.CreateWorkflowResponse{JobIds: ids}
	default:
		return needsCluster(method)
	}
	proto.Merge(response.(proto.Message), reply)
	return nil
}

func (h *Harness) record(jobs ...*pb.Job) (ids []uint64) {
	for _, job := range jobs {
		h.created = append(h.created, job)
		job.Id = uint64(len(h.created))
		ids = append(ids, job.Id)
	}
	return ids
}

func needsCluster(method string) *Error {
	message := fmt.Sprintf("a Harness cannot respond to %s: test this handler against `raftsched dev`", method)
	return &Error{Code: codes.Unimplemented, Reason: reasonOf(codes.Unimplemented), Message: message}
}

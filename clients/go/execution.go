package raftsched

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	maxProgressBytes = 4 << 10
	busyKeyDelay     = 5 * time.Second
)

// Execution describes one attempt to its handler. An execution may run more than once.
type Execution struct {
	ID    uint64
	JobID uint64
	// ScheduledFor is the occurrence's time on its schedule, without jitter, backoff or delay.
	ScheduledFor time.Time
	// Attempt counts from 1. A failure increments it, but a lost lease does not. A new spawn or wait, and a
	// step's success, start the count again for later runs.
	Attempt     int
	MaxAttempts int
	// Token is the fencing token, which increases with every lease. An external store that remembers the highest token
	// can reject the writes of a stale attempt.
	Token uint64

	Handler, Namespace, Queue, Tenant, ContentType string
	// Upstreams lists the jobs that this execution depends on. ExecutionId is 0 for an upstream that has not run.
	// Error and ErrorClass say why an upstream has failed.
	Upstreams []*pb.UpstreamExecution
	// LastProgress is the JSON value of the latest progress that an earlier attempt reported, or nil.
	LastProgress json.RawMessage

	client   *Client
	draining <-chan struct{}
	progress atomic.Pointer[pb.ProgressReport]
	reports  atomic.Uint64
	flow     atomic.Pointer[flow]
	// output is nil until the handler asks for a writer, or returns.
	output             atomic.Pointer[output]
	keepsSuccessOutput atomic.Bool
	// ctx ends when the worker stops the handler. Unlike the handler's context, no middleware can replace it.
	ctx context.Context
	// stop cancels ctx. It is nil until the lease has a slot.
	stop context.CancelCauseFunc
	// notice ends with ctx, or earlier by notify. Cancelled makes both, once.
	notice     context.Context
	notify     context.CancelFunc
	noticeOnce sync.Once
	// given is the context that the handler's function gets.
	given context.Context
	// running is the context that the outermost middleware gets.
	running runningContext
	// hasEntries means that earlier runs have written to the journal.
	hasEntries bool
	// hasCleanup means that this run or an earlier one has named a cleanup.
	hasCleanup atomic.Bool
	// round counts the flow's earlier rounds.
	round uint64
	// retry is the job's policy within the task's limits, or nil if the node has not sent it.
	retry *pb.RetryPolicy
	// looseSend names the task of the run's first loose send (J17). deduplicating counts the functions that Dedup runs.
	looseSend     atomic.Pointer[string]
	deduplicating atomic.Int32
	// isInMiddleware means that the handler's function has not begun or has returned, so a send is meant for each run.
	isInMiddleware atomic.Bool
	// grace is the grace time of a run that starts at most once, and otherwise 0.
	grace time.Duration
}

// Client returns the worker's client, for example to create further jobs. It has the worker's token, whose role must
// allow the calls. Do not close it.
func (e *Execution) Client() *Client { return e.client }

// Draining returns a channel that is closed as soon as the worker begins to stop. The handler then has [Worker.Grace]
// until its context ends. A long handler should report its progress and return [Snooze], to continue on another worker.
func (e *Execution) Draining() <-chan struct{} { return e.draining }

// Cancelled returns a channel that is closed as soon as the worker stops the handler. Usually the handler's context ends
// at the same time. But in a cancelled flow with a cleanup, that waits for the steps in progress; see
// [Execution.OnCancel]. A long step can watch the channel, and return where that is safe.
func (e *Execution) Cancelled() <-chan struct{} {
	e.noticeOnce.Do(func() { e.notice, e.notify = context.WithCancel(e.ctx) })
	return e.notice.Done()
}

// Progress reports the handler's progress, for display and for the next attempt. The value must encode to at most 4 KiB
// of JSON. The dashboard shows a numeric value with a total above 0 as a bar. The call never blocks: the worker sends
// the latest report once per second, and when the attempt ends.
func (e *Execution) Progress(value any, total float64, message string) error {
	encoded, err := marshal(value)
	switch {
	case err != nil:
		return invalid("value", "is not JSON: %v", err)
	case len(encoded) > maxProgressBytes:
		return invalid("value", "has %d bytes as JSON, and the limit is %d", len(encoded), maxProgressBytes)
	case !(total >= 0) || math.IsInf(total, 1):
		return invalid("total", "must be a finite number of at least 0")
	}
	message = truncate(e.client.config.tokens.mask(message), 2000)
	e.progress.Store(&pb.ProgressReport{Value: encoded, Total: total, Message: message, Sequence: e.reports.Add(1)})
	return nil
}

// UpstreamResult returns the result of an upstream job. The argument upstream is the name of a workflow step, or a job
// id in decimal. The error is [ErrNoResult] if the upstream did not succeed.
func UpstreamResult[T any](ctx context.Context, e *Execution, upstream string) (result T, err error) {
	for _, found := range e.Upstreams {
		if found.Node != upstream && fmt.Sprint(found.JobId) != upstream {
			continue
		}
		if found.ExecutionId == 0 && found.State == pb.UpstreamState_UPSTREAM_STATE_SUCCEEDED {
			return result, fmt.Errorf("upstream %q has succeeded: %w", upstream, ErrResultRemoved)
		}
		if found.ExecutionId == 0 {
			return result, fmt.Errorf("upstream %q has not run: %w", upstream, ErrNoResult)
		}
		return resultOf[T](ctx, e.client, found.ExecutionId)
	}
	return result, invalid("upstream", "%q is not an upstream of this execution", upstream)
}

// ErrKeyBusy means that another attempt has claimed a dedup key. If a handler returns it, the execution is snoozed for
// five seconds, without using an attempt.
var ErrKeyBusy = snooze(errors.New("another attempt has claimed the key"), busyKeyDelay)

// A Key identifies work that should be done only once. The zero Key uses [Execution.IdempotencyKey].
type Key struct {
	// Name is the key itself. All handlers of a namespace share the same keys, whatever their language.
	Name string
	// Keep is how long the cluster remembers the key. Default: 7 days, and beyond that while the execution is
	// unfinished or can be replayed.
	Keep time.Duration
}

// Dedup claims a key, calls work, and stores its result. If the key is already completed, Dedup returns the stored
// result instead. After an error or a lost lease, the next attempt takes over the key and calls work again, although
// the earlier call may have done a part of the work.
func Dedup[T any](ctx context.Context, e *Execution, key Key, work func() (T, error)) (result T, err error) {
	if err := e.refuseIfSuspended(); err != nil {
		return result, err
	}
	request := &pb.ClaimRequest{Key: key.Name}
	if key.Name == "" {
		if request.Key, err = e.idempotencyKey(); err != nil {
			return result, err
		}
	}
	if key.Keep != 0 {
		request.Keep = durationOf(key.Keep)
	}
	keys, name := pb.NewDedupServiceClient(e.client), request.Key
	request.Namespace, request.Token, request.ExecutionId = e.Namespace, e.Token, e.ID
	claim, err := keys.Claim(ctx, request)
	switch {
	case err != nil:
		return result, err
	case claim.Completed:
		return decode[T](encoded{bytes: claim.Result})
	case !claim.Claimed:
		return result, fmt.Errorf("%w %q", ErrKeyBusy, name)
	}
	e.deduplicating.Add(1)
	defer e.deduplicating.Add(-1)
	if result, err = work(); err != nil {
		return result, err
	}
	// The key is completed even if the handler was stopped or the result cannot be stored, so that the work is not
	// repeated.
	stored, refusal := encodeForDedup(result)
	completion := &pb.CompleteRequest{Namespace: e.Namespace, Key: name, Token: e.Token, Result: stored.bytes}
	if _, err = keys.Complete(context.WithoutCancel(ctx), completion); err != nil {
		return result, err
	}
	return result, refusal
}

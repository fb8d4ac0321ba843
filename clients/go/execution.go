package raftsched

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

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
	// Attempt counts from 1. A failure raises it, but a lost lease does not.
	Attempt     int
	MaxAttempts int
	// Token grows with every lease, so a store that remembers the highest can refuse an attempt that was overtaken.
	Token uint64

	Handler, Namespace, Queue, Tenant, ContentType string
	// Upstreams lists the jobs that this execution follows. An upstream without an execution has the ExecutionId 0.
	Upstreams []*pb.UpstreamExecution
	// LastProgress is the JSON value of the last progress of earlier attempts, or nil.
	LastProgress json.RawMessage

	client   *Client
	progress atomic.Pointer[pb.ProgressReport]
	reports  atomic.Uint64
}

// IdempotencyKey is the same for every attempt of the occurrence, and in every language.
func (e *Execution) IdempotencyKey() string {
	return fmt.Sprintf("%d@%d", e.JobID, e.ScheduledFor.UnixMilli())
}

// Progress reports how far the handler has come, for people and for the next attempt. The value is JSON of up to
// 4 KiB. A number with a total above 0 shows as a bar. The call never waits: the worker sends the latest report once a
// second, and when the attempt ends.
func (e *Execution) Progress(value any, total float64, message string) error {
	encoded, err := json.Marshal(value)
	switch {
	case err != nil:
		return invalid("value", "is not JSON: %v", err)
	case len(encoded) > maxProgressBytes:
		return invalid("value", "has %d bytes as JSON, and the limit is %d", len(encoded), maxProgressBytes)
	case !(total >= 0) || math.IsInf(total, 1):
		return invalid("total", "must be a finite number from 0 on")
	}
	e.progress.Store(&pb.ProgressReport{Value: encoded, Total: total, Message: cut(message, 2000), Sequence: e.reports.Add(1)})
	return nil
}

// UpstreamResult returns the result of an upstream. Name it by its step in the workflow, or by its job's id in decimal.
// The error is [ErrNoResult] if the upstream did not succeed.
func UpstreamResult[T any](ctx context.Context, e *Execution, upstream string) (result T, err error) {
	for _, found := range e.Upstreams {
		if found.Node != upstream && fmt.Sprint(found.JobId) != upstream {
			continue
		}
		if found.ExecutionId == 0 {
			return result, fmt.Errorf("upstream %q has not run: %w", upstream, ErrNoResult)
		}
		return resultOf[T](ctx, e.client, found.ExecutionId)
	}
	return result, invalid("upstream", "%q is no upstream of this execution", upstream)
}

// ErrKeyBusy means that another attempt is at work on a dedup key. A handler that returns it is put off for a few
// seconds, without using an attempt.
var ErrKeyBusy = snooze(errors.New("another attempt is at work on the key"), busyKeyDelay)

// A Key names work that should be done once. The zero Key stands for the execution's idempotency key.
type Key struct {
	// Name is shared by all handlers of the namespace, in every language.
	Name string
	// Keep is how long the cluster remembers the key. Default: 7 days.
	Keep time.Duration
}

// Dedup claims a key, calls work, and stores its result. If the key is done already, Dedup returns the stored result
// instead. After an error or a lost lease the next attempt takes the key over, and cannot know how far work came.
func Dedup[T any](ctx context.Context, e *Execution, key Key, work func() (T, error)) (result T, err error) {
	keys := pb.NewDedupServiceClient(e.client)
	name := cmp.Or(key.Name, e.IdempotencyKey())
	request := &pb.ClaimRequest{Namespace: e.Namespace, Key: name, Token: e.Token, ExecutionId: e.ID}
	if key.Keep != 0 {
		request.Keep = durationpb.New(key.Keep)
	}
	claim, err := keys.Claim(ctx, request)
	switch {
	case err != nil:
		return result, err
	case claim.Completed:
		return decode[T](claim.Result)
	case !claim.Claimed:
		return result, fmt.Errorf("%w %q", ErrKeyBusy, name)
	}
	if result, err = work(); err != nil {
		return result, err
	}
	// The work must not be done again, even if the handler was stopped or its result cannot be kept.
	encoded, refusal := encodeResult(result)
	completion := &pb.CompleteRequest{Namespace: e.Namespace, Key: name, Token: e.Token, Result: encoded}
	if _, err = keys.Complete(context.WithoutCancel(ctx), completion); err != nil {
		return result, err
	}
	return result, refusal
}
